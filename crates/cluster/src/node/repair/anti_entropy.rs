//! Anti-entropy: replicas compare what they hold, all the time, and copy what they lack.
//!
//! Hints and read repair fix differences that a node has noticed. Others (a dropped hint, a dead coordinator) would
//! stay until the key is read. Scanning all data, or building Merkle trees over it, costs so much that operators have
//! to schedule it. Here each slot keeps its digest up to date (`store/records/stats.rs`), so comparing 16384 slots is one small
//! exchange: one sum over all of them. If the sums differ, the nodes compare 128 groups, and then the slots of the
//! groups that differ.
//!
//! `compare.rs` decides what a difference means, `fetch.rs` copies records, and the times of agreement prove tombstones
//! useless (`tombstone_gc.rs`). Each node only fetches; what a peer lacks, the peer fetches in its own rounds. A long
//! exchange continues in the next round, so that no peer has to wait for another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::config::ClusterConfig;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Incarnation;
use ringkv_peer::{
    Digest, DigestScope, DigestState, DiskRequest, LinkState, LogState, NodeCommunicator, PeerMessage, PeerReply,
    PeerRequest, PeerResponse,
};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::compare::{CompareResult, MismatchHistory, PeerAgreement, compare};
use super::early_drop::EarlyDrop;
use super::fetch::{FetchResult, Fetcher, Purpose};
use super::tombstone_gc::{TombstoneGc, in_flight_ms};
use crate::node::{LogReports, Node};
use crate::replica::{Replica, whole_slot};

/// How often to check whether this node is in sync, unless it is notified.
const SYNC_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Records that the tombstone GC scans before other tasks run.
const GC_STEP_RECORDS: usize = 2_000;
/// Records that the tombstone GC scans per round.
const GC_ROUND_RECORDS: usize = 200_000;

/// Runs until it is dropped. Returns at once if `interval` is `None`.
pub fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>, interval: Option<Duration>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let replica = &local.replica;
        let Some(interval) = interval else { return };
        // A new topology may have interrupted the last round.
        local.repairs.end_round(0);
        if replica.topology.ring.replicas() == 1 {
            return LogReports { node: &local, peers: &*peers }.warn_if_outdated(interval).await;
        }
        while replica.syncing.count() > 0 {
            let _ = timeout(SYNC_CHECK_INTERVAL, replica.cluster_changed.notified()).await;
        }
        let mut anti_entropy = AntiEntropy::new(&local, Arc::clone(&peers));
        let mut rounds = tokio::time::interval(interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let comparisons = async {
            loop {
                rounds.tick().await;
                anti_entropy.round(interval).await;
            }
        };
        // A slot that has dropped tombstones refuses late hints of other keys, and relies on the comparisons for those.
        tokio::join!(comparisons, EarlyDrop::new(Arc::clone(&local), peers, interval).run());
    })
}

/// What is kept between rounds.
struct AntiEntropy {
    local: Arc<Node>,
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    fetcher: Fetcher,
    comparisons: Vec<PeerComparison>,
    tombstone_gc: TombstoneGc,
    /// What the clock showed when it was last set.
    clock_stepped_at: UnixMs,
    began: Instant,
    /// Where the tombstone GC continues.
    resume_gc: Slot,
}

/// What is known about a peer that shares slots with this node.
struct PeerComparison {
    node: NodeNumber,
    /// The peer's incarnation in the last round.
    incarnation: Incarnation,
    /// Whether all slots were equal in the last comparison. If not, the sum over all is not requested.
    was_equal: bool,
    /// Whether the peer had a log in the last round.
    has_log: bool,
    /// The slots that were found to differ.
    mismatches: BTreeMap<Slot, MismatchHistory>,
    /// Where the exchange of records continues.
    resume: Slot,
}

/// The result of comparing with a peer.
#[derive(Default)]
struct Findings {
    equal: usize,
    differing: usize,
    /// Whether either node has yet to catch up on a slot.
    is_syncing: bool,
    /// Slots whose records are to be exchanged, in order.
    due: Vec<Slot>,
}

