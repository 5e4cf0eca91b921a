//! The nodes that are asked on behalf of scripts.

use crate::coordinator::ConsistentHashingKvStore;
use crate::peer::{Health, Release};
use crate::ring::NodeNumber;

/// The other nodes that answer in time and have this `release`.
pub(super) fn alive(coordinator: &ConsistentHashingKvStore, release: Release) -> impl Iterator<Item = NodeNumber> {
    let ConsistentHashingKvStore { replica, peers, .. } = coordinator;
    replica.topology.numbers().filter(move |&node| {
        node != replica.number && peers.health(node) == Health::Alive && replica.peer_has(node, release)
    })
}
