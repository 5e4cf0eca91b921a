//! The progress of the catch-up, for INFO.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::time::UnixMs;

/// The progress of the catch-up after a start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncProgress {
    /// Slots that this node keeps.
    pub slots_total: usize,
    /// Slots that are still syncing.
    pub slots_left: usize,
    /// Records that were fetched from other replicas.
    pub records_fetched: u64,
    /// Bytes of the keys, versions and values of these records.
    pub bytes_fetched: u64,
    /// When the catch-up began.
    pub began: UnixMs,
    /// When it ended; `None` while it runs.
    pub ended: Option<UnixMs>,
}

/// The counters behind [`SyncProgress`].
#[derive(Debug)]
pub(in crate::replica) struct SyncMetrics {
    pub(in crate::replica) began: UnixMs,
    /// 0 while the catch-up runs.
    pub(in crate::replica) ended: AtomicU64,
    pub(in crate::replica) records: AtomicU64,
    pub(in crate::replica) bytes: AtomicU64,
}

impl SyncMetrics {
    pub(in crate::replica) fn new(began: UnixMs) -> Self {
        Self { began, ended: AtomicU64::new(0), records: AtomicU64::new(0), bytes: AtomicU64::new(0) }
    }

    pub(in crate::replica) fn add(&self, records: usize, bytes: usize) {
        self.records.fetch_add(records as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(in crate::replica) fn end(&self, now: UnixMs) {
        self.ended.store(now.0.max(1), Ordering::Release);
    }
}
