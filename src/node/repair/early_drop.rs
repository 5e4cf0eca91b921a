//! Drops tombstones within a second or so, while all members are well.
//!
//! The proof by digests waits until no hint or message can be left, which takes minutes, and needs slots that nobody
//! writes. This one asks instead of waiting, and goes key by key. One replica takes these steps for a batch of tombstones:
//!
//! 1. *Every replica holds each tombstone* as the committed, newest record of its key. So none has an older value.
//! 2. *Every member drains:* it moves its clock past the tombstones, sends no older hint any more, and finishes the
//!    operations and fetches that it has begun. So nobody carries an older value, and nobody can read one any more.
//! 3. *Every replica syncs its log.* So no disk has an older value, except in a directory that is known to be outdated.
//! 4. Every replica drops the tombstones. Its slots refuse what still arrives of the operations that have ended.
//!
//! A replica that restarts before step 3 has ended may have fetched an older value, so then nothing is dropped.
//! `docs/internals/repair.md` goes through all ways by which a value could return.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::mutation::{Mutation, is_on};
use crate::node::removals::REQUEST_BYTES_MAX;
use crate::node::{LogReports, Node, Removals};
use crate::peer::{DiskRequest, Holding, LogState, NodeCommunicator, PeerReply, RemovalRequest, RemovedKey};
use crate::replica::Replica;
use crate::ring::{NodeNumber, SLOT_COUNT, Slot};
use crate::store::StoredRecord;
use crate::vec_map::VecMap;
use crate::version::{Incarnation, LogPosition};

/// A batch takes no further slot once its tombstones have so many bytes, and about as many of one slot.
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
/// How long a drain may take, in `request_timeout`s. If batches fail for as long, the node reports that it is stalled.
const DRAIN_TIMEOUTS: u32 = 3;

/// The process of each replica that has confirmed tombstones.
type Holders = VecMap<NodeNumber, Incarnation>;

/// Finds tombstones and proves them useless.
pub(super) struct EarlyDrop {
    local: Arc<Node>,
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    interval: Duration,
    /// Where the next search begins.
    resume: Slot,
    /// When this node next looks for tombstones that the first replicas of their slots have left.
    leftovers_at: Instant,
    /// Since when no batch has succeeded.
    failing_since: Option<Instant>,
}

