//! The nodes that are asked on behalf of scripts.

use ringkv_base::ring::NodeNumber;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;

/// The other nodes that answer in time. If so many are suspect that a quorum needs them, as after a reset, they count too.
pub(in crate::services) fn alive(coordinator: &ConsistentHashingKvStore) -> impl Iterator<Item = NodeNumber> {
    coordinator
        .linked_nodes()
        .filter(|&node| !coordinator.silence().may_give_up(node) && coordinator.replica.has_met(node))
}
