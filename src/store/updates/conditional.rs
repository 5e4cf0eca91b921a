//! The store's part in updates of one round: writes that are accepted only on the version that they were computed from.
//!
//! With W = 2 and at most three replicas, the proposer and one other replica are the quorum of both prepare and accept.
//! The proposer *reserves* the key, which is its own promise. Another replica that shows the same base promises and
//! accepts in one step. At that moment two replicas have promised the ballot and show the base, which is when two rounds
//! would allow the write (`promise.rs`). The proposer stores it last, so that no read there keeps it from being reverted.
//!
//! A reservation is stronger than a promise: a larger ballot does not end it. So the first ack decides an update, and of
//! two that meet, the third replica takes one, while the other is refused by both and has nothing to revert.

use smallvec::SmallVec;

use crate::mutation::{Mutation, is_on};
use crate::prefetch::prefetch;
use crate::ring::Slot;
use crate::store::records::external::build_record;
use crate::store::records::record::StoredRecord;
use crate::store::records::slot_table::{HashedKey, SlotTable};
use crate::store::writes::commit::SlotContext;
use crate::store::writes::copy::CopyOrigin;
use crate::store::{LocalKvStore, PREFETCH_KEYS_MAX, UpdateWrite};
use crate::time::UnixMs;
use crate::version::{Base, Version};

impl SlotTable {
    /// Whether a key whose newest record is this one holds `base`. A value that has expired only by the proposer's
    /// clock is another one.
    fn shows(&self, key: &[u8], newest: Option<&StoredRecord>, base: Base, now: UnixMs) -> bool {
        match newest {
            Some(record) => record.version() == base.version && (base.is_live || !record.is_live(now)),
            None => self.flush_marker(key) == base.version && !base.is_live,
        }
    }
}

