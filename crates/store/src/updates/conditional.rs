//! The store's part in updates of one round: writes that are accepted only on the version that they were computed from.
//!
//! With W = 2 and at most three replicas, the proposer and one other replica are the quorum of both prepare and accept.
//! The proposer *reserves* the key, which is its own promise. Another replica that shows the same base promises and
//! accepts in one step. At that moment two replicas have promised the ballot and show the base, which is when two rounds
//! would allow the write (`promise.rs`). The proposer stores it last, so that no read there keeps it from being reverted.
//!
//! A reservation is stronger than a promise: a larger ballot does not end it. So the first ack decides an update, and of
//! two that meet, the third replica takes one, while the other is refused by both and has nothing to revert.
//!
//! Like a prepare, both let the base count as read (`held_base.rs`).
//!
//! All this holds for any number of keys. With more than one, both replicas also note the intent (`intents.rs`).
//!
//! A *child* is computed on the reserved result of an undecided group, and reserves its keys as well. The proposer then
//! counts as showing that result. `docs/internals/overlap.md` has the rules.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::version::{Base, Version};
use smallvec::SmallVec;

use super::edit::{LockedSlot, find_slot};
use super::held_base::{BaseUse, HeldBase};
use crate::records::external::build_record;
use crate::records::record::StoredRecord;
use crate::records::slot_table::HashedKey;
use crate::writes::copy::CopyOrigin;
use crate::{Journal, LocalKvStore, NewRecord, PREFETCH_KEYS_MAX, ascending_slots};

/// The records of a group with so many keys are prefetched. The keys of a smaller group are mostly busy ones, which are in the cache.
pub const PREFETCHED_KEYS_MIN: usize = 8;

/// One key of an update in one round.
#[derive(Clone, Copy)]
pub struct ConditionalKey<'a> {
    /// The slot to which the key belongs.
    pub slot: Slot,
    /// Its name, and what it gets if it is written.
    pub record: NewRecord<'a>,
    /// What the update was computed from.
    pub base: Base,
    /// Whether the update writes it; otherwise it is only checked against `base`.
    pub is_written: bool,
}

