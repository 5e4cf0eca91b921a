//! How far the repairs have come: the progress of the catch-up, the last comparisons, and the fetches in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::compare::PeerAgreement;
use crate::replica::Replica;
use crate::ring::{NodeNumber, NodeTable};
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

/// What the tasks that repair a replica have to tell the rest of its node.
pub struct Repairs {
    replica: Arc<Replica>,
    /// When the catch-up ended; 0 while it runs.
    sync_ended: AtomicU64,
    records_fetched: AtomicU64,
    bytes_fetched: AtomicU64,
    /// The result of the last comparison with each peer. Locked only for an assignment.
    agreements: NodeTable<Mutex<PeerAgreement>>,
    /// The requests for records of other replicas whose replies are not stored yet.
    fetches: AtomicUsize,
}

/// Keeps drains from ending while it exists.
pub(super) struct FetchGuard<'a>(&'a AtomicUsize);

impl Repairs {
    pub(in crate::node) fn new(replica: Arc<Replica>) -> Self {
        Self {
            sync_ended: AtomicU64::new(0),
            records_fetched: AtomicU64::new(0),
            bytes_fetched: AtomicU64::new(0),
            agreements: NodeTable::new(replica.config.nodes.len()),
            fetches: AtomicUsize::new(0),
            replica,
        }
    }

    /// The progress of this node's catch-up.
    #[must_use]
    pub fn sync_progress(&self) -> SyncProgress {
        let ended = self.sync_ended.load(Ordering::Acquire);
        SyncProgress {
            slots_total: self.replica.syncing.count_at_start(),
            slots_left: self.replica.syncing.count(),
            records_fetched: self.records_fetched.load(Ordering::Relaxed),
            bytes_fetched: self.bytes_fetched.load(Ordering::Relaxed),
            began: self.replica.started_at,
            ended: (ended > 0).then_some(UnixMs(ended)),
        }
    }

    /// The result of the last comparison with `peer`, over the slots that both nodes keep.
    #[must_use]
    pub fn agreement(&self, peer: NodeNumber) -> PeerAgreement {
        *self.agreements[peer.as_usize()].lock()
    }

    pub(super) fn update_agreement(&self, peer: NodeNumber, change: impl FnOnce(PeerAgreement) -> PeerAgreement) {
        let agreement = &mut *self.agreements[peer.as_usize()].lock();
        *agreement = change(*agreement);
    }

    /// Counts a record of so many bytes that the catch-up has fetched.
    pub(super) fn count_fetched(&self, bytes: usize) {
        self.records_fetched.fetch_add(1, Ordering::Relaxed);
        self.bytes_fetched.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn end_sync(&self, now: UnixMs) {
        self.sync_ended.store(now.0.max(1), Ordering::Release);
    }

    /// To be held from before records are requested until they are stored.
    pub(super) fn begin_fetch(&self) -> FetchGuard<'_> {
        self.fetches.fetch_add(1, Ordering::SeqCst);
        FetchGuard(&self.fetches)
    }

    pub(in crate::node) fn is_fetching(&self) -> bool {
        self.fetches.load(Ordering::SeqCst) > 0
    }
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
