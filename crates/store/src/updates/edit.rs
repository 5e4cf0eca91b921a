//! Reads and writes keys in one atomic step, under the locks of their slots.

use std::sync::Arc;

use parking_lot::MutexGuard;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::TreeValue;
use ringkv_base::version::Version;
use smallvec::SmallVec;

use crate::changes::journal::Journal;
use crate::records::external::{NewRecord, NewValue, build_record};
use crate::records::record::StoredRecord;
use crate::records::slot_table::{HashedKey, SlotTable};
use crate::removal::expired_fields::expired_fields_in;
use crate::writes::commit::SlotContext;
use crate::{LocalKvStore, Lookup, PREFETCH_KEYS_MAX};

/// So many keys are locked together without an allocation.
const FEW_KEYS: usize = 16;

/// Keys that are locked for reading and writing.
pub trait KeyEditor {
    /// Makes the writes in `act` reach the disk all or not at all.
    fn atomically(&mut self, act: impl FnOnce(&mut Self));

    /// Looks up a key. Its record counts as read.
    #[must_use]
    fn look_up(&self, key: &[u8]) -> Lookup<'_>;

    /// Writes, or deletes if there is no `value`, under a version that `clock` returns for the key's newest one.
    fn stamp_and_write(&mut self, record: NewRecord<'_>, clock: impl Fn(Version) -> Version);
}

/// A slot that is locked for reading and writing.
pub struct SlotEditor<'a> {
    store: &'a LocalKvStore,
    table: &'a mut SlotTable,
    context: &'a SlotContext<'a>,
}

/// Several slots that are locked together.
pub struct SlotsEditor<'a, 'store> {
    pub(crate) store: &'store LocalKvStore,
    pub(crate) slots: &'a mut [LockedSlot<'store>],
}

/// A slot of several that are locked together.
pub(crate) struct LockedSlot<'a> {
    pub(crate) slot: Slot,
    pub(crate) table: MutexGuard<'a, SlotTable>,
    pub(crate) context: SlotContext<'a>,
    /// Memory of its pending writes when it was locked.
    bytes_before: usize,
}

impl<'a> LockedSlot<'a> {
    /// Purges a slot that has just been locked.
    pub(crate) fn new(slot: Slot, mut table: MutexGuard<'a, SlotTable>, context: SlotContext<'a>) -> Self {
        let bytes_before = table.pending.bytes();
        table.pending.purge(&context);
        Self { slot, table, context, bytes_before }
    }
}

