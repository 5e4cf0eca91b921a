//! Drops tombstones within a second or so: finds them, batch by batch, and has them proven useless (`drop_proof.rs`).
//!
//! While a member is absent they wait for it, up to a limit. Then they are dropped without it (`exclusion/mod.rs`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::version::Version;
use ringkv_peer::{NodeCommunicator, RemovedKey};
use ringkv_store::StoredRecord;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::drop_proof::{DropProof, drain_time};
use super::exclusion::absence::may_exclude;
use crate::node::removals::REQUEST_BYTES_MAX;
use crate::node::{Node, Removals};
use crate::replica::Replica;

/// A batch takes no further page of a slot once its tombstones have so many bytes.
const BATCH_BYTES: usize = 8 << 20;
/// After a batch of so many bytes, or when tombstones have grown by as many, the next batch does not wait for the interval.
const BUSY_BYTES: usize = 1 << 20;
/// Slots in which fewer than one of so many records is a tombstone take turns, with so many records per batch.
const SPARSE_DIVISOR: usize = 16;
const SPARSE_RECORDS: usize = 20_000;
/// Records and slots that are looked at before other tasks run.
const STEP_RECORDS: usize = 4096;
/// A tombstone is left alone for this fraction of `request_timeout`, in which its write reaches all replicas.
const AGE_DIVISOR: u32 = 10;

/// Finds tombstones and proves them useless.
pub(super) struct EarlyDrop {
    local: Arc<Node>,
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    interval: Duration,
    /// The slot and the position in it where the next search begins.
    resume: (Slot, u32),
    /// When this node next looks for tombstones that the first replicas of their slots have left.
    leftovers_at: Instant,
    /// Since when no batch has succeeded.
    failing_since: Option<Instant>,
}

/// The tombstones of one proof. It has copies of their keys: records that it shared with the store would all be freed in one step.
#[derive(Default)]
struct Batch {
    names: Vec<u8>,
    /// Where each key is in `names`, and its version.
    tombstones: Vec<(Range<usize>, Version)>,
}

impl Batch {
    fn push(&mut self, tombstone: &StoredRecord) {
        let start = self.names.len();
        self.names.extend_from_slice(tombstone.key());
        self.tombstones.push((start..self.names.len(), tombstone.version()));
    }

    fn keys(&self) -> Vec<RemovedKey<'_>> {
        self.tombstones
            .iter()
            .map(|(name, version)| RemovedKey { key: &self.names[name.clone()], version: *version })
            .collect()
    }
}

impl EarlyDrop {
    /// It looks for tombstones once per `interval`, and more often while there are many.
    pub(super) fn new(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>, interval: Duration) -> Self {
        let replica = Arc::clone(&local.replica);
        let leftovers_at = Instant::now();
        Self { local, replica, peers, interval, resume: (Slot::FIRST, 0), leftovers_at, failing_since: None }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        if !self.replica.drops_tombstones_early() {
            return;
        }
        let mut bytes = 0;
        loop {
            self.pause(bytes).await;
            let dropped = self.drop_batch().await;
            self.report(dropped.is_some());
            bytes = dropped.unwrap_or_default();
        }
    }

    /// Waits for the next batch, after one of so many bytes.
    async fn pause(&self, bytes: usize) {
        let (store, until) = (&self.replica.store, Instant::now() + self.interval);
        let (before, short) = (store.tombstone_bytes(), self.min_age().min(self.interval));
        match bytes {
            _ if bytes >= BATCH_BYTES / 2 => yield_now().await,
            BUSY_BYTES.. => sleep(short).await,
            _ if self.local.memory.limit() == 0 => sleep(self.interval).await,
            _ => {
                while Instant::now() < until && store.tombstone_bytes() < before + BUSY_BYTES {
                    sleep(short).await;
                }
            }
        }
    }

