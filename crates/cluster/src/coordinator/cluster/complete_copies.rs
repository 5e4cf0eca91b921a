//! Says whose copies are *complete*: they have every write that was acknowledged before the question.
//!
//! A write is acknowledged by W replicas, and the others may miss it without noticing. So no node can tell from its
//! own state, or from the time that has passed, that it lacks nothing, unless W = N. It takes a comparison with a
//! quorum (`holders.rs`). Whatever lists or counts the keys of a single replica asks here first, and otherwise takes
//! them from a quorum (`scan.rs`).
//!
//! Nodes that keep all slots first compare one digest of their stores, and then one of each group of slots. Only the
//! groups that differ are compared slot by slot.

use std::collections::BTreeSet;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_peer::{Digest, DigestScope, DigestState, PeerReply, PeerRequest};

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

/// Whether this node, which keeps all slots, has the same records as so many others that together they are witnesses.
pub(super) async fn equals_witnesses(coordinator: &ConsistentHashingKvStore) -> bool {
    compare(coordinator, DigestScope::All).await.is_some_and(|differing| differing.is_empty())
}

/// The slots of the groups in which this node, which keeps all slots, is not known to equal so many others.
pub(super) async fn differing_slots(coordinator: &ConsistentHashingKvStore) -> Vec<Slot> {
    let groups = compare(coordinator, DigestScope::Groups).await;
    let differs = |slot: &Slot| groups.as_ref().is_none_or(|groups| groups.contains(&DigestScope::group_of(*slot)));
    Slot::all().filter(differs).collect()
}

/// The positions of the digests of `scope` in which this node differs from one of the peers that reply first. These are
/// as many as make witnesses with it. `None` if their replies show nothing.
async fn compare(coordinator: &ConsistentHashingKvStore, scope: DigestScope) -> Option<BTreeSet<u8>> {
    let replica = &coordinator.replica;
    let mut nodes = coordinator.in_sync_nodes(&[]);
    nodes.retain(|&node| !coordinator.silence().may_give_up(node));
    if !nodes.contains(&replica.number) {
        return None;
    }
    let mut asked = coordinator.ask_others(&PeerRequest::Digest(scope), &nodes);
    let mut differing = BTreeSet::new();
    for _ in 1..coordinator.quorum().stale_limit() {
        let (peer, mut response) = asked.next(coordinator.until_suspect()).await?;
        let PeerReply::Digests { flush_markers, digests } = response.replies.pop()? else { return None };
        let has_same_flush = flush_markers.started.newest() == replica.store.flush_markers().started.newest();
        let own = replica.digests(peer, scope, replica.wall.now());
        if !has_same_flush || own.len() != digests.len() {
            return None;
        }
        for (position, (own, theirs)) in (0..).zip(own.into_iter().zip(digests)) {
            if !have_same_records(own, theirs) {
                differing.insert(position);
            }
        }
    }
    // A change of members meanwhile would have left slots out of the digests.
    replica.keeps_all_slots().then_some(differing)
}

/// Whether two replicas had the same records when they made these digests. Writes that may be reverted do not matter,
/// since they were not acknowledged.
fn have_same_records(one: Digest, other: Digest) -> bool {
    one.sum == other.sum && one.state != DigestState::Syncing && other.state != DigestState::Syncing
}