impl LocalKvStore {
    /// Lets `act` read and write keys of `slot` under its lock. Only for keys with a single replica: writes are
    /// committed at once.
    #[inline]
    pub fn edit<T>(&self, slot: Slot, now: UnixMs, act: impl FnOnce(&mut SlotEditor<'_>) -> T) -> T {
        self.change(slot, now, |table, context| {
            table.extras.prefetch();
            act(&mut SlotEditor { store: self, table, context })
        })
    }

    /// As [`Self::edit`], for keys of several slots, which have to be in ascending order.
    pub fn edit_all<T>(&self, slots: &[Slot], now: UnixMs, act: impl FnOnce(&mut SlotsEditor<'_, '_>) -> T) -> T {
        let mut locked = self.lock_all(slots, now);
        let outcome = act(&mut SlotsEditor { store: self, slots: &mut locked });
        self.unlock_all(locked);
        outcome
    }

    /// The live records of these keys at one moment.
    pub fn read_at_once(&self, keys: &[&[u8]], now: UnixMs) -> Vec<Option<StoredRecord>> {
        let mut records = vec![None; keys.len()];
        let mut locked = SmallVec::<[_; FEW_KEYS]>::new();
        for of_slot in self.order_by_slots(keys, |key| key).chunk_by(|one, next| one.0 == next.0) {
            let table = self.slots[of_slot[0].0.as_usize()].lock();
            for &(_, position) in of_slot {
                records[position] = table.look_up(self.hashed(keys[position]), now).live().cloned();
            }
            locked.push(table);
        }
        records
    }

    /// Gives keys with a single replica short values, or deletes them, in one step. Returns how many values it has deleted; `None` unless it
    /// `may_write` once they are locked.
    pub fn write_at_once(
        &self,
        writes: &[(&[u8], Option<&[u8]>)],
        now: UnixMs,
        may_write: impl FnOnce() -> bool,
        clock: impl Fn(Version) -> Version,
    ) -> Option<usize> {
        let order = self.order_by_slots(writes, |(key, _)| key);
        let by_slots = order.chunk_by(|one, next| one.0 == next.0);
        let mut locked = SmallVec::<[_; FEW_KEYS]>::new();
        by_slots.clone().for_each(|of_slot| locked.push(self.lock_slot(of_slot[0].0, now)));
        let is_written = may_write();
        let mut deleted = 0;
        let group = self.journal().map(Journal::group);
        for (of_slot, LockedSlot { table, context, .. }) in by_slots.zip(&mut locked).filter(|_| is_written) {
            for (name, value) in of_slot.iter().map(|&(_, position)| writes[position]) {
                let key = self.hashed(name);
                if value.is_some() {
                    let content = Record::new(name, value, None);
                    if table.overwrite(key, content, &clock, (now, context.max_hlc), &self.commit_rules).is_none() {
                        table.stamp_and_write(key, StoredRecord::unstamped(content, false), context, &clock);
                    }
                } else if table.look_up(key, now).live().is_some() {
                    SlotEditor { store: self, table, context }.stamp_and_write(Record::new(name, None, None), &clock);
                    deleted += 1;
                }
            }
        }
        drop(group);
        self.unlock_all(locked.drain(..));
        is_written.then_some(deleted)
    }

    /// The slot and the position of each item, in ascending order. The records of their keys are prefetched.
    fn order_by_slots<T>(&self, items: &[T], key: impl Fn(&T) -> &[u8] + Copy) -> SmallVec<[(Slot, usize); FEW_KEYS]> {
        let mut order = SmallVec::<[_; FEW_KEYS]>::with_capacity(items.len());
        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        for chunk in items.chunks(PREFETCH_KEYS_MAX) {
            self.prefetch(chunk.iter().map(key), &mut slots);
            order.extend(slots[..chunk.len()].iter().copied().zip(order.len()..));
        }
        order.sort_unstable();
        order
    }

    /// Locks several slots, which have to be in ascending order, so that two callers never wait for each other. Nothing
    /// else in the store waits for a second lock without a time limit.
    pub(super) fn lock_all(&self, slots: &[Slot], now: UnixMs) -> SmallVec<[LockedSlot<'_>; 4]> {
        assert!(slots.is_sorted_by(|one, next| one < next), "slots are locked in ascending order");
        slots.iter().map(|&slot| self.lock_slot(slot, now)).collect()
    }

    #[inline]
    pub(crate) fn lock_slot(&self, slot: Slot, now: UnixMs) -> LockedSlot<'_> {
        let context = self.context(slot, now);
        LockedSlot::new(slot, self.lock_to_change(slot), context)
    }

    /// Unlocks slots and updates the counters of pending memory and expiries.
    pub(crate) fn unlock_all<'a>(&self, locked: impl IntoIterator<Item = LockedSlot<'a>>) {
        for LockedSlot { slot, mut table, context, bytes_before } in locked {
            self.expiry_index.update(slot, &table.stats);
            self.account_bytes(slot, &mut table, bytes_before, &context);
        }
    }
}

