//! A sample of INFO for the unit tests of this crate and of the command line.

use std::fmt::Write as _;

use crate::ring::{HashRing, NodeId};

/// INFO of one of three nodes with N=3, W=2, R=1, and its view of the others.
#[must_use]
pub fn info(number: u16, peers: &[(u16, &str)]) -> String {
    let ids: Vec<NodeId> = (1..=3).map(|number| NodeId::from(format!("node-{number}").as_str())).collect();
    let mut text = format!(
        "# Ring\r\nnode_id:node-{number}\r\ncluster_name:test\r\nreplication_factor:3\r\nwrite_quorum:2\r\n\
             read_quorum:1\r\nvirtual_nodes:16\r\nring_fingerprint:{}\r\nkeys_held:7\r\nslots_owned:16384\r\n\
             slots_syncing:0\r\n",
        HashRing::new(&ids, 16, 3).fingerprint()
    );
    for (position, (peer, health)) in peers.iter().enumerate() {
        let line = format!(
            "id=node-{peer},host=h,port=700{peer},state=up,health={health},link_age_ms=5,clock_offset_ms={peer}0"
        );
        let _ = write!(text, "peer{position}:{line}\r\n");
    }
    text
}
