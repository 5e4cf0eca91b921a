//! Reads or writes very many keys with a single replica in one step, without keeping other threads from their slots for long.
//!
//! Such a step needs nearly all slots. It takes effect at the moment at which it has locked them all. From then on the order of
//! its work cannot be observed, so it unlocks each slot when that is done, and turns first to those that other threads wait for.

use std::collections::BTreeMap;

use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};

use super::updates::edit::LockedSlot;
use crate::slot_cell::awaited_slots;
use crate::{LocalKvStore, StoredRecord};

/// The keys of one step.
pub struct ManyKeys<'a> {
    store: &'a LocalKvStore,
    keys: &'a [&'a [u8]],
    /// The slot and the position of each key, in ascending order.
    order: Vec<(Slot, usize)>,
    now: UnixMs,
}

/// The slots that are not done yet, each with its part of [`ManyKeys::order`].
type Locks<'a> = BTreeMap<Slot, (LockedSlot<'a>, &'a [(Slot, usize)])>;

impl<'a> ManyKeys<'a> {
    /// Sorts `keys` by slot, without locking or reading anything yet.
    pub fn new(store: &'a LocalKvStore, keys: &'a [&'a [u8]], now: UnixMs) -> Self {
        let mut order: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).zip(0..).collect();
        order.sort_unstable();
        Self { store, keys, order, now }
    }

    /// Their live records at one moment.
    #[must_use]
    pub fn read(&self) -> Vec<Option<StoredRecord>> {
        let mut records = vec![None; self.keys.len()];
        let _turn = self.store.many_keys_turn.lock();
        self.visit_and_unlock(self.lock(), |slot, position| {
            records[position] = slot.table.look_up(self.store.hashed(self.keys[position]), self.now).live().cloned();
        });
        records
    }

    /// Gives the key at each position a short value, or deletes it. Returns how many values it has deleted; `None` unless it
    /// `may_write` once the keys are locked. `clock` returns a version above the one that it gets.
    pub fn write(
        &self,
        value_at: impl Fn(usize) -> Option<&'a [u8]>,
        may_write: impl FnOnce() -> bool,
        clock: impl Fn(Version) -> Version,
    ) -> Option<usize> {
        let _turn = self.store.many_keys_turn.lock();
        let locks = self.lock();
        if !may_write() {
            self.store.unlock_all(locks.into_values().map(|(slot, _)| slot));
            return None;
        }
        let refused = locks.values().map(|(slot, _)| slot.table.extras.highest_min_version());
        let first = clock(refused.fold(Version::last_of(self.store.newest_hlc()), Ord::max));
        let version_at = |position: usize| Version::of_writer(Hlc(first.hlc().0 + position as u64), first.writer_id());
        // Later versions have to be above all of these.
        clock(version_at(self.keys.len()));
        // A flush or a snapshot passes over a slot that seems unused, without taking its lock.
        for (slot, _) in locks.values().filter(|(_, keys)| keys.iter().any(|key| value_at(key.1).is_some())) {
            slot.context.max_hlc.raise(first);
        }
        let writes = self.keys.iter().enumerate().map(|(at, &key)| (key, value_at(at), version_at(at)));
        let _noted = self.store.journal().map(|journal| journal.record_ahead(writes));

        let mut deleted = 0;
        self.visit_and_unlock(locks, |LockedSlot { table, context, .. }, position| {
            let key = self.store.hashed(self.keys[position]);
            let value = value_at(position);
            if value.is_none() {
                if table.look_up(key, self.now).live().is_none() {
                    return;
                }
                self.store.awaited_keys.note_change(key.bytes);
                deleted += 1;
            }
            let record = StoredRecord::unstamped(Record::new(key.bytes, value, None), false);
            table.stamp_and_write(key, record, context, |_| version_at(position));
        });
        Some(deleted)
    }

    fn lock(&self) -> Locks<'_> {
        let by_slots = self.order.chunk_by(|one, next| one.0 == next.0);
        by_slots.map(|keys| (keys[0].0, (self.store.lock_slot(keys[0].0, self.now), keys))).collect()
    }

    /// Shows `visit` the position of each key, with its slot.
    fn visit_and_unlock(&self, mut locks: Locks<'_>, mut visit: impl FnMut(&mut LockedSlot<'_>, usize)) {
        loop {
            let awaited = awaited_slots(&self.store.slots[..]).iter().find_map(|slot| locks.remove_entry(slot));
            let Some((_, (mut slot, keys))) = awaited.or_else(|| locks.pop_first()) else { return };
            for &(_, position) in keys {
                visit(&mut slot, position);
            }
            self.store.unlock_all([slot]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::tests::single_node_store;

    #[test]
    fn a_slot_that_a_thread_waits_for_is_done_and_unlocked_next() {
        let store = single_node_store(false);
        let mut keys = [b"a", b"b", b"c", b"d"].map(|key| &key[..]);
        keys.sort_by_key(|key| Slot::of_key(key));
        let step = ManyKeys::new(&store, &keys, UnixMs(1));
        let mut visited = Vec::new();
        thread::scope(|scope| {
            let locks = step.lock();
            let mut other = Some(scope.spawn(|| store.version_of(Slot::of_key(keys[2]), keys[2])));
            while awaited_slots(&store.slots[..]).is_empty() {
                thread::yield_now();
            }
            step.visit_and_unlock(locks, |_, position| {
                visited.push(position);
                if visited == [2, 0] {
                    assert_eq!(other.take().unwrap().join().unwrap(), None);
                }
            });
        });
        assert_eq!(visited, [2, 0, 1, 3]);
        assert!(awaited_slots(&store.slots[..]).is_empty());
    }
}
