//! How much the results that this node computes may add to other nodes.
//!
//! With more nodes than replicas, its own room says nothing about that of the nodes which have to store a result.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;

/// What the peers have last reported.
#[derive(Default)]
pub struct PeerRooms(Mutex<VecMap<NodeNumber, PeerRoom>>);

struct PeerRoom {
    reported: usize,
    /// What this node has admitted for that peer since.
    admitted: usize,
    /// The digests of these results. An update is often computed several times, and counts once.
    results: BTreeSet<u64>,
}

impl PeerRooms {
    /// Takes the report of a peer. Without one, nothing is refused for its sake.
    pub(crate) fn set(&self, peer: NodeNumber, bytes: Option<u64>) {
        let mut rooms = self.0.lock();
        match bytes.and_then(|bytes| usize::try_from(bytes).ok()) {
            Some(reported) => _ = rooms.insert(peer, PeerRoom { reported, admitted: 0, results: BTreeSet::new() }),
            None => _ = rooms.remove(&peer),
        }
    }

    /// Whether each of these nodes has room for so many bytes of the result with this digest. If it `adds_up` with others, it is counted.
    pub fn admit(&self, digest: u64, growth: &[(NodeNumber, usize)], adds_up: bool) -> bool {
        let mut rooms = self.0.lock();
        let has_room = |room: &PeerRoom, bytes| {
            bytes <= room.reported.saturating_sub(room.admitted) || room.results.contains(&digest)
        };
        let fits = growth.iter().all(|(node, bytes)| rooms.get(node).is_none_or(|room| has_room(room, *bytes)));
        for (node, bytes) in growth.iter().filter(|_| fits && adds_up) {
            if let Some(room) = rooms.get_mut(node)
                && room.results.insert(digest)
            {
                room.admitted += bytes;
            }
        }
        fits
    }
}