impl AntiEntropy {
    fn new(local: &Arc<Node>, peers: Arc<dyn NodeCommunicator>) -> Self {
        let replica = &local.replica;
        let nodes = replica.topology.numbers().filter(|&node| !replica.shared_with(node).is_empty());
        let comparisons: Vec<_> = nodes
            .map(|node| PeerComparison {
                node,
                incarnation: Incarnation::default(),
                was_equal: true,
                has_log: false,
                mismatches: BTreeMap::new(),
                resume: Slot::FIRST,
            })
            .collect();
        Self {
            tombstone_gc: TombstoneGc::new(
                comparisons.iter().map(|other| replica.shared_with(other.node)),
                &ClusterConfig { replication_factor: replica.topology.quorum.replicas, ..replica.config.clone() },
            ),
            comparisons,
            fetcher: Fetcher::new(Arc::clone(local), Arc::clone(&peers), Purpose::Repair),
            clock_stepped_at: replica.last_clock_step().time(),
            began: Instant::now(),
            resume_gc: Slot::FIRST,
            local: Arc::clone(local),
            replica: Arc::clone(replica),
            peers,
        }
    }

    /// Compares with every reachable peer, and copies from each for `interval` at most.
    async fn round(&mut self, interval: Duration) {
        let mut slots_left = 0;
        for other in 0..self.comparisons.len() {
            if let Some(findings) = self.compare(other).await {
                self.publish(other, &findings);
                slots_left += self.exchange(other, &findings.due, Instant::now() + interval).await;
            }
        }
        self.local.repairs.end_round(slots_left);
        // A node that copies slots may have a value whose tombstone it has yet to fetch.
        if self.local.membership.state().change.is_none() {
            self.gc_tombstones().await;
        }
    }

    /// Compares with one peer; `None` if the comparison could not be finished.
    async fn compare(&mut self, other: usize) -> Option<Findings> {
        let (node, moment) = (self.comparisons[other].node, self.monotonic_ms());
        self.check_link(other);
        let slots = self.replica.shared_with(node).len();
        if self.comparisons[other].was_equal && self.agrees_on_all(other).await? {
            self.tombstone_gc.record_agreement(other, 0..slots, moment);
            return Some(Findings { equal: slots, ..Findings::default() });
        }
        let theirs = self.fetch_digests(other, &[DigestScope::Groups]).await?;
        let ours = self.replica.digests(node, DigestScope::Groups, self.replica.wall.now());
        let is_equal: Vec<bool> = ours.iter().zip(&theirs[0]).map(|(ours, theirs)| ours.agrees_with(*theirs)).collect();
        let groups = || (0..DigestScope::GROUPS).zip(&is_equal);
        let scopes: Vec<_> =
            groups().filter(|(_, is_equal)| !**is_equal).map(|(group, _)| DigestScope::Group(group)).collect();
        let mut theirs = self.fetch_digests(other, &scopes).await?.into_iter();
        let (mut findings, mut position) = (Findings::default(), 0);
        for (group, is_equal) in groups() {
            let theirs = if *is_equal { None } else { theirs.next() };
            self.compare_group((other, position), group, theirs.as_deref(), moment, &mut findings);
            position += self.replica.shared_group(node, group).len();
        }
        self.comparisons[other].was_equal = findings.equal == slots;
        Some(findings)
    }

    /// Whether the sums over all shared slots agree.
    async fn agrees_on_all(&mut self, other: usize) -> Option<bool> {
        let theirs = self.fetch_digests(other, &[DigestScope::All]).await?;
        let ours = self.replica.digests(self.comparisons[other].node, DigestScope::All, self.replica.wall.now());
        Some(ours[0].agrees_with(theirs[0][0]))
    }

