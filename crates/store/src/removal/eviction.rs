//! What eviction needs of the store: how much memory the keys take, and candidates.
//!
//! Memory is counted only once there is a limit. The count follows the newest records that have values, so buffers,
//! hints and what may still be reverted never push keys out. Tombstones have a count of their own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringkv_base::database::Database;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;

use super::frequency::FrequencySketch;
use super::last_reads::LastReads;
use crate::records::memory::{STUB_BYTES_MIN, movable_bytes, record_memory, used_bytes};
use crate::records::record::StoredRecord;
use crate::records::slot_records::Page;
use crate::records::slot_table::SlotTable;
use crate::{Footprint, LocalKvStore};

/// While the disk fails, cold keys leave at least this fraction of the memory to the others.
const UNSPARED_DIVISOR: usize = 16;

/// The memory of all keys.
#[derive(Default)]
pub(crate) struct KeyMemory {
    bytes: AtomicUsize,
    /// What would be freed of it if all values moved to the disk that can.
    movable_bytes: AtomicUsize,
    /// What they have on disk.
    pub(crate) cold_bytes: AtomicUsize,
}

/// A slot's share of the memory of all keys.
pub(crate) struct SlotUsage {
    bytes: usize,
    movable_bytes: usize,
    cold_bytes: usize,
    total: Arc<KeyMemory>,
    tombstone_bytes: usize,
    tombstones_total: Arc<AtomicUsize>,
}

impl SlotUsage {
    /// Whether the slot has a value that could move to the disk.
    pub(crate) fn has_movable(&self) -> bool {
        self.movable_bytes > 0
    }

    #[inline(never)]
    pub(crate) fn add(&mut self, record: &StoredRecord) {
        let bytes = used_bytes(record);
        self.bytes += bytes;
        self.total.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let movable @ 1.. = movable_bytes(record, bytes) {
            self.movable_bytes += movable;
            self.total.movable_bytes.fetch_add(movable, Ordering::Relaxed);
        } else if let Some(stub) = record.stub() {
            self.cold_bytes += stub.encoded_bytes();
            self.total.cold_bytes.fetch_add(stub.encoded_bytes(), Ordering::Relaxed);
        }
    }

    #[inline(never)]
    pub(crate) fn remove(&mut self, record: &StoredRecord) {
        let bytes = used_bytes(record);
        self.bytes -= bytes;
        self.total.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if let movable @ 1.. = movable_bytes(record, bytes) {
            self.movable_bytes -= movable;
            self.total.movable_bytes.fetch_sub(movable, Ordering::Relaxed);
        } else if let Some(stub) = record.stub() {
            self.cold_bytes -= stub.encoded_bytes();
            self.total.cold_bytes.fetch_sub(stub.encoded_bytes(), Ordering::Relaxed);
        }
    }

    /// Counts a tombstone that comes (1) or goes (-1).
    pub(crate) fn count_tombstone(&mut self, tombstone: &StoredRecord, change: i32) {
        let bytes = tombstone_bytes(tombstone);
        if change > 0 {
            self.tombstone_bytes += bytes;
            self.tombstones_total.fetch_add(bytes, Ordering::Relaxed);
        } else {
            self.tombstone_bytes -= bytes;
            self.tombstones_total.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.tombstones_total.fetch_sub(std::mem::take(&mut self.tombstone_bytes), Ordering::Relaxed);
        self.total.bytes.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
        self.total.movable_bytes.fetch_sub(std::mem::take(&mut self.movable_bytes), Ordering::Relaxed);
        self.total.cold_bytes.fetch_sub(std::mem::take(&mut self.cold_bytes), Ordering::Relaxed);
    }
}

fn tombstone_bytes(tombstone: &StoredRecord) -> usize {
    record_memory(tombstone.key().len(), ValueRef::String(b""), true)
}

/// A key that may be evicted.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The slot of its key.
    pub slot: Slot,
    /// The key's record when it was selected.
    pub record: StoredRecord,
    /// The version of `record`.
    pub version: Version,
    /// The size of `record`, with what it has on disk.
    pub bytes: usize,
    /// How much it is read here. For LFU that is its counter. Otherwise it is 1 if the key was read since it was
    /// written, or since that was last forgotten.
    pub reads: u8,
}

