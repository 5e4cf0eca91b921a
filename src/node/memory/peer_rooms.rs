//! How much the results that this node computes may add to other nodes.
//!
//! With more nodes than replicas, its own room says nothing about that of the nodes which have to store a result.

use parking_lot::Mutex;

use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;

/// What the peers have last reported.
#[derive(Default)]
pub(crate) struct PeerRooms(Mutex<VecMap<NodeNumber, PeerRoom>>);

struct PeerRoom {
    reported: usize,
    /// What this node has admitted for that peer since.
    admitted: usize,
}

impl PeerRooms {
    /// Takes the report of a peer. Without one, nothing is refused for its sake.
    pub(crate) fn set(&self, peer: NodeNumber, bytes: Option<u64>) {
        let mut rooms = self.0.lock();
        match bytes.and_then(|bytes| usize::try_from(bytes).ok()) {
            Some(reported) => _ = rooms.insert(peer, PeerRoom { reported, admitted: 0 }),
            None => _ = rooms.remove(&peer),
        }
    }

    /// Whether each of these nodes has room for so many bytes. If the result `adds_up` with others, it is counted.
    pub(crate) fn admit(&self, growth: &[(NodeNumber, usize)], adds_up: bool) -> bool {
        let mut rooms = self.0.lock();
        let free = |room: &PeerRoom| room.reported.saturating_sub(if adds_up { room.admitted } else { 0 });
        let fits = growth.iter().all(|(node, bytes)| rooms.get(node).is_none_or(|room| *bytes <= free(room)));
        for (node, bytes) in growth.iter().filter(|_| fits && adds_up) {
            if let Some(room) = rooms.get_mut(node) {
                room.admitted += bytes;
            }
        }
        fits
    }
}
