//! Counts the hash fields that have expired, at the moment when this node's copy loses them.

use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::time::UnixMs;
use ringkv_base::value::Hash;

use crate::records::record::StoredRecord;

#[derive(Default)]
pub struct ExpiredFields(AtomicU64);

impl ExpiredFields {
    /// The count since the start or the last reset.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Counts the fields that are gone from a key which had `before` expired ones, and now has the record `after`.
    #[inline]
    pub(crate) fn note(&self, before: usize, after: Option<&StoredRecord>, now: UnixMs) {
        if before > 0 {
            let left = after.map_or(0, |record| expired_fields_in(record, now));
            self.0.fetch_add(before.saturating_sub(left) as u64, Ordering::Relaxed);
        }
    }
}

/// How many stored fields have expired before their key.
#[inline]
pub(crate) fn expired_fields_in(record: &StoredRecord, now: UnixMs) -> usize {
    if record.due_at().is_some_and(|at| at <= now) { count_in_due(record, now) } else { 0 }
}

#[cold]
fn count_in_due(record: &StoredRecord, now: UnixMs) -> usize {
    let until = record.expires_at().map_or(now, |at| at.min(now));
    Hash::open(record.value()).map_or(0, |hash| hash.at(until).expired_len())
}
