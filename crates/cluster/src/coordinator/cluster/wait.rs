//! WAIT and WAITAOF: how many other replicas, and how many disks, have what a connection has written.
//!
//! A write is acknowledged at its W-th ack; the other replicas get it a moment later, or as a hint, or by anti-entropy.
//! To remember for each write which replicas have it would cost every write something. So a connection remembers only
//! which slots it has written, and WAIT finds the replicas that hold all earlier writes of these (`holders.rs`), whichever
//! node coordinated them and however they came. As in Redis, later writes of other clients do not delay it.
//!
//! The result is the minimum over the slots, less one: the other replicas.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task::{BoxedFuture, boxed};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::holders::{Holders, Method, Nodes};
use super::written_slots::WrittenSlots;
use crate::coordinator::ConsistentHashingKvStore;
use crate::node::LogReports;

/// How long to wait before replicas are asked again: at first, and at most.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// Whether this node's disk has some writes, and how many of other replicas do.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Disks {
    is_local: bool,
    others: u16,
}

impl Disks {
    const ALL: Self = Self { is_local: true, others: u16::MAX };

    fn fewer(self, other: Self) -> Self {
        Self { is_local: self.is_local && other.is_local, others: self.others.min(other.others) }
    }

    fn more(self, other: Self) -> Self {
        Self { is_local: self.is_local || other.is_local, others: self.others.max(other.others) }
    }

    fn covers(self, wanted: Self) -> bool {
        self.fewer(wanted) == wanted
    }
}

impl ConsistentHashingKvStore {
    /// Waits until at least `wanted` other replicas have what was written to `written`, or until `deadline`, and
    /// returns how many do. Slots that all their replicas have are removed.
    ///
    /// Without any write: as many as could have one. If none is wanted: as many as one attempt finds. Else the most
    /// that any has found: a replica keeps what it has as long as it runs.
    pub async fn wait(&self, written: &mut WrittenSlots, wanted: u64, deadline: Option<Instant>) -> u16 {
        self.wait_by(Method::KeyByKey, written, wanted, deadline).await
    }

    /// As [`Self::wait`], for callers that no client has asked to wait. A busy slot may never be found, but its writers pay nothing.
    pub(in crate::coordinator) async fn wait_for_equal_digests(
        &self,
        written: &mut WrittenSlots,
        wanted: u64,
        deadline: Instant,
    ) {
        self.wait_by(Method::Digests, written, wanted, Some(deadline)).await;
    }

    async fn wait_by(&self, method: Method, written: &mut WrittenSlots, wanted: u64, deadline: Option<Instant>) -> u16 {
        let mut holders = Holders::new(self, written.iter(), written.witnesses(self.quorum()), method);
        let is_enough = |_: Slot, held: &[NodeNumber]| wanted > 0 && held.len() as u64 > wanted;
        let (mut pause, mut others) = (PAUSE_FIRST, 0);
        loop {
            let nodes = self.in_sync_nodes(&[]);
            with_deadline(holders.search(&nodes, &is_enough), deadline).await;
            let held = self.fewest_holders(&holders, &nodes, written);
            others = others.max(held.saturating_sub(1));
            let next = Instant::now() + pause;
            if u64::from(others) >= wanted {
                return others;
            }
            match deadline.filter(|&deadline| deadline <= next) {
                Some(deadline) => {
                    sleep_until(deadline).await;
                    return others;
                }
                None => sleep_until(next).await,
            }
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// The fewest of `nodes` that are known to have a slot's writes. Slots that all replicas have are removed from `written`.
    fn fewest_holders(&self, holders: &Holders<'_>, nodes: &[NodeNumber], written: &mut WrittenSlots) -> u16 {
        let mut fewest = None;
        for (slot, held) in holders.among(nodes) {
            let held = count(&held);
            fewest = Some(held.min(fewest.unwrap_or(held)));
            if held == self.quorum().replicas {
                written.set_replicated(slot);
            }
        }
        let possible = || self.distinct_slots().map(|slot| count(&self.replicas_in(slot, nodes))).min();
        fewest.or_else(possible).unwrap_or_default()
    }

    /// WAITAOF: waits until this node, if `wanted.0`, and `wanted.1` other replicas have synced what was written to
    /// `written`, or until `deadline`, and returns how many have. If none is wanted: what one attempt finds.
    ///
    /// Without any write, it waits for all nodes that can be reached, and counts the replicas of all slots.
    pub async fn wait_until_durable(
        &self,
        written: &WrittenSlots,
        wanted: (bool, u64),
        deadline: Option<Instant>,
    ) -> (bool, u16) {
        let wanted = Disks { is_local: wanted.0, others: wanted.1.try_into().unwrap_or(u16::MAX) };
        let mut search = DiskSearch {
            coordinator: self,
            written,
            holders: Holders::new(self, written.iter(), written.witnesses(self.quorum()), Method::KeyByKey),
            sought: if wanted == Disks::default() || written.is_unused() { Disks::ALL } else { wanted },
            found: Disks::default(),
            late: Nodes::new(),
        };
        let attempts = async {
            let mut pause = PAUSE_FIRST;
            search.attempt().await;
            while !search.found.covers(wanted) {
                sleep(pause).await;
                pause = (2 * pause).min(PAUSE_MAX);
                search.attempt().await;
            }
        };
        with_deadline(attempts, deadline).await;
        (search.found.is_local, search.found.others)
    }

    /// Counts these replicas of a slot. Of a key that this node does not keep, one of them stands for the local copy.
    fn disks_of(&self, slot: Slot, replicas: &[NodeNumber]) -> Disks {
        let is_local =
            if self.is_replica(slot) { replicas.contains(&self.replica.number) } else { !replicas.is_empty() };
        Disks { is_local, others: count(replicas) - u16::from(is_local) }
    }

    /// Slots among which is one for each set of replicas.
    fn distinct_slots(&self) -> impl Iterator<Item = Slot> {
        Slot::all().take(if self.replica.topology.is_fully_replicated() { 1 } else { usize::MAX })
    }

    fn replicas_in(&self, slot: Slot, nodes: &[NodeNumber]) -> Nodes {
        self.replicas_among(slot, nodes).collect()
    }

    pub(super) fn replicas_among<'a>(
        &'a self,
        slot: Slot,
        nodes: &'a [NodeNumber],
    ) -> impl Iterator<Item = NodeNumber> + 'a {
        let replicas = self.replica.topology.replicas(slot).as_slice();
        replicas.iter().copied().filter(|node| nodes.contains(node))
    }
}

