//! Tells when a key has last changed: how far the log has to be synced before a reply may show it, or whether it is
//! young.
//!
//! A table with a row for each key would grow with the store. So names share a fixed number of rows, and a read now and
//! then waits for the change of another name. The rows go by name and not by slot, or else a busy queue would hold up
//! the reads of all keys with its hash tag.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::FixedState;
use ringkv_base::database::name_of;

/// With a hundred keys written in each sync, one read in 160 shares its row with one of them.
const ROWS: usize = 1 << 14;

/// The numbers of the latest changes. None goes back.
pub(super) struct LastChanges {
    /// For each row, the number of the latest change of a key with one of its names.
    of_names: Box<[AtomicU64]>,
    /// The number of the latest change that may concern any key, such as a flush.
    of_all_keys: AtomicU64,
}

impl Default for LastChanges {
    fn default() -> Self {
        let of_names = std::iter::repeat_with(AtomicU64::default).take(ROWS).collect();
        Self { of_names, of_all_keys: AtomicU64::default() }
    }
}

impl LastChanges {
    #[inline]
    pub(super) fn note_key(&self, key: &[u8], number: u64) {
        self.row_of(name_of(key)).fetch_max(number, Ordering::Release);
    }

    pub(super) fn note_all_keys(&self, number: u64) {
        self.of_all_keys.fetch_max(number, Ordering::Release);
    }

    /// A number that is not below that of the latest change of this name, in any database.
    pub(super) fn of_name(&self, name: &[u8]) -> u64 {
        self.row_of(name).load(Ordering::Acquire).max(self.of_all_keys.load(Ordering::Acquire))
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the low bits choose the row")]
    fn row_of(&self, name: &[u8]) -> &AtomicU64 {
        &self.of_names[FixedState::default().hash_one(name) as usize % ROWS]
    }
}
