//! The cluster's id, by which a node with the directory of another cluster of the same name is kept out.
//!
//! A node without an id takes the first one that a peer shows, and writes it to its files. Nodes with different ids
//! refuse each other. So there must never be two in one cluster: only the first member draws one, and only when all
//! members have said that they have none. A node that is away, with an id that all others have lost, brings it back,
//! unless they have taken writes meanwhile (`history.rs`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::peer::{DiskRequest, HandshakeError, LinkState, NodeCommunicator, Release};
use crate::replica::Replica;
use crate::ring::NodeNumber;
use crate::topology::ClusterId;
use crate::version::Hlc;

/// How long a node without an id waits before it asks: after a link has changed, and at most. A new cluster takes
/// writes as soon as its links are up.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Runs until this node has an id. A node without a directory needs none, and has one only from a handshake.
pub async fn run(replica: Arc<Replica>, peers: Arc<dyn NodeCommunicator>) {
    let mut pause = PAUSE_FIRST;
    while replica.disk.is_some() && replica.cluster_id().is_none() {
        pause = match timeout(pause, replica.cluster_changed.notified()).await {
            Ok(()) => PAUSE_FIRST,
            Err(_) => (2 * pause).min(PAUSE_MAX),
        };
        let is_first = replica.topology.numbers().min() == Some(replica.number);
        let mut asked: Vec<NodeNumber> = replica.topology.numbers().filter(|&node| node != replica.number).collect();
        if !is_first {
            asked = asked.into_iter().min().into_iter().collect();
        }
        // An earlier release does not show the id that its files may have.
        let can_tell =
            |&node: &NodeNumber| peers.link_state(node) == LinkState::Up && replica.peer_has(node, Release::Second);
        // A single node draws none: it may be the founder of a larger cluster, and have lost its disk.
        if asked.is_empty() || !asked.iter().all(can_tell) {
            continue;
        }
        let reports = replica.disk_reports(&*peers, &asked, DiskRequest::Report).await;
        // No member may seem to have begun after the id was drawn, even if the clock was set back.
        let draw =
            || ClusterId::new(replica.clock.tick(replica.wall.now()).max(Hlc::first_of(replica.history.began())).0);
        let may_draw = is_first && reports.len() == asked.len();
        if let Some(id) = reports.iter().find_map(|(_, report)| report.cluster_id).or_else(|| may_draw.then(draw)?) {
            replica.cluster_id.get_or_init(|| id);
        }
    }
}

impl Replica {
    /// The cluster's id, once this node knows it.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id.get().copied()
    }

    /// Refuses a peer with another id than this node's.
    pub(in crate::replica) fn check_cluster_id(&self, theirs: Option<ClusterId>) -> Result<(), HandshakeError> {
        match (self.cluster_id(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(HandshakeError::ClusterId { ours, theirs }),
            _ => Ok(()),
        }
    }

    /// Takes the id of a peer that is accepted, if this node has none. Another handshake may just have brought one.
    pub(in crate::replica) fn adopt_cluster_id(&self, theirs: Option<ClusterId>) -> Result<(), HandshakeError> {
        if let Some(id) = theirs {
            self.cluster_id.get_or_init(|| id);
        }
        self.check_cluster_id(theirs)
    }
}
