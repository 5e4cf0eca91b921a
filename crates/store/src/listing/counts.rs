//! How much a store holds.

use std::sync::atomic::Ordering;

use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_base::util::vec_map::VecMap;

use crate::LocalKvStore;

/// What a store holds, summed over its slots; slots change while others are counted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreCounts {
    /// Keys that have a record, a value or a tombstone.
    pub keys: usize,
    /// Keys with a value; an expired one counts until the sweep finds it.
    pub live_keys: usize,
    /// The same for each database that has any.
    pub live_keys_by_database: VecMap<Database, usize>,
    /// The live keys that hold hashes with expiries of fields.
    pub expiring_hashes: usize,
    /// Keys whose newest record is a tombstone.
    pub tombstones: usize,
    /// Records, including those below uncommitted newer ones.
    pub records: usize,
    /// Versions that may still be reverted, or that were copied before their coordinator's watermark committed them;
    /// and some that were committed less than a second ago.
    pub uncommitted_records: usize,
    /// Reverted versions that are refused.
    pub abort_markers: usize,
    /// Memory of all undo logs and abort markers, in bytes.
    pub uncommitted_bytes: usize,
    /// Uncommitted records committed since the start because `uncommitted_bytes_max` was reached.
    pub committed_early: u64,
}

impl LocalKvStore {
    /// How many keys of a slot have a value; an expired one counts until the sweep finds it.
    #[must_use]
    pub fn live_keys(&self, slot: Slot) -> usize {
        self.slots[slot.as_usize()].lock().stats.live as usize
    }

    /// As [`Self::live_keys`], for one database.
    #[must_use]
    pub fn live_keys_in(&self, slot: Slot, database: Database) -> usize {
        self.slots[slot.as_usize()].lock().live_keys_in(database) as usize
    }

    /// Memory of all undo logs and abort markers, in bytes.
    #[must_use]
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes.load(Ordering::Relaxed)
    }

    /// Counts everything. Locks each slot for a moment: for INFO and tests, not for each request.
    #[must_use]
    pub fn counts(&self) -> StoreCounts {
        let mut counts = StoreCounts {
            uncommitted_bytes: self.uncommitted_bytes(),
            committed_early: self.committed_early.load(Ordering::Relaxed),
            ..StoreCounts::default()
        };
        for slot in self.slots.iter() {
            let table = slot.lock();
            if table.records.len() == 0 && table.pending.is_empty() {
                continue;
            }
            counts.keys += table.records.len();
            counts.tombstones += table.records.len() - table.stats.live as usize;
            counts.live_keys += table.stats.live as usize;
            counts.expiring_hashes += table.extras.expiring_hashes() as usize;
            for (&database, &keys) in table.extras.databases() {
                *counts.live_keys_by_database.get_or_insert_default(database) += keys as usize;
            }
            counts.records += table.records.len() + table.pending.undo_records();
            counts.uncommitted_records += table.pending.uncommitted_records();
            counts.abort_markers += table.pending.abort_markers();
        }
        let in_others: usize = counts.live_keys_by_database.values().sum();
        counts.live_keys_by_database.insert(Database::DEFAULT, counts.live_keys - in_others);
        counts.live_keys_by_database.retain(|_, keys| *keys > 0);
        counts
    }
}
