//! Sums over all slots, such as the number of keys, without a pass over all slots.
//!
//! A sum that each write updates would be one cache line for all threads. So a writer only marks its slot as changed,
//! which mostly it is already. Whoever asks for the sums first brings the terms of the marked slots up to date.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::database::Database;
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::util::vec_map::VecMap;

use super::counts::StoreCounts;
use crate::records::slot_table::SlotTable;
use crate::slot_cell::SlotCell;
use crate::slot_set::SlotSet;

/// The live keys are also summed for each so many slots, so that the slot of the nth key is found in few steps.
const GROUP_SLOTS: usize = 128;

/// The sums of a store, and the slots that have changed since they were last read.
pub(crate) struct Totals {
    changed: SlotSet,
    sums: Mutex<Sums>,
}

/// The sums as they were at the last update of each slot's terms.
pub(super) struct Sums {
    slots: Box<[Terms]>,
    all: Terms<u64>,
    live_keys_by_group: [u64; SLOT_COUNT as usize / GROUP_SLOTS],
    /// The live keys of the databases other than the default one, for each slot that has any.
    databases_by_slot: BTreeMap<Slot, VecMap<Database, u32>>,
    /// The live keys of each database other than the default one.
    databases: VecMap<Database, usize>,
}

/// What one slot has, or all slots together.
#[derive(Clone, Copy, Default)]
struct Terms<Count = u32> {
    keys: Count,
    live_keys: Count,
    expiring_hashes: Count,
    undo_records: Count,
    uncommitted_records: Count,
    abort_markers: Count,
    slots_with_expiries: Count,
    digest: u64,
}

impl Totals {
    pub(crate) fn new() -> Self {
        let sums = Sums {
            slots: Slot::all().map(|_| Terms::default()).collect(),
            all: Terms::default(),
            live_keys_by_group: [0; _],
            databases_by_slot: BTreeMap::new(),
            databases: VecMap::new(),
        };
        Self { changed: SlotSet::new(), sums: Mutex::new(sums) }
    }

    /// Notes that a slot is about to change. The caller has to hold its lock until the change is made.
    #[inline]
    pub(crate) fn note_change(&self, slot: Slot) {
        self.changed.insert(slot);
    }

    /// The sums with all changes that have ended before the call. The caller must not hold the lock of any slot.
    pub(super) fn sums(&self, cells: &[SlotCell]) -> MutexGuard<'_, Sums> {
        let mut sums = self.sums.lock();
        for slot in self.changed.iter() {
            let table = cells[slot.as_usize()].lock();
            self.changed.remove(slot);
            sums.update(slot, &table);
        }
        sums
    }
}

impl Terms {
    fn of(slot: Slot, table: &SlotTable) -> Self {
        let count = |number: usize| u32::try_from(number).expect("the records of a slot are counted in 32 bits");
        Self {
            keys: count(table.records.len()),
            live_keys: table.stats.live,
            expiring_hashes: table.extras.expiring_hashes(),
            undo_records: count(table.pending.undo_records()),
            uncommitted_records: count(table.pending.uncommitted_records()),
            abort_markers: count(table.pending.abort_markers()),
            slots_with_expiries: table.stats.has_expiries().into(),
            digest: table.digest(slot),
        }
    }
}

/// Replaces one term of a sum.
fn replace(sum: &mut u64, before: u32, after: u32) {
    *sum = *sum - u64::from(before) + u64::from(after);
}

impl Sums {
    fn update(&mut self, slot: Slot, table: &SlotTable) {
        let after = Terms::of(slot, table);
        let before = std::mem::replace(&mut self.slots[slot.as_usize()], after);
        let all = &mut self.all;
        replace(&mut all.keys, before.keys, after.keys);
        replace(&mut all.live_keys, before.live_keys, after.live_keys);
        replace(&mut all.expiring_hashes, before.expiring_hashes, after.expiring_hashes);
        replace(&mut all.undo_records, before.undo_records, after.undo_records);
        replace(&mut all.uncommitted_records, before.uncommitted_records, after.uncommitted_records);
        replace(&mut all.abort_markers, before.abort_markers, after.abort_markers);
        replace(&mut all.slots_with_expiries, before.slots_with_expiries, after.slots_with_expiries);
        all.digest = all.digest.wrapping_sub(before.digest).wrapping_add(after.digest);
        replace(&mut self.live_keys_by_group[slot.as_usize() / GROUP_SLOTS], before.live_keys, after.live_keys);
        self.update_databases(slot, table.extras.databases());
    }

