//! How far the repairs have come: the progress of the catch-up, the last comparisons, and the fetches in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, NodeTable};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::compare::PeerAgreement;
use super::lag::Lag;
use crate::replica::Replica;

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
    /// For each request for records whose reply is not stored yet, the generation of the first drain that waits for it.
    fetches: Mutex<Vec<u64>>,
    lag: Mutex<Lag>,
}

/// Keeps later drains from ending while it exists.
pub(super) struct FetchGuard<'a> {
    fetches: &'a Mutex<Vec<u64>>,
    generation: u64,
}

impl Repairs {
    pub(in crate::node) fn new(replica: Arc<Replica>) -> Self {
        Self {
            sync_ended: AtomicU64::new(0),
            records_fetched: AtomicU64::new(0),
            bytes_fetched: AtomicU64::new(0),
            agreements: NodeTable::new(replica.config.nodes.len()),
            fetches: Mutex::default(),
            lag: Mutex::default(),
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

    /// Counts a record that anti-entropy has fetched. One that may still have been on its way here was not missed.
    pub(super) fn count_repaired(&self, version: Version, value_bytes: usize, now: UnixMs) {
        let replica = &self.replica;
        replica.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed);
        if version.hlc().wall().after(replica.config.request_timeout()) < now.max(replica.clock.last().wall()) {
            self.lag.lock().add(value_bytes);
        }
    }

    /// Ends a round of anti-entropy that has left so many slots to the next one.
    pub(super) fn end_round(&self, slots_left: usize) {
        self.lag.lock().end_round(slots_left);
    }

    /// Whether anti-entropy is bringing many writes that this node has missed.
    pub fn is_far_behind(&self) -> bool {
        self.lag.lock().is_far_behind()
    }

    pub(super) fn end_sync(&self, now: UnixMs) {
        self.sync_ended.store(now.0.max(1), Ordering::Release);
    }

    /// To be held from before records are requested until they are stored.
    pub(super) fn begin_fetch(&self) -> FetchGuard<'_> {
        let mut fetches = self.fetches.lock();
        let generation = self.replica.topology.generation_after_present_permits();
        fetches.push(generation);
        FetchGuard { fetches: &self.fetches, generation }
    }

    /// Whether a fetch is in flight that may have begun before a drain named `generation`.
    pub(in crate::node) fn has_fetch_before(&self, generation: u64) -> bool {
        self.fetches.lock().iter().any(|&of_fetch| of_fetch <= generation)
    }
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        let mut fetches = self.fetches.lock();
        if let Some(place) = fetches.iter().position(|&generation| generation == self.generation) {
            fetches.swap_remove(place);
        }
    }
}
