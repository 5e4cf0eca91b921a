//! The proof of the early drop.
//!
//! The proof by digests waits until no hint or message can be left, which takes minutes, and needs slots that nobody
//! writes. This one asks instead of waiting, and goes key by key. One replica takes these steps for a batch of tombstones:
//!
//! 1. *Every replica holds each tombstone* as the committed, newest record of its key, or has dropped it. So none has
//!    an older value.
//! 2. *Every member drains:* it moves its clock past the tombstones, sends no older hint any more, and finishes the
//!    operations and fetches that it has begun. So nobody carries an older value, and nobody can read one any more.
//!    It also names the keys that its clients watch, whose tombstones stay.
//! 3. *Every replica syncs its log.* So no disk has an older value, except in a directory that is known to be outdated.
//! 4. Every replica drops the tombstones. Its slots refuse what still arrives of the operations that have ended.
//!
//! A replica that restarts before step 3 has ended may have fetched an older value, so then nothing is dropped.
//! Absent members take no part. The others refuse them from before step 1, and exclude them before step 3.
//! `docs/internals/repair.md` goes through all ways by which a value could return.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Hlc, Incarnation, LogPosition, Version};
use ringkv_peer::{DiskRequest, Holding, LogState, PeerReply, RemovalRequest, RemovedKey};
use ringkv_store::watch_hash;
use tokio::time::Instant;

use crate::node::{LogReports, Removals};
use crate::replica::Replica;

/// How long a drain may take, in `request_timeout`s.
const DRAIN_TIMEOUTS: u32 = 3;

pub(super) fn drain_time(replica: &Replica) -> Duration {
    replica.config.request_timeout() * DRAIN_TIMEOUTS
}

/// The proof for one batch.
pub(super) struct DropProof<'a> {
    removals: Removals<'a>,
    replica: &'a Replica,
    epoch: u64,
    /// The members that take no part, and are excluded instead.
    absent: Vec<NodeNumber>,
    /// The process of each replica that has confirmed tombstones.
    holders: VecMap<NodeNumber, Incarnation>,
}

/// What the replicas have said of one tombstone.
#[derive(Clone, Copy)]
struct Tally<'k> {
    key: RemovedKey<'k>,
    dropped: u16,
    lacking: u16,
    other: u16,
}

impl Tally<'_> {
    fn is_confirmed(&self) -> bool {
        self.lacking + self.other == 0 || is_on(Mutation::EarlyDropUnconfirmed)
    }
}

impl<'a> DropProof<'a> {
    pub(super) fn new(removals: Removals<'a>, epoch: u64, absent: Vec<NodeNumber>) -> Self {
        Self { removals, replica: &removals.node.replica, epoch, absent, holders: VecMap::new() }
    }