    fn removals(&self) -> Removals<'_> {
        Removals { node: &self.local, peers: &*self.peers }
    }

    fn min_age(&self) -> Duration {
        self.replica.config.request_timeout() / AGE_DIVISOR
    }

    /// Tells the node whether its tombstones count toward `maxmemory`: they do once batches have failed for as long as a drain may take.
    fn report(&mut self, has_succeeded: bool) {
        self.failing_since = (!has_succeeded).then(|| self.failing_since.unwrap_or_else(Instant::now));
        let is_stalled = self.failing_since.is_some_and(|since| since.elapsed() >= drain_time(&self.replica));
        self.local.memory.set_counts_tombstones(is_stalled);
    }

    /// Takes all steps for one batch. Returns the bytes of what was dropped; `None` if a member has not done its part.
    async fn drop_batch(&mut self) -> Option<usize> {
        let replica = &self.replica;
        let epoch = self.local.membership.stable_epoch()?;
        let (present, absent): (Vec<_>, Vec<_>) =
            replica.topology.numbers().partition(|&node| self.removals().can_ask(node));
        if present.iter().any(|&node| node != replica.number && replica.is_peer_syncing(node))
            || !absent.is_empty() && !may_exclude(replica, &absent)
        {
            return None;
        }
        if self.waits_for(&absent) {
            return Some(0);
        }
        let found = self.find_tombstones(&absent).await;
        if found.tombstones.is_empty() {
            return Some(0);
        }
        let dropped = DropProof::new(self.removals(), epoch, absent).run(found.keys()).await?;
        Some(dropped.iter().map(|key| tombstone_bytes(key.key)).sum())
    }

    /// Whether tombstones stay for one of the `absent` nodes. Once any member has had too many, none stay any more.
    fn waits_for(&self, absent: &[NodeNumber]) -> bool {
        let store = &self.replica.store;
        let bytes = || match self.local.memory.limit() {
            0 => Slot::all().map(|slot| store.estimate_tombstone_bytes(slot)).sum::<usize>(),
            _ => store.tombstone_bytes(),
        };
        absent.iter().any(|&node| !self.local.membership.is_excluded(node))
            && bytes() <= self.local.memory.tombstone_limit()
    }

    /// The next batch: tombstones of the slots whose first present replica this node is, and older ones of its other slots.
    async fn find_tombstones(&mut self, absent: &[NodeNumber]) -> Batch {
        let (replica, now) = (Arc::clone(&self.replica), Instant::now());
        let leftover_age = (now >= self.leftovers_at).then(|| drain_time(&replica) + 2 * self.interval);
        if leftover_age.is_some() {
            self.leftovers_at = now + self.interval;
        }
        let (mut found, mut bytes, mut sparse_records, mut work) = (Batch::default(), 0, 0, 0);
        let mut first_skipped = None;
        let numbers = (0..SLOT_COUNT).map(|offset| (self.resume.0.number() + offset) % SLOT_COUNT);
        for slot in numbers.filter_map(Slot::new) {
            let (tombstones, records) = replica.store.tombstones_and_records(slot);
            if tombstones == 0 {
                continue;
            }
            let is_first =
                replica.topology.replicas(slot).iter().find(|node| !absent.contains(node)) == Some(&replica.number);
            let Some(age) = is_first.then(|| self.min_age()).or(leftover_age) else { continue };
            let is_sparse = tombstones * SPARSE_DIVISOR < records;
            if bytes >= BATCH_BYTES || is_sparse && sparse_records >= SPARSE_RECORDS {
                first_skipped.get_or_insert((slot, 0));
                continue;
            }
            sparse_records += if is_sparse { records } else { 0 };
            let mut next = Some(if slot == self.resume.0 { self.resume.1 } else { 0 });
            while let Some(from) = next {
                if bytes >= BATCH_BYTES {
                    first_skipped.get_or_insert((slot, from));
                    break;
                }
                let (page, scanned);
                (page, scanned, next) = replica.store.committed_tombstones((slot, from), age, replica.wall.now());
                // A key that is too long for a request is left to the proof by digests.
                for record in page.into_iter().filter(|record| record.key().len() <= REQUEST_BYTES_MAX) {
                    bytes += tombstone_bytes(record.key());
                    found.push(&record);
                }
                work += 1 + scanned;
                if work >= STEP_RECORDS {
                    work = 0;
                    yield_now().await;
                }
            }
        }
        self.resume = first_skipped.unwrap_or((self.resume.0, 0));
        found
    }
}

impl Drop for EarlyDrop {
    fn drop(&mut self) {
        self.local.memory.set_counts_tombstones(false);
    }
}

fn tombstone_bytes(key: &[u8]) -> usize {
    StoredRecord::footprint(key.len(), 0, true)
}