/// Which keys are candidates.
#[derive(Clone, Copy)]
pub enum Selection {
    /// All keys that have a value.
    All,
    /// All keys, and tombstones, too.
    WithTombstones,
    /// Those with an expiry.
    Volatile,
    /// Those whose values are not cold.
    InMemory {
        /// Only those with an expiry.
        is_volatile: bool,
    },
    /// Those up to a version whose [`Candidate::reads`] are above a number.
    ReadUpTo {
        /// The highest version that is selected.
        up_to: Version,
        /// Only keys with more reads than this are selected.
        reads: u8,
        /// Only those with an expiry.
        is_volatile: bool,
    },
}

/// Goes round and round through the pages of all slots.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EvictionCursor {
    /// The slot that has the next page.
    pub slot: Slot,
    position: u32,
}

impl EvictionCursor {
    /// A cursor at the first page of `slot`.
    #[must_use]
    pub fn at(slot: Slot) -> Self {
        Self { slot, position: 0 }
    }
}

impl LocalKvStore {
    /// Counts the memory of keys from now on. The first call looks at every record.
    pub fn count_memory(&self) {
        for slot in Slot::all() {
            let table = &mut *self.lock_to_change(slot);
            if table.extras.usage().is_none() {
                let (total, tombstones_total) =
                    (Arc::clone(&self.key_memory), Arc::clone(&self.commit_rules.tombstone_bytes));
                let mut usage = SlotUsage {
                    bytes: 0,
                    movable_bytes: 0,
                    cold_bytes: 0,
                    total,
                    tombstone_bytes: 0,
                    tombstones_total,
                };
                for record in table.records.iter() {
                    match record.is_tombstone() {
                        true => usage.count_tombstone(record, 1),
                        false => usage.add(record),
                    }
                }
                table.extras.set_usage(usage);
            }
        }
    }

    /// Begins or ends counting how often keys are read. A change looks at every record.
    pub fn count_reads(&self, counts: bool) {
        for (slot, seed) in Slot::all().zip(0..) {
            let mut table = self.lock_to_change(slot);
            if table.extras.frequencies().is_some() != counts {
                table.records.iter().for_each(StoredRecord::forget_read);
                table.extras.set_frequencies(counts.then(|| FrequencySketch::new(seed)));
            }
        }
    }