impl SlotEditor<'_> {
    /// Lets `act` change the trees of a key in place; if it does, the caller has to write the key next. `None` if the
    /// old value is needed: by a reader, for a revert, for a capture, or for the delta in the log.
    pub fn edit_trees<T>(&mut self, key: &[u8], act: impl FnOnce(&mut Arc<TreeValue>) -> T) -> Option<T> {
        let rules = self.context.commit_rules;
        if rules.is_replicated() || self.store.journal().is_some() || rules.observers.need_old_records() {
            return None;
        }
        let SlotTable { records, stats, extras, .. } = &mut *self.table;
        let record = records.find_mut(self.store.hashed(key))?;
        // Its memory is counted by its size.
        stats.remove(record, record.version(), extras);
        let expired = expired_fields_in(record, self.context.now);
        let result = record.edit_trees(act);
        rules.expired_fields.note(expired, Some(record), self.context.now);
        stats.add(record, record.version(), extras);
        result
    }

    /// Writes a value into the key's record, under a version from `clock`. False, and nothing has changed, if the value
    /// or the expiry does not fit there, or if something needs the old record.
    fn rewrite(
        &mut self,
        key: HashedKey<'_>,
        value: NewValue<'_>,
        expires_at: Option<UnixMs>,
        clock: impl FnOnce(Version) -> Version,
    ) -> bool {
        let rules = self.context.commit_rules;
        if rules.is_replicated() || rules.observers.concern(key.bytes) {
            return false;
        }
        let record = self.table.records.find_mut(key);
        let Some(record) = record.filter(|record| record.expires_at() == expires_at) else { return false };
        let before = record.version();
        let Some(version) = record.rewrite(value, || clock(before)) else { return false };
        record.forget_read();
        self.table.stats.overwrite(before, version);
        self.context.max_hlc.raise(version);
        true
    }
}

impl KeyEditor for SlotEditor<'_> {
    fn atomically(&mut self, act: impl FnOnce(&mut Self)) {
        let _group = self.store.journal().map(Journal::group);
        act(self);
    }

    fn look_up(&self, key: &[u8]) -> Lookup<'_> {
        self.table.look_up(self.store.hashed(key), self.context.now)
    }

    fn stamp_and_write(&mut self, record: NewRecord<'_>, clock: impl Fn(Version) -> Version) {
        let hashed = self.store.hashed(record.key);
        self.store.awaited_keys.note_change(record.key);
        if record.value.is_some_and(|value| self.rewrite(hashed, value, record.expires_at, &clock)) {
            return;
        }
        let stored = build_record(record, self.context.now, |content| StoredRecord::unstamped(content, false));
        self.table.stamp_and_write(hashed, stored, self.context, clock);
    }
}

/// The slots of some keys as they have to be locked: in ascending order, each once.
#[must_use]
pub fn ascending_slots(slots: impl Iterator<Item = Slot>) -> SmallVec<[Slot; 4]> {
    let mut distinct = SmallVec::new();
    slots.for_each(|slot| {
        if distinct.last() != Some(&slot) {
            distinct.push(slot);
        }
    });
    if distinct.len() > 1 {
        distinct.sort_unstable();
        distinct.dedup();
    }
    distinct
}

/// The position of a slot among the locked ones.
pub(super) fn find_slot(locked: &[LockedSlot<'_>], slot: Slot) -> usize {
    locked.binary_search_by_key(&slot, |locked| locked.slot).expect("the key's slot is locked")
}

impl KeyEditor for SlotsEditor<'_, '_> {
    fn atomically(&mut self, act: impl FnOnce(&mut Self)) {
        let _group = self.store.journal().map(Journal::group);
        act(self);
    }

    fn look_up(&self, key: &[u8]) -> Lookup<'_> {
        let LockedSlot { table, context, .. } = &self.slots[find_slot(self.slots, Slot::of_key(key))];
        table.look_up(self.store.hashed(key), context.now)
    }

    fn stamp_and_write(&mut self, record: NewRecord<'_>, clock: impl Fn(Version) -> Version) {
        let position = find_slot(self.slots, Slot::of_key(record.key));
        let LockedSlot { table, context, .. } = &mut self.slots[position];
        SlotEditor { store: self.store, table, context }.stamp_and_write(record, clock);
    }
}