    /// Compares one group, which begins at `position` of the shared slots. Without `theirs` it is equal.
    fn compare_group(
        &mut self,
        (other, position): (usize, usize),
        group: u8,
        theirs: Option<&[Digest]>,
        moment: u64,
        findings: &mut Findings,
    ) {
        let node = self.comparisons[other].node;
        let slots = self.replica.shared_group(node, group);
        let mismatches = &mut self.comparisons[other].mismatches;
        let Some(theirs) = theirs else {
            mismatches.retain(|slot, _| slots.binary_search(slot).is_err());
            self.tombstone_gc.record_agreement(other, position..position + slots.len(), moment);
            findings.equal += slots.len();
            return;
        };
        let ours = self.replica.digests(node, DigestScope::Group(group), self.replica.wall.now());
        for (at, ((&slot, ours), theirs)) in (position..).zip(slots.iter().zip(ours).zip(theirs)) {
            let (result, history) = compare(mismatches.remove(&slot), ours, *theirs);
            mismatches.extend(history.map(|mismatch| (slot, mismatch)));
            match result {
                CompareResult::Agree => {
                    self.tombstone_gc.record_agreement(other, at..at + 1, moment);
                    findings.equal += 1;
                }
                CompareResult::Wait => {}
                CompareResult::Exchange => findings.due.push(slot),
            }
            findings.is_syncing |= ours.state.max(theirs.state) == DigestState::Syncing;
            findings.differing += usize::from(history.is_some_and(MismatchHistory::is_lasting));
        }
    }

    /// Restarts the GC proofs if the link is down, was down lately, or leads to another process than before: messages
    /// may have been in flight for longer than the proofs assume.
    fn check_link(&mut self, other: usize) {
        let PeerComparison { node, incarnation, .. } = self.comparisons[other];
        let needed = Duration::from_millis(in_flight_ms(&self.replica.config));
        let is_steady =
            self.peers.status(node).is_some_and(|status| status.state == LinkState::Up && status.age >= needed);
        let current = self.peers.incarnation(node);
        if !is_steady || current != incarnation {
            self.comparisons[other].incarnation = current;
            let now = self.now();
            self.tombstone_gc.reset_peer(other, now);
        }
    }

    /// The peer's digests, by scope; `None` if the process that was checked does not return them.
    async fn fetch_digests(&mut self, other: usize, scopes: &[DigestScope]) -> Option<Vec<Vec<Digest>>> {
        let PeerComparison { node, incarnation, .. } = self.comparisons[other];
        if scopes.is_empty() || self.peers.link_state(node) == LinkState::Down {
            return scopes.is_empty().then(Vec::new);
        }
        let mut batch = PeerMessage::new();
        for &scope in scopes {
            batch.push(&PeerRequest::Digest(scope));
        }
        batch.push(&PeerRequest::Disk(DiskRequest::Report));
        let mut response: PeerResponse = self.peers.exchange(node, batch).await;
        let Some(PeerReply::Disk(report)) = response.replies.pop() else { return None };
        self.local.persistence.note_report(node, &report);
        self.comparisons[other].has_log = report.log != LogState::Off;
        if response.incarnation != incarnation || response.replies.len() != scopes.len() {
            return None;
        }
        let digests = |(&scope, reply)| match reply {
            PeerReply::Digests { flush_markers, digests } => {
                self.replica.apply_missed_flushes(&flush_markers, self.replica.wall.now());
                (digests.len() == self.digest_count(node, scope)).then_some(digests)
            }
            _ => None,
        };
        scopes.iter().zip(response.replies).map(digests).collect()
    }

    /// How many digests the reply for `scope` has.
    fn digest_count(&self, node: NodeNumber, scope: DigestScope) -> usize {
        match scope {
            DigestScope::All => 1,
            DigestScope::Groups => DigestScope::GROUPS.into(),
            DigestScope::Group(group) => self.replica.shared_group(node, group).len(),
        }
    }

    fn publish(&self, other: usize, findings: &Findings) {
        let (node, now) = (self.comparisons[other].node, self.replica.wall.now());
        let count = |slots: usize| u32::try_from(slots).unwrap_or(u32::MAX);
        let is_equal = findings.equal == self.replica.shared_with(node).len();
        self.local.repairs.update_agreement(node, |before| PeerAgreement {
            equal: count(findings.equal),
            differing: count(findings.differing),
            compared_at: Some(now),
            agreed_at: match findings {
                _ if is_equal => Some(now),
                Findings { differing: 0, is_syncing: false, .. } => before.compared_at,
                _ => before.agreed_at,
            },
        });
    }

