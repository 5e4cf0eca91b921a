//! Prefetches the records of a whole batch before the first of them is used.
//!
//! With millions of keys, a lookup misses the cache three times: at the slot, at the table's group, at the record. Each
//! address is known only when the line before is there. For a batch the misses of one kind are requested together, so a
//! batch waits three times and not three times per key. What a watermark purges in many slots is prefetched in the same
//! way.

use ringkv_base::ring::Slot;
use ringkv_base::util::prefetch::prefetch;
use smallvec::SmallVec;

use super::record::StoredRecord;
use super::segments::position_of;
use super::slot_records::SlotRecords;
use super::table::TableItem;
use crate::LocalKvStore;
use crate::slot_cell::LockedTable;

/// How many keys are prefetched at a time: their lines have to stay in the first-level cache until they are used.
pub const PREFETCH_KEYS_MAX: usize = 32;
/// Offset of a record's second prefetch: the header and a key of common size take less than a line, and may begin
/// anywhere in one.
const KEY_END_OFFSET: usize = 63;
/// Offset of a record's last prefetch: a record of common size takes 112 bytes, so half the time its end is on a line
/// of its own.
pub(crate) const LAST_LINE_OFFSET: usize = 104;

/// A key whose table entry is being prefetched.
#[derive(Clone, Copy, Debug)]
pub struct PrefetchedKey {
    slot: Slot,
    hash: u64,
    /// The position of the key if its slot is split, otherwise 0.
    position: u32,
}

impl LocalKvStore {
    /// Writes the slots of `keys`, which must fit, to `slots`, and prefetches what is needed to find the keys and to
    /// read their records. This is only a hint: nothing changes.
    #[inline]
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone, slots: &mut [Slot; PREFETCH_KEYS_MAX]) {
        let (mut hashes, mut count) = ([0; PREFETCH_KEYS_MAX], 0);
        for (key, (slot, hash)) in keys.clone().zip(slots.iter_mut().zip(&mut hashes)) {
            (*slot, *hash) = (self.prefetch_slot(key), self.hashed(key).hash);
            count += 1;
        }
        let slots = &slots[..count];
        for (&slot, &hash) in slots.iter().zip(&hashes) {
            let table = self.lock_and_prefetch(slot);
            let SlotRecords::Whole(records) = &table.records else {
                drop(table);
                return self.prefetch_with_positions(keys, slots);
            };
            records.group_address(hash).into_iter().for_each(prefetch);
        }
        for (&slot, &hash) in slots.iter().zip(&hashes) {
            if let SlotRecords::Whole(records) = &self.slots[slot.as_usize()].lock().records {
                records.for_candidates(hash, prefetch_block);
            }
        }
    }

    /// Prefetches a batch in which a slot is split.
    #[cold]
    #[inline(never)]
    fn prefetch_with_positions<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, slots: &[Slot]) {
        let started: SmallVec<[PrefetchedKey; PREFETCH_KEYS_MAX]> =
            keys.zip(slots).map(|(key, &slot)| self.start_prefetch(slot, key)).collect();
        for key in started {
            self.finish_prefetch(key);
        }
    }

    /// Returns the slot of a key and prefetches its line. A single key needs no more: waiting for its other lines here
    /// would be no shorter than waiting where they are used.
    #[inline]
    pub fn prefetch_slot(&self, key: &[u8]) -> Slot {
        let slot = Slot::of_key(key);
        prefetch(self.slots[slot.as_usize()].address());
        slot
    }

    /// Prefetches the table entry of a key, for [`Self::finish_prefetch`] to be called a little later.
    #[inline]
    pub fn start_prefetch(&self, slot: Slot, key: &[u8]) -> PrefetchedKey {
        let hash = self.hashed(key).hash;
        let table = self.lock_and_prefetch(slot);
        let position = match table.records {
            SlotRecords::Whole(_) => 0,
            SlotRecords::Split(_) => position_of(key),
        };
        table.records.table_at(position).0.group_address(hash).into_iter().for_each(prefetch);
        PrefetchedKey { slot, hash, position }
    }

    /// Prefetches the record of a key, if it has one.
    #[inline]
    pub fn finish_prefetch(&self, PrefetchedKey { slot, hash, position }: PrefetchedKey) {
        self.slots[slot.as_usize()].lock().records.table_at(position).0.for_candidates(hash, prefetch_block);
    }

    /// Prefetches what a watermark purges in these slots, and the records that are freed with it: the next ones will be
    /// written there.
    #[inline]
    pub(crate) fn prefetch_pending(&self, slots: &[Slot]) {
        for slot in slots {
            prefetch(self.slots[slot.as_usize()].address());
        }
        for slot in slots {
            self.slots[slot.as_usize()].lock().pending.prefetch();
        }
        for slot in slots {
            self.slots[slot.as_usize()].lock().pending.oldest_undo().into_iter().for_each(prefetch_block);
        }
    }

    /// Locks a slot, and prefetches what a request needs of it beside its records.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "once per request, and the call costs a tenth of it or more")]
    fn lock_and_prefetch(&self, slot: Slot) -> LockedTable<'_> {
        let table = self.slots[slot.as_usize()].lock();
        table.extras.prefetch();
        prefetch(std::ptr::from_ref(self.max_hlcs.of(slot)).cast());
        table
    }
}

impl TableItem for StoredRecord {
    #[inline]
    fn prefetch(&self) {
        let block = self.address();
        prefetch(block);
        prefetch(block.wrapping_add(KEY_END_OFFSET));
    }
}

/// Prefetches a whole record of common size.
#[inline]
fn prefetch_block(record: &StoredRecord) {
    let block = record.address();
    prefetch(block);
    prefetch(block.wrapping_add(64));
    prefetch(block.wrapping_add(LAST_LINE_OFFSET));
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation, Version};

    use super::*;
    use crate::{RevertResult, StoreOptions};

    #[test]
    fn prefetching_is_not_reading() {
        let options =
            StoreOptions { nodes: 1, replicated: true, commit_timeout_ms: 1000, uncommitted_bytes_max: 1 << 20 };
        let (store, now) = (LocalKvStore::new(options), UnixMs(1_000_000));
        let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::new(1));
        let keys: Vec<Vec<u8>> = (0..3 * PREFETCH_KEYS_MAX).map(|number| number.to_string().into_bytes()).collect();
        for key in keys.iter().step_by(2) {
            let _ = store.write(Slot::of_key(key), Record::new(key, Some(b"value"), None), version, now);
        }

        let mut slots = [Slot::FIRST; PREFETCH_KEYS_MAX];
        store.prefetch(keys.iter().map(Vec::as_slice), &mut slots);
        let expected: Vec<Slot> = keys.iter().take(PREFETCH_KEYS_MAX).map(|key| Slot::of_key(key)).collect();
        assert_eq!(slots.as_slice(), expected);
        store.prefetch(std::iter::empty(), &mut slots);
        for key in &keys {
            store.finish_prefetch(store.start_prefetch(Slot::of_key(key), key));
        }

        for key in &keys {
            assert_eq!(
                store.revert(Slot::of_key(key), key, version, now),
                RevertResult::Confirmed,
                "nobody has seen it"
            );
        }
    }
}