    /// Takes all steps. Returns the tombstones that were dropped; `None` if a member has not done its part.
    pub(super) async fn run(mut self, keys: Vec<RemovedKey<'_>>) -> Option<Vec<RemovedKey<'_>>> {
        let epoch = self.epoch;
        let absent_since = self.begin_absences().await?;
        let confirmed = self.confirm(&keys).await?;
        let Some(newest) = confirmed.iter().map(|tally| tally.key.version).max() else { return Some(Vec::new()) };
        let up_to = newest.max(Version::last_of(absent_since));
        let names: Vec<_> = confirmed.iter().map(|tally| tally.key.key).collect();
        let (drained, watched) =
            tokio::join!(biased; self.drain_members(up_to), self.removals.watched_among(&names, &self.absent));
        let watched = drained.and(watched)?;
        let mut keys = self.confirm_again(confirmed).await?;
        if !watched.is_empty() && !is_on(Mutation::WatchedTombstoneIsDropped) {
            keys.retain(|key| !watched.contains(&watch_hash(key.key)));
        }
        self.exclude(up_to.hlc()).await?;
        let positions = self.durable_positions().await?;
        // A replica that misses this finds its tombstones as leftovers.
        let request = |keys| RemovalRequest::Drop { epoch, positions: positions.clone(), keys };
        self.removals.ask_replicas(&keys, request).await;
        Some(keys)
    }

    /// Returns the time since which all present members have refused the absent ones.
    async fn begin_absences(&self) -> Option<Hlc> {
        let request = RemovalRequest::Absent { epoch: self.epoch, nodes: self.absent.clone() };
        self.ask_about_absent(&request).await?.into_iter().try_fold(Hlc::default(), |latest, reply| match reply {
            PeerReply::Integer(since) => Some(latest.max(Hlc(since))),
            _ => None,
        })
    }

    /// Has all present members raise the horizons of the absent ones. `None` if one has met such a node since its drain began.
    async fn exclude(&self, horizon: Hlc) -> Option<()> {
        let request = RemovalRequest::Exclude { epoch: self.epoch, horizon, nodes: self.absent.clone() };
        self.ask_about_absent(&request).await?.iter().all(|reply| *reply == PeerReply::Ok).then_some(())
    }

    /// The replies of all present members. If none is absent, there is nothing to ask.
    async fn ask_about_absent(&self, request: &RemovalRequest<'static>) -> Option<Vec<PeerReply>> {
        if self.absent.is_empty() {
            return Some(Vec::new());
        }
        let requests = self.for_present_members(request);
        let count = requests.len();
        let replies = self.removals.ask_until_ready(requests, Instant::now() + drain_time(self.replica)).await;
        (replies.len() == count).then(|| replies.into_iter().map(|reply| reply.reply).collect())
    }

    fn for_present_members(&self, request: &RemovalRequest<'static>) -> Vec<(NodeNumber, RemovalRequest<'static>)> {
        let present = self.replica.topology.numbers().filter(|node| !self.absent.contains(node));
        present.map(|node| (node, request.clone())).collect()
    }

    /// Step 1. Returns the tombstones that all their replicas hold or have dropped. One is passed to a replica that lacks it
    /// only if no other has something else: it may stand for a value that has expired by a wrong clock.
    async fn confirm<'k>(&mut self, keys: &[RemovedKey<'k>]) -> Option<Vec<Tally<'k>>> {
        let epoch = self.epoch;
        let mut tallies = self.ask_holders(keys, |keys| RemovalRequest::Check { epoch, keys }).await?;
        let is_lacking = |tally: &&Tally<'k>| !tally.is_confirmed() && tally.other == 0;
        let lacking: Vec<_> = tallies.iter().filter(is_lacking).map(|tally| tally.key).collect();
        tallies.extend(self.ask_holders(&lacking, |keys| RemovalRequest::Hold { epoch, keys }).await?);
        tallies.retain(Tally::is_confirmed);
        Some(tallies)
    }

    /// A replica without the tombstone would have stored an older value that was in flight. So after the drain it must
    /// still have no record.
    async fn confirm_again<'k>(&mut self, confirmed: Vec<Tally<'k>>) -> Option<Vec<RemovedKey<'k>>> {
        let epoch = self.epoch;
        let is_held = |tally: &Tally<'k>| tally.dropped == 0 || is_on(Mutation::DroppedIsNotCheckedAgain);
        let (mut proven, open): (Vec<_>, Vec<_>) = confirmed.into_iter().partition(is_held);
        let keys: Vec<_> = open.iter().map(|tally| tally.key).collect();
        let again = self.ask_holders(&keys, |keys| RemovalRequest::Check { epoch, keys }).await?;
        for (before, after) in open.into_iter().zip(again) {
            if after.is_confirmed() && after.dropped >= before.dropped {
                proven.push(after);
            }
        }
        Some(proven.into_iter().map(|tally| tally.key).collect())
    }

    /// `None` if a present replica has not replied or has restarted, or if an absent one is back.
    async fn ask_holders<'k>(
        &mut self,
        keys: &[RemovedKey<'k>],
        request: impl Fn(Vec<RemovedKey<'k>>) -> RemovalRequest<'k>,
    ) -> Option<Vec<Tally<'k>>> {
        let replies = self.removals.ask_replicas(keys, request).await;
        let replicas = keys.iter().flat_map(|key| self.replica.topology.replicas(Slot::of_key(key.key)).as_slice());
        if replies.len() != replicas.filter(|node| !self.absent.contains(node)).count() {
            return None;
        }
        let mut tallies: Vec<_> = keys.iter().map(|&key| Tally { key, dropped: 0, lacking: 0, other: 0 }).collect();
        for reply in replies {
            let holder = *self.holders.get_or_insert_with(reply.node, || reply.incarnation);
            if holder != reply.incarnation || self.absent.contains(&reply.node) {
                return None;
            }
            let tally = &mut tallies[reply.position];
            match Holding::of(reply.letter) {
                Holding::Held => {}
                Holding::Dropped => tally.dropped += 1,
                Holding::Lacking => tally.lacking += 1,
                Holding::Other => tally.other += 1,
            }
        }
        Some(tallies)
    }

    /// Step 2. `None` if a member has not drained in time, or has restarted.
    async fn drain_members(&self, up_to: Version) -> Option<()> {
        let deadline = Instant::now() + drain_time(self.replica);
        let mut processes = self.holders.clone();
        let mut requests = self.for_present_members(&RemovalRequest::Drain { epoch: self.epoch, up_to });
        while !requests.is_empty() {
            let count = requests.len();
            let replies = self.removals.ask_until_ready(std::mem::take(&mut requests), deadline).await;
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
    async fn durable_positions(&self) -> Option<Vec<(NodeNumber, LogPosition)>> {
        let Self { replica, holders, .. } = self;
        let logs = LogReports { node: self.removals.node, peers: self.removals.peers };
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