impl EarlyDrop {
    /// It looks for tombstones once per `interval`, and more often while there are many.
    pub(super) fn new(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>, interval: Duration) -> Self {
        let replica = Arc::clone(&local.replica);
        let leftovers_at = Instant::now();
        Self { local, replica, peers, interval, resume: Slot::FIRST, leftovers_at, failing_since: None }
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
            // A slot with more than a batch gives about half of one, or more.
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

    fn drain_time(&self) -> Duration {
        self.replica.config.request_timeout() * DRAIN_TIMEOUTS
    }

    /// Tells the node whether its tombstones count toward `maxmemory`.
    fn report(&mut self, has_succeeded: bool) {
        self.failing_since = (!has_succeeded).then(|| self.failing_since.unwrap_or_else(Instant::now));
        let is_stalled = self.failing_since.is_some_and(|since| since.elapsed() >= self.drain_time());
        self.local.memory.set_counts_tombstones(is_stalled);
    }

    /// Takes all steps for one batch. Returns the bytes of what was dropped; `None` if a member has not done its part.
    async fn drop_batch(&mut self) -> Option<usize> {
        let replica = &self.replica;
        let is_well =
            |node| self.removals().can_ask(node) && (node == replica.number || !replica.is_peer_syncing(node));
        let epoch = self.local.membership.stable_epoch().filter(|_| replica.topology.numbers().all(is_well))?;
        let found = self.find_tombstones().await;
        let keys = found.iter().map(|record| RemovedKey { key: record.key(), version: record.version() }).collect();
        let mut holders = Holders::new();
        let keys = self.held_everywhere(epoch, keys, &mut holders).await?;
        if keys.is_empty() {
            return Some(0);
        }
        self.drain_members(epoch, &keys, &holders).await?;
        let positions = self.durable_positions(&holders).await?;
        // A replica that misses this finds its tombstones as leftovers.
        let request = |keys| RemovalRequest::Drop { epoch, positions: positions.clone(), keys };
        self.removals().ask_replicas(&keys, request).await;
        Some(keys.iter().map(|key| tombstone_bytes(key.key)).sum())
    }

    /// The next batch: tombstones of the slots whose first replica this node is, and older ones of its other slots.
    async fn find_tombstones(&mut self) -> Vec<StoredRecord> {
        let (replica, now) = (Arc::clone(&self.replica), Instant::now());
        let leftover_age = (now >= self.leftovers_at).then(|| self.drain_time() + 2 * self.interval);
        if leftover_age.is_some() {
            self.leftovers_at = now + self.interval;
        }
        let (mut found, mut bytes, mut sparse_records, mut work) = (Vec::new(), 0, 0, 0);
        let mut first_skipped = None;
        let numbers = (0..SLOT_COUNT).map(|offset| (self.resume.number() + offset) % SLOT_COUNT);
        for slot in numbers.filter_map(Slot::new) {
            let (tombstones, records) = replica.store.tombstones_and_records(slot);
            if tombstones == 0 {
                continue;
            }
            let is_first = replica.topology.replicas(slot).as_slice().first() == Some(&replica.number);
            let Some(age) = is_first.then(|| self.min_age()).or(leftover_age) else { continue };
            let is_sparse = tombstones * SPARSE_DIVISOR < records;
            if bytes >= BATCH_BYTES || is_sparse && sparse_records >= SPARSE_RECORDS {
                first_skipped.get_or_insert(slot);
                continue;
            }
            sparse_records += if is_sparse { records } else { 0 };
            let mut next = Some(0);
            while let Some(from) = next {
                let (page, scanned);
                (page, scanned, next) = replica.store.committed_tombstones((slot, from), age, replica.wall.now());
                for record in share_of_page(page, tombstones) {
                    bytes += tombstone_bytes(record.key());
                    found.push(record);
                }
                work += 1 + scanned;
                if work >= STEP_RECORDS {
                    work = 0;
                    yield_now().await;
                }
            }
        }
        self.resume = first_skipped.unwrap_or(self.resume);
        found
    }

    /// Step 1. Returns the tombstones that all their replicas hold. One is passed to a replica that lacks it only if no
    /// other has something else: it may stand for a value that has expired by a wrong clock.
    async fn held_everywhere<'k>(
        &self,
        epoch: u64,
        keys: Vec<RemovedKey<'k>>,
        holders: &mut Holders,
    ) -> Option<Vec<RemovedKey<'k>>> {
        let (mut held, lacking) = self.ask_holders(keys, |keys| RemovalRequest::Check { epoch, keys }, holders).await?;
        held.extend(self.ask_holders(lacking, |keys| RemovalRequest::Hold { epoch, keys }, holders).await?.0);
        Some(held)
    }

    /// Returns the tombstones that all replicas hold, and those that some merely lack. `None` if a replica has not
    /// replied, or has restarted.
    async fn ask_holders<'k>(
        &self,
        keys: Vec<RemovedKey<'k>>,
        request: impl Fn(Vec<RemovedKey<'k>>) -> RemovalRequest<'k>,
        holders: &mut Holders,
    ) -> Option<(Vec<RemovedKey<'k>>, Vec<RemovedKey<'k>>)> {
        let replies = self.removals().ask_replicas(&keys, request).await;
        if replies.len() != keys.len() * usize::from(self.replica.topology.quorum.replicas) {
            return None;
        }
        let mut states = vec![Holding::Held; keys.len()];
        for reply in replies {
            if *holders.get_or_insert_with(reply.node, || reply.incarnation) != reply.incarnation {
                return None;
            }
            let state = &mut states[reply.position];
            if reply.letter != Holding::Held as u8 && *state != Holding::Other && !is_on(Mutation::EarlyDropUnconfirmed)
            {
                *state = if reply.letter == Holding::Lacking as u8 { Holding::Lacking } else { Holding::Other };
            }
        }
        let those =
            |wanted| keys.iter().zip(&states).filter(|(_, state)| **state == wanted).map(|(key, _)| *key).collect();
        Some((those(Holding::Held), those(Holding::Lacking)))
    }

    /// Step 2. `None` if a member has not drained in time, or has restarted.
    async fn drain_members(&self, epoch: u64, keys: &[RemovedKey<'_>], holders: &Holders) -> Option<()> {
        let (replica, deadline) = (&self.replica, Instant::now() + self.drain_time());
        let up_to = keys.iter().map(|key| key.version).max()?;
        let mut processes = holders.clone();
        let mut requests: Vec<_> =
            replica.topology.numbers().map(|node| (node, RemovalRequest::Drain { epoch, up_to })).collect();
        while !requests.is_empty() {
            let count = requests.len();
            let replies = self.removals().ask_until_ready(std::mem::take(&mut requests), deadline).await;
            if replies.len() != count || Instant::now() > deadline {
                return None;
            }
            for reply in replies {
                match reply.reply {
                    _ if *processes.get_or_insert_with(reply.node, || reply.incarnation) != reply.incarnation => {
                        return None;
                    }
                    PeerReply::Ok => {}
                    PeerReply::Integer(generation) => {
                        requests.push((reply.node, RemovalRequest::Drained { generation }));
                    }
                    _ => return None,
                }
            }
        }
        Some(())
    }

    /// Step 3. Returns how far each replica's log is durable; `None` if one has not synced, or has restarted.
    async fn durable_positions(&self, holders: &Holders) -> Option<Vec<(NodeNumber, LogPosition)>> {
        let (replica, logs) = (&self.replica, LogReports { node: &self.local, peers: &*self.peers });
        let nodes: Vec<NodeNumber> = holders.keys().copied().collect();
        let mut reports = logs.gather(&nodes, DiskRequest::Report).await;
        let with_log: Vec<_> =
            reports.iter().filter(|(_, it)| it.log != LogState::Off).map(|(node, _)| *node).collect();
        if reports.len() == nodes.len() && !with_log.is_empty() && !is_on(Mutation::ProofIgnoresDisk) {
            let deadline = Instant::now() + replica.config.request_timeout();
            if logs.sync(&with_log, deadline).await.len() != with_log.len() {
                return None;
            }
            reports = logs.gather(&nodes, DiskRequest::Report).await;
        }
        let is_same = |node, incarnation| holders.get(&node) == Some(&incarnation);
        reports.retain(|(node, report)| is_same(*node, report.current.incarnation));
        (reports.len() == nodes.len()).then(|| reports.iter().map(|(node, report)| (*node, report.durable)).collect())
    }
}

impl Drop for EarlyDrop {
    fn drop(&mut self) {
        self.local.memory.set_counts_tombstones(false);
    }
}

/// The tombstones of a page that go into a batch, if their slot has so many in all. They are spread evenly: a table that
/// lost a whole range of hashes would have long runs of collisions once it shrinks. A key that is too long for a request
/// is left to the proof by digests.
fn share_of_page(mut page: Vec<StoredRecord>, tombstones: usize) -> impl Iterator<Item = StoredRecord> {
    page.retain(|record| record.key().len() <= REQUEST_BYTES_MAX);
    let mean_bytes = page.iter().map(|record| tombstone_bytes(record.key())).sum::<usize>() / page.len().max(1);
    page.into_iter().step_by((mean_bytes * tombstones).div_ceil(BATCH_BYTES).max(1))
}

fn tombstone_bytes(key: &[u8]) -> usize {
    StoredRecord::footprint(key.len(), 0, true)
}