impl LocalKvStore {
    /// Begins to load what the writes of these keys are going to use, of which there are [`PREFETCH_KEYS_MAX`] at most.
    pub(crate) fn prefetch_writes<'a>(&self, keys: impl Iterator<Item = (Slot, &'a [u8])> + Clone) {
        for (slot, _) in keys.clone() {
            prefetch(self.slots[slot.as_usize()].address());
            prefetch(std::ptr::from_ref(self.max_hlcs.of(slot)).cast());
        }
        let mut started = SmallVec::<[_; PREFETCH_KEYS_MAX]>::new();
        keys.for_each(|(slot, key)| started.push(self.start_prefetch(slot, key)));
        for &key in &started {
            self.finish_prefetch(key);
        }
    }

    /// What a key holds, and its record if that is live. This does not count as a read.
    pub(crate) fn base(&self, slot: Slot, key: &[u8], now: UnixMs) -> (Base, Option<StoredRecord>) {
        self.promises.prefetch(slot);
        let table = self.slots[slot.as_usize()].lock();
        let newest = table.newest(self.hashed(key));
        let live = newest.filter(|record| record.is_live(now)).cloned();
        (
            Base {
                version: newest.map_or_else(|| table.flush_marker(key), StoredRecord::version),
                is_live: live.is_some(),
            },
            live,
        )
    }

    /// Whether a key holds `base` and is in no undecided transaction. Then its record counts as read.
    pub(crate) fn confirm_base(&self, slot: Slot, key: &[u8], base: Base, now: UnixMs) -> bool {
        let (key, table) = (self.hashed(key), self.slots[slot.as_usize()].lock());
        let is_confirmed = table.shows(key.bytes, table.newest(key), base, now)
            && self.intents.conflict(key.hash, Version::default()).is_none();
        if is_confirmed {
            table.look_up(key, now);
        }
        is_confirmed
    }

    /// Reserves a key for this node's update under `ballot`, if it still holds `base` and no other update is under way.
    /// [`Self::commit_reserved`] or [`Self::release`] has to follow.
    pub(crate) fn reserve(&self, slot: Slot, key: &[u8], base: Base, ballot: Version, now: UnixMs) -> bool {
        let (key, table) = (self.hashed(key), self.slots[slot.as_usize()].lock());
        let is_free = table.shows(key.bytes, table.newest(key), base, now) && self.is_free_for(ballot, slot, key, now);
        if is_free {
            debug_assert!(base.version < ballot, "a key is reserved above the version that it holds");
            debug_assert!(self.promises.ballot(key.hash).is_none(), "a key with a promise is not reserved");
            table.count_update(key, now);
            self.promises.raise_max_promised(slot, ballot);
            self.promises.reservations.insert(key.hash, ballot);
        }
        is_free
    }

    /// Stores the write of a reserved key, which another replica has accepted, and ends the reservation. False, and
    /// nothing has changed, if the base was evicted meanwhile.
    pub(crate) fn commit_reserved(&self, write: &UpdateWrite<'_>, base: Base, ballot: Version, now: UnixMs) -> bool {
        let key = self.hashed(write.record.key);
        let record = build_record(write.record, now, |content| StoredRecord::committed(content, ballot));
        let is_stored = self.change(write.slot, now, |table, context| {
            if base.is_live && (base.version..ballot).contains(&table.flush_marker(key.bytes)) {
                return false;
            }
            table.copy(key, record, CopyOrigin::Sent, context);
            self.ledger_view().add_accepted(write.entry, ballot);
            self.observers().note_base(key.bytes, base.version, ballot);
            self.awaited_keys.note_change(key.bytes);
            let reserved = self.promises.reservations.remove(key.hash);
            debug_assert!(
                reserved == Some(ballot) || is_on(Mutation::ProposerStoresFirst),
                "a reservation lasts until its update is decided"
            );
            true
        });
        // So that the watermark frees its undo entry while that is still in the cache.
        self.uncommitted.push(ballot, write.slot, now);
        is_stored
    }

    /// Ends a reservation without a write. The ballot of a write that may be `left` on another replica is not forgotten.
    pub(crate) fn release(&self, slot: Slot, key: &[u8], left: Option<Version>) {
        let (hash, _table) = (self.hashed(key).hash, self.slots[slot.as_usize()].lock());
        if let Some(ballot) = left {
            self.promises.raise_min_ballot(slot, hash, ballot);
        }
        let reserved = self.promises.reservations.remove(hash);
        debug_assert!(
            reserved.zip(left).is_none_or(|(reserved, left)| reserved == left),
            "a reservation of unknown outcome leaves its own ballot as a minimum ballot"
        );
    }

    /// Stores the write of another node's update, as one that may be reverted, if the key holds `base` and no other
    /// update is under way. Returns whether it is here; if not, it never will be but as a copy.
    pub(crate) fn write_if(&self, write: &UpdateWrite<'_>, base: Base, ballot: Version, now: UnixMs) -> bool {
        self.promises.prefetch(write.slot);
        prefetch(std::ptr::from_ref(self.max_hlcs.of(write.slot)).cast());
        let (slot, key, record) = (write.slot, self.hashed(write.record.key), self.record_of(write, ballot, now));
        let is_uncommitted = record.arrived_uncommitted();
        let is_here = self.change(slot, now, |table, context| {
            table.count_update(key, now);
            self.promises.end_superseded(key.hash, ballot, now);
            let newest = table.newest(key);
            let is_acceptable = (table.shows(key.bytes, newest, base, now) || is_on(Mutation::AnyBaseIsAccepted))
                && (self.is_free_for(ballot, slot, key, now) || is_on(Mutation::OneRoundIgnoresPromises))
                && !table.pending.is_aborted(key.hash, ballot, context)
                && !self.ledger_view().has_fenced_request(slot, write.entry);
            let replace = |below: Version, newest: Option<&StoredRecord>| {
                newest.inspect(|base| base.mark_observed());
                (ballot > below).then_some(record)
            };
            if !is_acceptable || table.put(key, context, replace).is_none() {
                return self.refuse_in(table, (slot, key), ballot, context);
            }
            debug_assert!(
                self.promises.ballot(key.hash).or(self.promises.reservations.ballot(key.hash)).is_none()
                    || is_on(Mutation::OneRoundIgnoresPromises),
                "a write in one round is stored only while its key is neither promised nor reserved"
            );
            table.pending.mark_update(key.hash, ballot);
            self.ledger_view().add_accepted(write.entry, ballot);
            self.promises.raise_max_promised(slot, ballot);
            self.awaited_keys.note_change(key.bytes);
            true
        });
        if is_here && is_uncommitted {
            self.uncommitted.push(ballot, slot, now);
        }
        is_here
    }

    /// As [`Self::write_if`], for a write that is refused unless it has come before.
    pub(crate) fn refuse_conditional(&self, slot: Slot, key: &[u8], ballot: Version, now: UnixMs) -> bool {
        self.change(slot, now, |table, context| self.refuse_in(table, (slot, self.hashed(key)), ballot, context))
    }

    #[cold]
    fn refuse_in(
        &self,
        table: &mut SlotTable,
        (slot, key): (Slot, HashedKey<'_>),
        ballot: Version,
        context: &SlotContext<'_>,
    ) -> bool {
        if table.has_accepted(key, ballot) {
            return true;
        }
        match table.pending.can_add_abort_marker(key.hash, ballot, context) {
            true => table.pending.add_abort_marker(key.hash, ballot, context),
            false => self.promises.raise_min_ballot(slot, key.hash, ballot),
        }
        false
    }

    fn is_free_for(&self, ballot: Version, slot: Slot, key: HashedKey<'_>, now: UnixMs) -> bool {
        self.promises.is_free_for(ballot, slot, key.hash, now) && self.intents.conflict(key.hash, ballot).is_none()
    }
}