impl LocalKvStore {
    /// Begins to load what the writes of these keys are going to use, of which there are [`PREFETCH_KEYS_MAX`] at most.
    pub fn prefetch_writes<'a>(&self, keys: impl Iterator<Item = (Slot, &'a [u8])> + Clone) {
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
    pub fn base(&self, slot: Slot, key: &[u8], now: UnixMs) -> (Base, Option<StoredRecord>) {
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

    /// Lets `act` change the slots of these keys, which are locked together.
    #[inline]
    fn change_all<T>(
        &self,
        keys: &[ConditionalKey<'_>],
        now: UnixMs,
        act: impl FnOnce(&mut [LockedSlot<'_>]) -> T,
    ) -> T {
        if keys.iter().all(|key| key.slot == keys[0].slot) {
            let mut locked = [self.lock_slot(keys[0].slot, now)];
            let outcome = act(&mut locked);
            self.unlock_all(locked);
            return outcome;
        }
        let mut locked = self.lock_all(&ascending_slots(keys.iter().map(|key| key.slot)), now);
        let outcome = act(&mut locked);
        self.unlock_all(locked);
        outcome
    }

    /// Whether these keys hold their bases at one moment, and are in no undecided transaction. Then their records count as read.
    pub fn confirm_bases(&self, keys: &[ConditionalKey<'_>], now: UnixMs) -> bool {
        self.change_all(keys, now, |locked| {
            keys.iter().all(|&ConditionalKey { slot, record, base, .. }| {
                let key = self.hashed(record.key);
                let table = &locked[find_slot(locked, slot)].table;
                self.intents.conflict(key.hash, Version::default()).is_none()
                    && HeldBase::of(table, key, base, BaseUse::Confirm, now)
                        // Eviction counts this as a use of the key.
                        .map(|held| table.look_up(held.key(), now))
                        .is_some()
            })
        })
    }

    /// Reserves a key for this node's update under `ballot`, if it still holds `base` and no other update is under way than
    /// its `ancestors`. [`Self::commit_reserved`] or [`Self::release`] has to follow.
    pub fn reserve(&self, key: &ConditionalKey<'_>, ballot: Version, ancestors: &[Version], now: UnixMs) -> bool {
        let &ConditionalKey { slot, record, base, .. } = key;
        let key = self.hashed(record.key);
        let table = self.slots[slot.as_usize()].lock();
        if !self.make_free_for(ballot, ancestors, slot, key, now) {
            return false;
        }
        let is_reserved =
            ancestors.contains(&base.version) && self.promises.reservations.contains(key.hash, base.version);
        let held = match is_reserved {
            true => HeldBase::of_reserved(&table, key, base),
            false => HeldBase::of(&table, key, base, BaseUse::Reserve, now),
        };
        let Some(held) = held else { return false };
        debug_assert!(base.version < ballot, "a key is reserved above the version that it holds");
        debug_assert!(self.promises.active(key.hash, now).is_none(), "a key with a promise is not reserved");
        table.count_update(key, now);
        self.promises.raise_max_promised(slot, ballot);
        self.promises.reservations.insert(held, ballot);
        true
    }

    /// Stores the writes of reserved keys, which another replica has accepted, with their entry of the ledger, and ends the
    /// reservations. False, and nothing has changed, if a base was evicted meanwhile.
    pub fn commit_reserved(&self, keys: &[ConditionalKey<'_>], ballot: Version, entry: &[u8], now: UnixMs) -> bool {
        let mut records = records_of(keys, ballot, false, now);
        let is_stored = self.change_all(keys, now, |locked| {
            let is_evicted = |key: &ConditionalKey<'_>| {
                let marker = locked[find_slot(locked, key.slot)].table.flush_marker(key.record.key);
                key.base.is_live && (key.base.version..ballot).contains(&marker)
            };
            if keys.iter().any(is_evicted) {
                return false;
            }
            let _group = self.journal().filter(|_| keys.len() > 1).map(Journal::group);
            for (key, record) in keys.iter().zip(&mut records) {
                let hashed = self.hashed(key.record.key);
                let LockedSlot { table, context, .. } = &mut locked[find_slot(locked, key.slot)];
                if let Some(record) = record.take() {
                    table.copy(hashed, record, CopyOrigin::Sent, context);
                    self.observers().note_base(hashed.bytes, key.base.version, ballot);
                    self.awaited_keys.note_change(hashed.bytes);
                } else {
                    self.promises.insert_fulfilled(key.slot, hashed.hash, ballot, context);
                }
                let was_reserved = self.promises.reservations.remove(hashed.hash, ballot);
                debug_assert!(
                    was_reserved || is_on(Mutation::ProposerStoresFirst),
                    "a reservation lasts until its update is decided"
                );
            }
            self.note_transaction(keys);
            self.ledger_view().add_accepted(entry, ballot);
            true
        });
        // So that the watermark frees their undo entries while these are still in the cache.
        written(keys).for_each(|key| self.uncommitted.push(ballot, key.slot, now));
        is_stored
    }

    /// Ends a reservation, if there is one, without a write. The ballot of a write that may be left on another replica is not forgotten.
    pub fn release(&self, slot: Slot, key: &[u8], ballot: Version, may_be_left: bool) {
        let hash = self.hashed(key).hash;
        let _table = self.slots[slot.as_usize()].lock();
        if may_be_left {
            self.promises.raise_min_ballot(slot, hash, ballot);
        }
        self.promises.reservations.remove(hash, ballot);
    }

    /// Stores the writes of another node's update, as ones that may be reverted, if all its keys hold their bases and no other
    /// update of them is under way. Returns whether they are here; if not, they never will be but as copies.
    pub fn write_if(&self, keys: &[ConditionalKey<'_>], ballot: Version, entry: &[u8], now: UnixMs) -> bool {
        for key in keys {
            self.promises.prefetch(key.slot);
            prefetch(std::ptr::from_ref(self.max_hlcs.of(key.slot)).cast());
        }
        if keys.len() >= PREFETCHED_KEYS_MIN {
            for part in keys.chunks(PREFETCH_KEYS_MAX) {
                self.prefetch_writes(part.iter().map(|key| (key.slot, key.record.key)));
            }
        }
        let is_uncommitted = self.context(keys[0].slot, now).arrives_uncommitted(ballot);
        let mut records = records_of(keys, ballot, is_uncommitted, now);
        let is_here = self.change_all(keys, now, |locked| {
            let mut bases = SmallVec::<[HeldBase<'_>; 4]>::with_capacity(keys.len());
            for key in keys {
                let Some(held) = self.acceptable_base(&locked[find_slot(locked, key.slot)], key, ballot) else { break };
                bases.push(held);
            }
            let is_accepted = bases.len() == keys.len()
                && !self.ledger_view().has_fenced_request(keys.iter().map(|key| key.slot), entry)
                && (keys.len() == 1 || is_on(Mutation::OneRoundLeavesNoIntent) || self.note_intent(keys, ballot, now));
            if !is_accepted {
                return self.refuse_in(locked, keys, ballot);
            }
            let _group = self.journal().filter(|_| keys.len() > 1).map(Journal::group);
            for ((key, &held), record) in keys.iter().zip(&bases).zip(&mut records) {
                self.accept_key(&mut locked[find_slot(locked, key.slot)], held, record.take(), ballot);
            }
            self.note_transaction(keys);
            self.ledger_view().add_accepted(entry, ballot);
            true
        });
        if is_here && is_uncommitted {
            written(keys).for_each(|key| self.uncommitted.push(ballot, key.slot, now));
        }
        is_here
    }

    /// Tells the journal if the writes that were just stored are several, and so must not be lost in part.
    #[inline]
    fn note_transaction(&self, keys: &[ConditionalKey<'_>]) {
        if let Some(journal) = self.journal()
            && written(keys).nth(1).is_some()
        {
            journal.note_transaction();
        }
    }

    /// `None` if this key keeps the update under `ballot` from being accepted.
    fn acceptable_base<'a>(
        &self,
        locked: &LockedSlot<'_>,
        key: &ConditionalKey<'a>,
        ballot: Version,
    ) -> Option<HeldBase<'a>> {
        let LockedSlot { table, context, .. } = locked;
        let hashed = self.hashed(key.record.key);
        table.count_update(hashed, context.now);
        // A tombstone that was dropped may have been newer.
        let is_free = table.superseding_version(hashed) < ballot
            && (self.make_free_for(ballot, &[], key.slot, hashed, context.now)
                || is_on(Mutation::OneRoundIgnoresPromises))
            && !table.pending.is_aborted(hashed.hash, ballot, context);
        let usage = BaseUse::Accept { is_written: key.is_written };
        is_free.then(|| HeldBase::of(table, hashed, key.base, usage, context.now))?
    }

    /// False if another transaction has just begun, which takes no lock of a slot.
    fn note_intent(&self, keys: &[ConditionalKey<'_>], ballot: Version, now: UnixMs) -> bool {
        self.begin_in_one_round(ballot, keys.iter().map(|key| key.record.key), now);
        self.intents.admit_in_one_round(self.hashed(keys[0].record.key).hash, ballot)
    }

    /// Stores the new record of a key, if it has one.
    fn accept_key(
        &self,
        locked: &mut LockedSlot<'_>,
        base: HeldBase<'_>,
        record: Option<StoredRecord>,
        ballot: Version,
    ) {
        let LockedSlot { slot, table, context, .. } = locked;
        let key = base.key();
        debug_assert!(
            self.promises
                .active_ballot(key.hash, context.now)
                .or(self.promises.reservations.ballot(key.hash))
                .is_none()
                || is_on(Mutation::OneRoundIgnoresPromises),
            "a write in one round is stored only while its key is neither promised nor reserved"
        );
        if table.put(key, context, |below, _| record.filter(|_| below < ballot)).is_some() {
            table.pending.mark_update(key.hash, ballot);
            self.promises.raise_max_promised(*slot, ballot);
            self.awaited_keys.note_change(key.bytes);
        } else {
            self.promises.insert_fulfilled(*slot, key.hash, ballot, context);
        }
    }

    /// As [`Self::write_if`], for writes that are refused unless they have come before.
    pub fn refuse_conditional(&self, keys: &[ConditionalKey<'_>], ballot: Version, now: UnixMs) -> bool {
        self.change_all(keys, now, |locked| self.refuse_in(locked, keys, ballot))
    }

    #[cold]
    fn refuse_in(&self, locked: &mut [LockedSlot<'_>], keys: &[ConditionalKey<'_>], ballot: Version) -> bool {
        let is_missing = |key: &&ConditionalKey<'_>| {
            !locked[find_slot(locked, key.slot)].table.has_accepted(self.hashed(key.record.key), ballot)
        };
        // The writes are accepted only together, so it is enough to shut out one.
        let Some(key) = written(keys).find(is_missing) else { return true };
        let hash = self.hashed(key.record.key).hash;
        let LockedSlot { table, context, .. } = &mut locked[find_slot(locked, key.slot)];
        match table.pending.can_add_abort_marker(hash, ballot, context) {
            true => table.pending.add_abort_marker(hash, ballot, context),
            false => self.promises.raise_min_ballot(key.slot, hash, ballot),
        }
        false
    }

    /// Ends a promise that the same proposer has left unused. Returns whether no other update of the key is under way than
    /// the `ancestors`.
    fn make_free_for(
        &self,
        ballot: Version,
        ancestors: &[Version],
        slot: Slot,
        key: HashedKey<'_>,
        now: UnixMs,
    ) -> bool {
        if !self.intents.admit_in_one_round(key.hash, ballot) {
            return false;
        }
        self.promises.end_superseded(key.hash, ballot, now);
        self.promises.is_free_for(ballot, slot, key.hash, now)
            && self.promises.reservations.ballot(key.hash).is_none_or(|reserved| ancestors.contains(&reserved))
    }
}

fn written<'a, 'k>(keys: &'a [ConditionalKey<'k>]) -> impl Iterator<Item = &'a ConditionalKey<'k>> {
    keys.iter().filter(|key| key.is_written)
}

/// The new record of each key that is written. They are made before any slot is locked.
#[inline]
fn records_of(
    keys: &[ConditionalKey<'_>],
    ballot: Version,
    is_uncommitted: bool,
    now: UnixMs,
) -> SmallVec<[Option<StoredRecord>; 4]> {
    let mut records = SmallVec::with_capacity(keys.len());
    for key in keys {
        records.push(key.is_written.then(|| {
            build_record(key.record, now, |content| match is_uncommitted {
                true => StoredRecord::uncommitted(content, ballot),
                false => StoredRecord::committed(content, ballot),
            })
        }));
    }
    records
}
