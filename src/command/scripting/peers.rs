//! The nodes that are asked on behalf of scripts.

use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::Health;
use crate::ring::NodeNumber;

/// The other nodes that answer in time.
pub(super) fn alive(coordinator: &ConsistentHashingKvStore) -> impl Iterator<Item = NodeNumber> {
    let ConsistentHashingKvStore { replica, peers, .. } = coordinator;
    replica
        .topology
        .numbers()
        .filter(move |&node| node != replica.number && peers.health(node) == Health::Alive && replica.has_met(node))
}