    fn update_databases(&mut self, slot: Slot, after: &VecMap<Database, u32>) {
        let before = if after.is_empty() {
            self.databases_by_slot.remove(&slot)
        } else {
            self.databases_by_slot.insert(slot, after.clone())
        };
        for (database, keys) in before.into_iter().flatten() {
            *self.databases.get_or_insert_default(database) -= keys as usize;
        }
        for (&database, &keys) in after {
            *self.databases.get_or_insert_default(database) += keys as usize;
        }
    }

    /// The counts of records. The other fields of the result are 0.
    pub(super) fn counts(&self) -> StoreCounts {
        let count = |number: u64| usize::try_from(number).expect("the records are in memory");
        let all = &self.all;
        let mut live_keys_by_database = self.databases.clone();
        let in_others: usize = live_keys_by_database.values().sum();
        live_keys_by_database.insert(Database::DEFAULT, count(all.live_keys) - in_others);
        live_keys_by_database.retain(|_, keys| *keys > 0);
        StoreCounts {
            keys: count(all.keys),
            live_keys: count(all.live_keys),
            live_keys_by_database,
            expiring_hashes: count(all.expiring_hashes),
            tombstones: count(all.keys - all.live_keys),
            records: count(all.keys + all.undo_records),
            uncommitted_records: count(all.uncommitted_records),
            abort_markers: count(all.abort_markers),
            ..StoreCounts::default()
        }
    }

    /// The sum of the digests of all slots.
    pub(super) fn digest(&self) -> u64 {
        self.all.digest
    }

    /// Whether some slot has a write that may be reverted, or refuses one that was.
    pub(super) fn has_pending_writes(&self) -> bool {
        self.all.uncommitted_records + self.all.abort_markers > 0
    }

    /// False if no record has an expiry.
    pub(super) fn may_have_expiries(&self) -> bool {
        self.all.slots_with_expiries > 0
    }

    /// The slot that a random number selects, weighted by the live keys. `None` if there are none.
    pub(super) fn draw_slot(&self, draw: u64) -> Option<Slot> {
        let mut left = draw.checked_rem(self.all.live_keys)?;
        let mut is_hit = |keys: u64| {
            let Some(rest) = left.checked_sub(keys) else { return true };
            left = rest;
            false
        };
        let first = GROUP_SLOTS * self.live_keys_by_group.iter().position(|&keys| is_hit(keys))?;
        let offset = self.slots[first..].iter().position(|terms| is_hit(terms.live_keys.into()))?;
        Slot::new((first + offset).try_into().ok()?)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation, Version};

    use super::*;
    use crate::tests::single_node_store;

    #[test]
    fn a_slot_that_has_not_changed_since_the_last_count_is_not_locked() {
        let (store, slot) = (single_node_store(true), Slot::of_key(b"key"));
        let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::FIRST);
        let _ = store.write(slot, Record::new(b"key", Some(b"v"), None), version, UnixMs(1));
        assert!(store.totals.changed.iter().eq([slot]));
        assert_eq!(store.counts().live_keys, 1);
        assert_eq!(store.version_of(slot, b"key"), Some(version));
        assert_eq!(store.totals.changed.iter().count(), 0);
    }

    #[test]
    fn slots_are_drawn_in_proportion_to_their_keys() {
        let store = single_node_store(true);
        assert_eq!(store.draw_slot(7), None);
        let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::FIRST);
        let keys: Vec<String> = (0..600).map(|number| format!("{{{}}}{number}", number % 250)).collect();
        let mut slots = Vec::new();
        for key in keys.iter().map(String::as_bytes) {
            let _ = store.write(Slot::of_key(key), Record::new(key, Some(b"v"), None), version, UnixMs(1));
            slots.push(Slot::of_key(key));
        }
        slots.sort_unstable();
        let drawn: Vec<Slot> = (600..1200).filter_map(|draw| store.draw_slot(draw)).collect();
        assert_eq!(drawn, slots);
    }
}
