//! Says whose copies are *complete*: they have every write that was acknowledged before the question.
//!
//! A write is acknowledged by W replicas, and the others may miss it without noticing. So no node can tell from its
//! own state, or from the time that has passed, that it lacks nothing, unless W = N. It takes a comparison with a
//! quorum (`holders.rs`). Whatever lists or counts the keys of a single replica asks here first, and otherwise takes
//! them from a quorum (`scan.rs`).

use ringkv_base::ring::{NodeNumber, Slot};

use super::holders::{Holders, Method};
use crate::coordinator::ConsistentHashingKvStore;

/// Each attempt compares some hundred busy slots, and waits twice as long as the last one for writes on their way.
const ATTEMPTS_MAX: usize = 5;

/// The nodes whose copies of `slots` are complete, as far as they keep them. `None` if those that can be shown to be
/// complete are not enough.
pub(super) async fn complete_nodes(
    coordinator: &ConsistentHashingKvStore,
    slots: &[Slot],
    are_enough: impl Fn(&[NodeNumber]) -> bool,
) -> Option<Vec<NodeNumber>> {
    let topology = &coordinator.replica.topology;
    let mut holders = Holders::new(coordinator, slots.iter().copied(), topology.quorum.stale_limit(), Method::KeyByKey);
    // The copies of a node that keeps all keys are enough for any caller, so a slow replica need not be waited for.
    let is_settled =
        |_, holders: &[NodeNumber]| topology.is_fully_replicated() && holders.contains(&coordinator.replica.number);
    for _ in 0..ATTEMPTS_MAX {
        let mut nodes = coordinator.in_sync_nodes(&[]);
        nodes.retain(|&node| !coordinator.silence().may_give_up(node));
        if !are_enough(&nodes) {
            return None;
        }
        holders.search(&nodes, &is_settled).await;
        let mut complete = nodes.clone();
        for (slot, holding) in holders.among(&nodes) {
            complete.retain(|node| holding.contains(node) || !topology.replicas(slot).contains(*node));
        }
        if are_enough(&complete) {
            return Some(complete);
        }
    }
    None
}