    /// Fetches missing records of the slots in `due` until `deadline`, beginning where the last round stopped.
    /// Returns how many slots are left.
    async fn exchange(&mut self, other: usize, due: &[Slot], deadline: Instant) -> usize {
        let PeerComparison { node, resume, .. } = self.comparisons[other];
        let (earlier, later) = due.split_at(due.partition_point(|&slot| slot < resume));
        let slots = [later, earlier].concat();
        let wanted = slots.iter().map(|&slot| (slot, Incarnation::default()));
        let results = self.fetcher.fetch_slots(node, wanted, Some(deadline)).await;
        let PeerComparison { mismatches, resume, .. } = &mut self.comparisons[other];
        for (slot, result) in slots.iter().zip(&results) {
            let records = if let FetchResult::Merged(records) = *result { records } else { 0 };
            mismatches.entry(*slot).and_modify(|history| history.exchanged(records));
        }
        *resume = slots.get(results.len()).copied().unwrap_or(Slot::FIRST);
        slots.len() - results.len()
    }

    /// Drops the tombstones that are proven useless by now, slot by slot.
    async fn gc_tombstones(&mut self) {
        let now = self.now();
        let mut proven = self.tombstone_gc.advance(now);
        let has_tombstones = |&slot: &Slot| self.replica.store.tombstones_and_records(slot).0 > 0;
        if self.comparisons.iter().any(|other| other.has_log)
            && proven.iter().any(has_tombstones)
            && !is_on(Mutation::ProofIgnoresDisk)
        {
            let unsynced = self.unsynced_peers().await;
            proven.retain(|&slot| !self.replica.topology.replicas(slot).iter().any(|node| unsynced.contains(node)));
        }
        let mut has_dropped = false;
        let (earlier, later) = proven.split_at(proven.partition_point(|&slot| slot < self.resume_gc));
        let (mut scanned, mut since_yield) = (0, 0);
        for &slot in later.iter().chain(earlier) {
            if scanned >= GC_ROUND_RECORDS {
                self.resume_gc = slot;
                break;
            }
            let gc_policy = self.tombstone_gc.gc_policy(slot);
            let dropped = whole_slot::gc_tombstones(&self.replica, slot, gc_policy).await;
            self.tombstone_gc.record_dropped(slot, dropped, now);
            if dropped.tombstones > 0 && !std::mem::replace(&mut has_dropped, true) {
                self.local.persistence.log_peer_positions();
            }
            (scanned, since_yield) = (scanned + dropped.scanned, since_yield + dropped.scanned);
            if since_yield >= GC_STEP_RECORDS {
                since_yield = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    /// Has the peers sync their logs, and returns those that have not: a power cut could undo their agreement.
    async fn unsynced_peers(&self) -> Vec<NodeNumber> {
        let with_log = || self.comparisons.iter().filter(|other| other.has_log);
        let nodes: Vec<NodeNumber> = with_log().map(|other| other.node).collect();
        let deadline = Instant::now() + self.replica.config.request_timeout();
        let synced = LogReports { node: &self.local, peers: &*self.peers }.sync(&nodes, deadline).await;
        with_log().filter(|other| !synced.contains(&(other.node, other.incarnation))).map(|other| other.node).collect()
    }

    /// Milliseconds since the start, from 1 on: for [`TombstoneGc`] 0 is before all moments.
    fn monotonic_ms(&self) -> u64 {
        1 + u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX - 1)
    }

    /// The monotonic time and the wall clock. Restarts all GC proofs if the wall clock was set.
    fn now(&mut self) -> (u64, UnixMs) {
        let now = (self.monotonic_ms(), self.replica.wall.now());
        let stepped_at = self.replica.last_clock_step().time();
        if stepped_at != self.clock_stepped_at {
            self.clock_stepped_at = stepped_at;
            self.tombstone_gc.reset_all(now);
        }
        now
    }
}