    /// The [`Candidate::reads`] of a key that is live here. They stay as they are, but the record is not reverted.
    pub fn frequency(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<u8> {
        let table = self.slots[slot.as_usize()].lock();
        let record = table.newest(self.hashed(key)).filter(|record| record.is_live(now))?;
        record.mark_observed();
        Some(Self::reads(&table, record, now))
    }

    /// Notes when each key is read, from `now` on. This has to come before the first read.
    pub fn track_idle_times(&self, now: UnixMs) {
        for slot in Slot::all() {
            self.lock_to_change(slot).extras.set_last_reads(LastReads::new(now));
        }
    }

    /// For how many seconds a key that is live here has certainly been neither written nor read here.
    pub fn idle_seconds(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<u64> {
        let table = self.slots[slot.as_usize()].lock();
        let record = table.newest(self.hashed(key)).filter(|record| record.is_live(now))?;
        record.mark_observed();
        let read_at = table.extras.last_reads().map_or(now, |reads| reads.borrow().read_at(key));
        Some(now.0.saturating_sub(read_at.max(record.version().hlc().wall()).0) / 1000)
    }

    fn reads(table: &SlotTable, record: &StoredRecord, now: UnixMs) -> u8 {
        match table.extras.frequencies() {
            Some(sketch) => sketch.borrow().estimate(record.key(), record.version().hlc().wall(), now),
            None => record.was_read().into(),
        }
    }

    /// The memory of all keys that have values; 0 if the node has never had a limit.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.key_memory.bytes.load(Ordering::Relaxed)
    }

    /// The part of that which values could free by moving to the disk.
    pub fn movable_bytes(&self) -> usize {
        self.key_memory.movable_bytes.load(Ordering::Relaxed)
    }

    /// The memory of all tombstones; 0 if the node has never had a limit.
    #[must_use]
    pub fn tombstone_bytes(&self) -> usize {
        self.commit_rules.tombstone_bytes.load(Ordering::Relaxed)
    }

    /// What all keys take; nothing if the node has never had a limit. The documents of search indexes cannot move.
    #[inline]
    pub fn footprint(&self) -> Footprint {
        let movable = self.movable_bytes().saturating_sub(self.cold().indexed_bytes());
        Footprint { memory: self.used_bytes(), movable, cold: self.cold().bytes() }
    }

    /// Whether eviction has to pass over the cold keys, because their deletion would free almost no room.
    ///
    /// Deleting a cold key frees its stub, and room on the disk for a value from the memory. While the disk fails, no value can take
    /// that room. Cold keys then go only once their stubs fill nearly all of the memory.
    pub fn spares_cold_keys(&self) -> bool {
        let used = self.used_bytes();
        let beside_stubs = used.saturating_sub(self.cold().keys() * STUB_BYTES_MIN);
        self.cold().has_failed()
            && self.cold().has_any()
            && beside_stubs > used / UNSPARED_DIVISOR
            && !is_on(Mutation::FullDiskEvictsColdKeys)
    }

    /// What the keys of a slot take, as if no index held any. A node that has never had a limit estimates it from a few of them.
    pub fn slot_footprint(&self, slot: Slot) -> Footprint {
        const SAMPLES: usize = 8;
        let table = &mut *self.lock_to_change(slot);
        if let Some(usage) = table.extras.usage() {
            return Footprint { memory: usage.bytes, movable: usage.movable_bytes, cold: usage.cold_bytes };
        }
        let sample: Footprint = table.records.iter().take(SAMPLES).map(Footprint::of).sum();
        let scale = |bytes: usize| bytes * table.records.len() / table.records.len().clamp(1, SAMPLES);
        Footprint { memory: scale(sample.memory), movable: scale(sample.movable), cold: scale(sample.cold) }
    }

    /// The number of keys in a slot, and a digest that changes with each of them.
    pub fn keys_and_digest(&self, slot: Slot) -> (usize, u64) {
        let stats = self.slots[slot.as_usize()].lock().stats;
        (stats.live as usize, stats.digest)
    }

    /// Calls `visit` with the memory of each record in a page of a slot; 0 for a tombstone. Returns where the next page begins.
    pub fn measure_page(&self, slot: Slot, from: u32, visit: impl FnMut(usize)) -> Option<u32> {
        let table = self.slots[slot.as_usize()].lock();
        let Page { records, next, .. } = table.records.page(from);
        records.into_iter().map(used_bytes).for_each(visit);
        next
    }

    /// Adds the candidates of the next page to `found`. Returns how many records it has looked at.
    pub fn find_candidates(
        &self,
        cursor: &mut EvictionCursor,
        (selection, forgets_reads): (Selection, bool),
        now: UnixMs,
        found: &mut Vec<Candidate>,
    ) -> usize {
        let EvictionCursor { slot, position } = *cursor;
        *cursor = EvictionCursor::at(Slot::new(slot.number() + 1).unwrap_or(Slot::FIRST));
        let table = self.slots[slot.as_usize()].lock();
        let takes_tombstones = matches!(selection, Selection::WithTombstones);
        let has_candidates = table.stats.live > 0 || takes_tombstones && table.records.len() > 0;
        if !has_candidates || matches!(selection, Selection::Volatile) && !table.stats.has_expiries() {
            return 0;
        }
        let visit = |record: &StoredRecord| {
            let is_selected = match selection {
                Selection::All | Selection::WithTombstones => true,
                Selection::Volatile => record.expires_at().is_some(),
                Selection::InMemory { .. } if record.stub().is_some() => return,
                Selection::InMemory { is_volatile } => !is_volatile || record.expires_at().is_some(),
                Selection::ReadUpTo { up_to, reads, is_volatile } => {
                    record.version() <= up_to
                        && (!is_volatile || record.expires_at().is_some())
                        && Self::reads(&table, record, now) > reads
                }
            };
            if is_selected
                && (takes_tombstones || !record.is_tombstone())
                && Database::of(record.key()) != Database::INTERNAL
            {
                let bytes = if record.is_tombstone() { tombstone_bytes(record) } else { Footprint::of(record).total() };
                let (version, reads) = (record.version(), Self::reads(&table, record, now));
                found.push(Candidate { slot, record: record.clone(), version, bytes, reads });
            }
            if forgets_reads {
                record.forget_read();
            }
        };
        let Page { records, next, .. } = table.records.page(position);
        *cursor = next.map_or(*cursor, |position| EvictionCursor { slot, position });
        records.iter().copied().for_each(visit);
        records.len()
    }
}
