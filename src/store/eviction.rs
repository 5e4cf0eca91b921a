//! What eviction needs of the store: how much memory the keys take, and candidates.
//!
//! Memory is counted only once there is a limit. The count follows the newest records that have values, so buffers,
//! hints, tombstones and what may still be reverted never push keys out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::LocalKvStore;
use super::digest::select_page;
use super::record::Record;
use super::table::ITEM_BYTES;
use crate::database::Database;
use crate::ring::Slot;
use crate::time::UnixMs;
use crate::value::ValueRef;
use crate::version::Version;

/// A slot's share of the memory of all keys.
pub(super) struct SlotUsage {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl SlotUsage {
    #[inline(never)]
    pub(super) fn add(&mut self, record: &Record) {
        let bytes = used_bytes(record);
        self.bytes += bytes;
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }

    #[inline(never)]
    pub(super) fn remove(&mut self, record: &Record) {
        let bytes = used_bytes(record);
        self.bytes -= bytes;
        self.total.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn clear(&mut self) {
        self.total.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
    }
}

/// The memory of a record with a value, rounded as the allocator does: to one of four sizes between two powers of two.
fn used_bytes(record: &Record) -> usize {
    let Some(value) = record.value() else { return 0 };
    let bytes = Record::footprint(record.key().len(), value.memory_len(), record.expires_at().is_some());
    if matches!(value, ValueRef::Tree(_)) {
        return bytes;
    }
    let block = bytes - ITEM_BYTES;
    block.next_multiple_of((block.next_power_of_two() / 8).max(16)) + ITEM_BYTES
}

/// A key that may be evicted.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) key: Bytes,
    pub(crate) version: Version,
    pub(crate) expires_at: Option<UnixMs>,
    pub(crate) bytes: usize,
    /// Whether it was read here since it was written, or since that was last forgotten.
    pub(crate) was_read: bool,
}

/// Which keys are candidates.
#[derive(Clone, Copy)]
pub(crate) enum Selection {
    All,
    /// Those with an expiry.
    Volatile,
    /// Those up to a version that were read.
    ReadUpTo(Version),
}

/// Goes round and round through the pages of all slots.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct EvictionCursor {
    pub(crate) slot: Slot,
    position: u32,
}

impl EvictionCursor {
    pub(crate) fn at(slot: Slot) -> Self {
        Self { slot, position: 0 }
    }
}

impl LocalKvStore {
    /// Counts the memory of keys from now on. The first call looks at every record.
    pub(crate) fn count_memory(&self) {
        for cell in self.slots.iter() {
            let table = &mut *cell.lock();
            if table.extras.usage().is_none() {
                let mut usage = SlotUsage { bytes: 0, total: Arc::clone(&self.used_bytes) };
                table.records.iter().for_each(|record| usage.add(record));
                table.extras.set_usage(usage);
            }
        }
    }

    /// The memory of all keys that have values; 0 if the node has never had a limit.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// The memory of the keys of a slot. A node that has never had a limit estimates it from a few of them.
    pub fn slot_bytes(&self, slot: Slot) -> usize {
        const SAMPLES: usize = 8;
        let table = &mut *self.slots[slot.as_usize()].lock();
        let (counted, records) = (table.extras.usage().map(|usage| usage.bytes), &table.records);
        let sampled = || records.iter().take(SAMPLES).map(used_bytes).sum::<usize>();
        counted.unwrap_or_else(|| sampled() * records.len() / records.len().clamp(1, SAMPLES))
    }

    /// Adds the candidates of the next page to `found`. Returns how many records it has looked at.
    pub(crate) fn find_candidates(
        &self,
        cursor: &mut EvictionCursor,
        (selection, forgets_reads): (Selection, bool),
        found: &mut Vec<Candidate>,
    ) -> usize {
        let EvictionCursor { slot, position } = *cursor;
        *cursor = EvictionCursor::at(Slot::new(slot.number() + 1).unwrap_or(Slot::FIRST));
        let table = self.slots[slot.as_usize()].lock();
        if table.stats.live == 0 || matches!(selection, Selection::Volatile) && !table.stats.has_expiries() {
            return 0;
        }
        let (records, next) = select_page(&table, position, &self.context(slot, UnixMs::default()));
        *cursor = next.map_or(*cursor, |position| EvictionCursor { slot, position });
        for record in records.iter().filter(|record| !record.is_tombstone()) {
            let (version, expires_at, was_read) = (record.version(), record.expires_at(), record.was_read());
            let is_selected = match selection {
                Selection::All => true,
                Selection::Volatile => expires_at.is_some(),
                Selection::ReadUpTo(limit) => was_read && version <= limit,
            };
            if is_selected && Database::of(record.key()) != Database::INTERNAL {
                let key = Bytes::copy_from_slice(record.key());
                found.push(Candidate { key, version, expires_at, bytes: used_bytes(record), was_read });
            }
            if forgets_reads {
                record.forget_read();
            }
        }
        records.len()
    }
}