/// The state of one WAITAOF.
struct DiskSearch<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    written: &'a WrittenSlots,
    holders: Holders<'a>,
    /// An attempt ends as soon as it has found these.
    sought: Disks,
    /// The most that any attempt has found.
    found: Disks,
    /// The nodes whose disks have failed or were overtaken. Other holders are looked for in their place.
    late: Nodes,
}

impl DiskSearch<'_> {
    /// Finds holders, and then has all nodes sync their logs.
    async fn attempt(&mut self) {
        let coordinator = self.coordinator;
        let nodes = coordinator.in_sync_nodes(&[]);
        let is_enough = |slot: Slot, held: &[NodeNumber]| {
            let punctual: Nodes = held.iter().copied().filter(|node| !self.late.contains(node)).collect();
            coordinator.disks_of(slot, &punctual).covers(self.sought)
        };
        self.holders.search(&nodes, &is_enough).await;

        let reports = LogReports { node: &coordinator.node, peers: &*coordinator.peers };
        let limit = Instant::now() + coordinator.replica.config.request_timeout();
        let sync = |&node: &NodeNumber| boxed(async move { (node, !reports.sync(&[node], limit).await.is_empty()) });
        let mut running: Vec<_> = nodes.iter().map(sync).collect();
        let possible = self.sought.fewer(self.fewest_disks(&nodes));
        let mut synced = Nodes::new();
        while !running.is_empty() && (self.written.is_unused() || !self.found.covers(possible)) {
            match first_of(&mut running).await {
                (node, true) => synced.push(node),
                (node, false) if !self.late.contains(&node) => self.late.push(node),
                (_, false) => {}
            }
            self.found = self.found.more(self.fewest_disks(&synced));
            // This happens once at most, since the quicker replicas may never be found to hold the writes.
            if self.late.is_empty() && self.could_be_enough(&synced) {
                self.late = nodes.iter().copied().filter(|node| !synced.contains(node)).collect();
                break;
            }
        }
    }

    /// The fewest disks that have the writes of a slot, if these nodes have `synced` after the holders were found.
    fn fewest_disks(&self, synced: &[NodeNumber]) -> Disks {
        self.fewest_with(self.holders.among(synced), synced)
    }

    /// Whether these nodes would be enough if all of them held the writes.
    fn could_be_enough(&self, synced: &[NodeNumber]) -> bool {
        let assumed = self.written.iter().map(|slot| (slot, self.coordinator.replicas_in(slot, synced)));
        self.fewest_with(assumed, synced).covers(self.sought)
    }

    fn fewest_with(&self, holders: impl Iterator<Item = (Slot, Nodes)>, synced: &[NodeNumber]) -> Disks {
        let Self { coordinator, written, .. } = *self;
        let unwritten = written.is_unused().then(|| coordinator.distinct_slots()).into_iter().flatten();
        let everywhere =
            written.replicated().chain(unwritten).map(|slot| (slot, coordinator.replicas_in(slot, synced)));
        // A key without other replicas is written here without a note of its slot.
        let here = Disks { is_local: synced.contains(&coordinator.replica.number), ..Disks::ALL };
        holders.chain(everywhere).map(|(slot, held)| coordinator.disks_of(slot, &held)).fold(here, Disks::fewer)
    }
}

fn count(nodes: &[NodeNumber]) -> u16 {
    nodes.len().try_into().unwrap_or(u16::MAX)
}

/// Runs `work` until it ends, or until `deadline`.
async fn with_deadline(work: impl Future<Output = ()>, deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => timeout_at(deadline, work).await.unwrap_or_default(),
        None => work.await,
    }
}

/// Runs these futures side by side, and removes the first that ends.
fn first_of<T>(running: &mut Vec<BoxedFuture<'_, T>>) -> impl Future<Output = T> {
    poll_fn(move |context| {
        for position in 0..running.len() {
            if let Poll::Ready(output) = running[position].as_mut().poll(context) {
                drop(running.swap_remove(position));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
}
