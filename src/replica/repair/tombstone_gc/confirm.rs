//! A node's part in the early drop of tombstones, which `early.rs` drives and explains.

use std::sync::atomic::Ordering;

use crate::mutation::{Mutation, is_on};
use crate::peer::{Holding, PeerReply, RemovedKey};
use crate::record::Record;
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::store::CopyResult;
use crate::time::UnixMs;
use crate::version::{LogPosition, Version};

/// So many steps end a drain at once on a node without operations.
const GENERATIONS_PER_CALL: usize = 3;

impl Replica {
    /// The epoch, if this node is in sync and no change of the members is under way.
    pub(in crate::replica) fn stable_epoch(&self) -> Option<u64> {
        let state = self.membership.state();
        (state.change.is_none() && self.syncing.count() == 0).then_some(state.epoch)
    }

    pub(in crate::replica) fn holding(&self, RemovedKey { key, version }: RemovedKey<'_>) -> Holding {
        match self.store.pin_tombstone(Slot::of_key(key), key, version) {
            Ok(()) => Holding::Held,
            Err(Some(newest)) if newest < version => Holding::Lacking,
            Err(_) => Holding::Other,
        }
    }

    /// Stores a tombstone that is lacking, even if older ones were dropped here: that does not show that this one was.
    pub(in crate::replica) fn hold(&self, tombstone: RemovedKey<'_>, now: UnixMs) -> Holding {
        let RemovedKey { key, version } = tombstone;
        if self.holding(tombstone) == Holding::Lacking && self.observe_version(version, None, now).is_ok() {
            let slot = Slot::of_key(key);
            let is_repair = self.store.is_superseded_by(slot, key, version);
            // A promise may refuse it, and then it is still lacking.
            let copied = self.store.copy_fetched(slot, Record::new(key, None, None), version, now);
            if is_repair && copied == CopyResult::Newest {
                self.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.holding(tombstone)
    }

    /// Serves [`RemovalRequest::Drain`](crate::peer::RemovalRequest). Hints that wait are delivered first, not given up.
    pub(in crate::replica) fn begin_drain(&self, up_to: Version, now: UnixMs) -> PeerReply {
        let is_owed = |node: NodeNumber| {
            !self.peers[node.as_usize()].is_linked.load(Ordering::Relaxed) || self.hint_status(node).count > 0
        };
        if let Err(refusal) = self.observe_version(up_to, None, now) {
            return refusal;
        }
        if !is_on(Mutation::EarlyDropIgnoresHints) {
            if self.topology.numbers().any(|node| node != self.number && is_owed(node)) {
                return PeerReply::Syncing;
            }
            self.memory.early_drop.raise_hint_floor(up_to);
        }
        let generation = self.topology.generation_after_present_permits();
        if self.has_drained(generation) { PeerReply::Ok } else { PeerReply::Integer(generation) }
    }

    /// Whether the operations and fetches have ended that were in flight when `generation` was named.
    pub(in crate::replica) fn has_drained(&self, generation: u64) -> bool {
        if is_on(Mutation::EarlyDropWithoutDrain) {
            return true;
        }
        if self.memory.early_drop.is_fetching() {
            return false;
        }
        (0..GENERATIONS_PER_CALL).any(|_| self.topology.advance_generation() >= generation)
    }

    /// Drops tombstones that are proven useless. From now on a directory from before the `positions` is outdated.
    pub(in crate::replica) fn drop_tombstones(
        &self,
        positions: &[(NodeNumber, LogPosition)],
        keys: &[RemovedKey<'_>],
        now: UnixMs,
    ) -> PeerReply {
        let is_peer = |node| node != self.number && self.topology.member(node).is_some();
        for &(node, position) in positions.iter().filter(|(node, _)| is_peer(*node)) {
            self.note_log_position(node, position);
        }
        self.log_peer_positions();
        let with_slots: Vec<_> = keys.iter().map(|key| (Slot::of_key(key.key), key)).collect();
        for of_slot in with_slots.chunk_by(|one, other| one.0 == other.0) {
            self.store.drop_tombstones(of_slot[0].0, of_slot.iter().map(|(_, key)| (key.key, key.version)), now);
        }
        PeerReply::Ok
    }
}
