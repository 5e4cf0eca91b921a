//! How much a store holds.

use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_base::util::vec_map::VecMap;

use super::totals::Sums;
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

impl StoreCounts {
    /// The keys of a database that have a value.
    #[must_use]
    pub fn live_keys_in(&self, database: Database) -> usize {
        self.live_keys_by_database.get(&database).copied().unwrap_or(0)
    }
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

    /// Counts everything. It briefly locks the slots that have changed since the last count.
    #[must_use]
    pub fn counts(&self) -> StoreCounts {
        StoreCounts {
            uncommitted_bytes: self.uncommitted_bytes(),
            committed_early: self.committed_early.load(Ordering::Relaxed),
            ..self.sums().counts()
        }
    }

    /// A slot that is chosen by a random number, in proportion to its live keys. `None` if there are none.
    #[must_use]
    pub fn draw_slot(&self, draw: u64) -> Option<Slot> {
        self.sums().draw_slot(draw)
    }

    /// A digest that changes with each value of the store.
    #[must_use]
    pub fn content_digest(&self) -> u64 {
        self.sums().digest()
    }

    /// False if no record has an expiry.
    pub(crate) fn may_have_expiries(&self) -> bool {
        self.sums().may_have_expiries()
    }

    pub(super) fn sums(&self) -> MutexGuard<'_, Sums> {
        self.totals.sums(&self.slots[..])
    }
}
