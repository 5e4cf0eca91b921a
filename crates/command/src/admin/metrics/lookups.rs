//! `keyspace_hits` and `keyspace_misses`, from which tools compute the hit rate of a cache.
//!
//! As in Redis, each key that a command reads counts, even if only its length was asked for, and pure writes do not
//! count. The coordinator counts, so the sum over all nodes is that of all clients.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters to which sessions add once per batch.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    misses: AtomicU64,
    hits: AtomicU64,
    /// Number of expired keys at the last reset of the counters.
    expired_at_reset: AtomicU64,
}

impl Lookups {
    /// Adds the misses and hits of a batch.
    pub(super) fn add(&self, [misses, hits]: [u64; 2]) {
        for (counter, count) in [(&self.misses, misses), (&self.hits, hits)] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    /// Keys that had a value.
    pub(crate) fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }

    /// Keys that had no value.
    pub(crate) fn misses(&self) -> u64 {
        self.misses.load(Ordering::Relaxed)
    }

    /// How many of the `expired` keys expired after the last reset.
    pub(crate) fn expired_since_reset(&self, expired: u64) -> u64 {
        expired.saturating_sub(self.expired_at_reset.load(Ordering::Relaxed))
    }

    /// Resets the count when `expired` keys have expired.
    pub(crate) fn reset_expired(&self, expired: u64) {
        self.expired_at_reset.store(expired, Ordering::Relaxed);
    }

    pub(super) fn reset(&self) {
        self.hits.store(0, Ordering::Relaxed);
        self.misses.store(0, Ordering::Relaxed);
    }
}
