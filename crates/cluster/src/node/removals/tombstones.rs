//! A node's part in the early drop of tombstones, which `repair/drop_proof.rs` drives and explains.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{LogPosition, Version};
use ringkv_peer::{Holding, PeerReply, RemovedKey};
use ringkv_store::CopyResult;

use crate::node::Node;
use crate::replica::Replica;

pub(super) fn holding(replica: &Replica, RemovedKey { key, version }: RemovedKey<'_>) -> Holding {
    let slot = Slot::of_key(key);
    match replica.store.pin_tombstone(slot, key, version) {
        Ok(()) => Holding::Held,
        Err(Some(_)) if replica.store.has_dropped(slot, key, version) => Holding::Dropped,
        Err(Some(newest)) if newest < version => Holding::Lacking,
        Err(_) => Holding::Other,
    }
}

/// Stores a tombstone that is lacking.
pub(super) fn hold(replica: &Replica, tombstone: RemovedKey<'_>, now: UnixMs) -> Holding {
    let RemovedKey { key, version } = tombstone;
    if holding(replica, tombstone) == Holding::Lacking && replica.observe_version(version, None, now).is_ok() {
        let slot = Slot::of_key(key);
        let is_repair = replica.store.is_superseded_by(slot, key, version);
        match replica.store.copy_fetched(slot, Record::new(key, None, None), version, now) {
            CopyResult::Newest if is_repair => {
                replica.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed);
            }
            // A minimum ballot would refuse it for ever.
            CopyResult::NeedsRefresh(_) => replica.forwarded.refresh(vec![Bytes::copy_from_slice(key)]),
            CopyResult::Newest | CopyResult::Older(_) | CopyResult::Conflict(_) => {}
        }
    }
    holding(replica, tombstone)
}

/// Serves [`RemovalRequest::Drain`](ringkv_peer::RemovalRequest). Hints that wait are delivered first, unless their replica is absent.
pub(super) fn begin_drain(local: &Node, up_to: Version, now: UnixMs) -> PeerReply {
    let replica = &local.replica;
    let is_owed = |node: NodeNumber| {
        local.membership.exclusions().absence(node).is_none()
            && (!replica.is_linked(node) || replica.hint_status(node).count > 0)
    };
    if let Err(refusal) = replica.observe_version(up_to, None, now) {
        return refusal;
    }
    if !is_on(Mutation::EarlyDropIgnoresHints) {
        if replica.topology.numbers().any(|node| node != replica.number && is_owed(node)) {
            return PeerReply::Syncing;
        }
        replica.hints.raise_floor(up_to);
    }
    let generation = replica.topology.generation_after_present_permits();
    if has_drained(local, generation) { PeerReply::Ok } else { PeerReply::Integer(generation) }
}

/// Whether the operations and fetches have ended that were in flight when `generation` was named.
pub(super) fn has_drained(local: &Node, generation: u64) -> bool {
    let replica = &local.replica;
    if is_on(Mutation::EarlyDropWithoutDrain) {
        return true;
    }
    replica.topology.reaches_generation(generation) && !local.repairs.has_fetch_before(generation)
}

/// Drops tombstones that are proven useless. From now on a directory from before the `positions` is outdated.
pub(super) fn drop_proven(
    local: &Node,
    positions: &[(NodeNumber, LogPosition)],
    keys: &[RemovedKey<'_>],
    now: UnixMs,
) -> PeerReply {
    let replica = &local.replica;
    let is_peer = |node| node != replica.number && replica.topology.member(node).is_some();
    for &(node, position) in positions.iter().filter(|(node, _)| is_peer(*node)) {
        local.persistence.note_log_position(node, position);
    }
    local.persistence.log_peer_positions();
    let with_slots: Vec<_> = keys.iter().map(|key| (Slot::of_key(key.key), key)).collect();
    for of_slot in with_slots.chunk_by(|one, other| one.0 == other.0) {
        replica.store.drop_tombstones(of_slot[0].0, of_slot.iter().map(|(_, key)| (key.key, key.version)), now);
    }
    PeerReply::Ok
}
