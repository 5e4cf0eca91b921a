//! A node's disk, and what it remembers of the logs of its peers.
//!
//! Peers remember how far a node's log has come. If the node starts with less than that, its directory is *outdated*: an
//! old copy, one that a run without it has passed, or one with a gap. It may hold values whose tombstones are gone, so
//! the node drops what it has loaded of the slots that such a peer keeps, too. A peer knows of a later position only if
//! its own state is later and its files are whole, so the latest whole copy of each slot always stays.
//!
//! A node without a log is nearly always ahead of its files, so each crash would make them outdated. Its position is therefore
//! remembered only where that is needed: when tombstones are dropped, and by a peer that has just caught up and may have forgotten
//! such a drop. At both moments the peer has what these files have. At others it may be behind, or have nothing at all.

mod disk_thread;
mod outbox;
mod reports;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::database::name_of;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, NodeTable, Slot};
use ringkv_base::version::{Hlc, LogPosition, Version};
use ringkv_peer::{DiskReport, Exchange, Horizons, LogState, NodeCommunicator, PeerMessage, ReplyHold};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::disk::{Disk, KeptLog};
use crate::replica::Replica;

pub use disk_thread::DiskThread;
use outbox::Outbox;
pub use reports::LogReports;
pub(super) use reports::serve;

/// The error for a write whose only replica cannot keep it.
pub(crate) const DISK_UNWELL: &str =
    "MISCONF this node cannot write to its disk, so nothing was written; see INFO persistence";
/// The error for a write that too few of several replicas can keep, or whose only replica is another node.
const DISKS_UNWELL: &str =
    "MISCONF too few replicas can write to their disks, so nothing was written; `ringkv status` names the nodes";
/// A disk is slow if its thread is not heard of for this many `request_timeout`s.
const SLOW_TIMEOUTS: u32 = 10;
/// A node stops if the read of a cold value takes that long, and at least this. The disks of all nodes may share a shorter stall.
const HUNG_READ_MIN: Duration = Duration::from_secs(30);

/// A node's files, if it has a directory, and how far the logs of its peers have come.
pub struct Persistence {
    replica: Arc<Replica>,
    disk: Option<Arc<Disk>>,
    peers: NodeTable<PeerLog>,
    /// How many of them are unwell, so that a batch need not look at each.
    unwell_peers: AtomicUsize,
    pub outbox: Outbox,
    /// Whether the directory has an earlier epoch than the one in force, because the last attempt to save that has failed.
    lacks_epoch: watch::Sender<bool>,
}

#[derive(Default)]
struct PeerLog {
    /// The position below which the peer's directory is outdated.
    position: Mutex<LogPosition>,
    /// The latest position that the peer has reported to this process, since that has caught up.
    reported: Mutex<LogPosition>,
    /// Whether the peer has said how far it remembers this node's log to have come.
    has_checked_directory: AtomicBool,
    /// Whether the peer has last reported, on the present link, that its log does not work.
    is_unwell: AtomicBool,
}

impl Persistence {
    pub(super) fn new(replica: Arc<Replica>, disk: Option<Arc<Disk>>) -> Self {
        let peers = NodeTable::<PeerLog>::new(replica.config.nodes.len());
        if let Some(disk) = &disk {
            for node in replica.topology.numbers() {
                *peers[node.as_usize()].position.lock() = disk.position_of(node);
            }
        }
        Self {
            replica,
            disk,
            peers,
            unwell_peers: AtomicUsize::new(0),
            outbox: Outbox::default(),
            lacks_epoch: watch::Sender::new(false),
        }
    }

    /// The node's files, if it has a directory.
    #[inline]
    pub fn disk(&self) -> Option<&Arc<Disk>> {
        self.disk.as_ref()
    }

    /// Makes [`Self::make_durable`] cheap while the result lives: a node that keeps only snapshots then has a log, too.
    pub(crate) fn keep_log(&self) -> Option<KeptLog> {
        self.disk.as_ref().map(Disk::keep_log)
    }

    /// Waits until all changes so far and the epoch in force are on this node's disk, unless it keeps no data. It waits for as long
    /// as the disk hangs.
    ///
    /// # Errors
    /// Why the files cannot be written.
    pub async fn make_durable(&self) -> Result<(), String> {
        let Some(disk) = &self.disk else { return Ok(()) };
        disk.make_durable().await?;
        if self.awaits_epoch() {
            drop(self.lacks_epoch.subscribe().wait_for(|lacks_epoch| !lacks_epoch).await);
        }
        Ok(())
    }

    /// Notes whether the last attempt to save the epoch has failed. Returns the same of the attempt before it.
    pub(super) fn set_lacks_epoch(&self, lacks_epoch: bool) -> bool {
        self.lacks_epoch.send_replace(lacks_epoch)
    }

    /// Whether the epoch in force has yet to be saved.
    pub(super) fn lacks_epoch(&self) -> bool {
        *self.lacks_epoch.borrow()
    }

    /// Whether no change counts as durable for that reason. After a restart, an earlier epoch would look for the keys in other places.
    fn awaits_epoch(&self) -> bool {
        self.lacks_epoch() && self.disk.as_deref().is_some_and(Disk::keeps_data)
    }

    /// Whether nothing becomes durable until this node has caught up. It has no log, and has discarded records that its files still have.
    pub fn awaits_catch_up(&self) -> bool {
        self.replica.syncing.has_forgotten_any() && self.disk.as_deref().is_some_and(Disk::keeps_discarded_records)
    }

    /// What the replies to requests that were served since `began` have to wait for, if anything.
    #[inline]
    pub fn hold_replies(&self, began: Instant) -> Option<ReplyHold> {
        self.hold_replies_up_to(self.last_change(), began)
    }

    /// What replies have to wait for, if anything. They rest on no change after the one with the number `last_shown`.
    #[inline]
    pub fn hold_replies_up_to(&self, last_shown: u64, began: Instant) -> Option<ReplyHold> {
        let hold = self.hold_for(self.disk.as_ref()?, last_shown, began);
        if self.outbox.is_empty() { hold } else { self.outbox.extend_hold(hold) }
    }

    /// The number of the last change at this node; 0 if it has no directory.
    #[inline]
    pub fn last_change(&self) -> u64 {
        self.disk.as_deref().map_or(0, Disk::appended)
    }

    /// A number that is not below that of the last change of this key.
    pub fn last_change_of(&self, key: &[u8]) -> u64 {
        self.disk.as_deref().map_or(0, |disk| disk.last_change_of(name_of(key)))
    }

    /// Whether replies wait for a sync now, and one that shows only [synced keys](Self::is_key_synced) may go ahead of
    /// them. No reply may overtake the messages in the outbox.
    #[inline]
    pub fn may_reads_go_ahead(&self) -> bool {
        self.disk.as_deref().is_some_and(Disk::is_sync_awaited)
            && self.outbox.is_empty()
            && !is_on(Mutation::ReadWaitsForOtherKeys)
    }

    /// Whether a power cut cannot undo what a key with this name has held at this node until now.
    pub fn is_key_synced(&self, name: &[u8]) -> bool {
        self.disk.as_deref().is_some_and(|disk| disk.is_key_synced(name))
    }

    /// Whether the replies of this node wait for syncs. Those of its peers then usually do, too.
    #[inline]
    pub fn syncs_always(&self) -> bool {
        self.disk.as_deref().is_some_and(Disk::syncs_always)
    }

    /// Sends something for the clients of a peer, after the same wait as a reply.
    pub(crate) fn send_after_disk(
        &self,
        peers: &dyn NodeCommunicator,
        to: NodeNumber,
        message: PeerMessage,
    ) -> Exchange {
        let disk = self.disk.as_ref().filter(|_| !is_on(Mutation::MessageLeavesBeforeSync));
        match disk.and_then(|disk| self.hold_for(disk, disk.appended(), Instant::now())) {
            None if self.outbox.is_empty() => peers.exchange(to, message),
            hold => self.outbox.add(hold, to, message),
        }
    }

    #[inline]
    fn hold_for(&self, disk: &Arc<Disk>, last_shown: u64, began: Instant) -> Option<ReplyHold> {
        disk.hold_replies(last_shown, began, self.replica.topology.is_unreplicated())
    }

    /// Whether this node's log does not work and its keys have no other replica, which would take writes in its place.
    #[inline]
    pub(crate) fn is_only_disk_unwell(&self) -> bool {
        self.disk.as_deref().is_some_and(|disk| !disk.is_well()) && self.replica.topology.quorum.replicas == 1
    }

    /// Whether the log of any node does not work, as far as known here.
    #[inline]
    pub fn is_any_disk_unwell(&self) -> bool {
        self.disk.as_deref().is_some_and(|disk| !disk.is_well()) || self.unwell_peers.load(Ordering::Relaxed) > 0
    }

    /// Checks that failed disks do not keep a write to any of these slots from getting `needed` acks. Where too few replicas
    /// can be reached anyway, that is left to the write, whose error says so.
    ///
    /// # Errors
    /// The text for the client.
    #[inline]
    pub fn check_logs(&self, mut slots: impl Iterator<Item = Slot>, needed: u16) -> Result<(), &'static str> {
        if self.is_any_disk_unwell() && slots.any(|slot| self.lacks_logs(slot, needed.into())) {
            return Err(if self.is_only_disk_unwell() { DISK_UNWELL } else { DISKS_UNWELL });
        }
        Ok(())
    }

    /// The same for an update, which has the cluster's write quorum.
    #[inline]
    pub fn check_logs_for_update(&self, slots: impl Iterator<Item = Slot>) -> Result<(), &'static str> {
        self.check_logs(slots, self.replica.topology.quorum.write)
    }

    fn lacks_logs(&self, slot: Slot, needed: usize) -> bool {
        let replica = &self.replica;
        let replicas = replica.topology.replicas(slot);
        let reachable = || replicas.iter().filter(|&&node| node == replica.number || replica.is_linked(node));
        let can_log = |&&node: &&NodeNumber| match node == replica.number {
            true => replica.is_disk_well(),
            false => !self.peers[node.as_usize()].is_unwell.load(Ordering::Relaxed),
        };
        reachable().filter(can_log).count() < needed && reachable().count() >= needed
    }

    pub(super) fn set_peer_unwell(&self, peer: NodeNumber, is_unwell: bool) {
        match (self.peers[peer.as_usize()].is_unwell.swap(is_unwell, Ordering::Relaxed), is_unwell) {
            (false, true) => _ = self.unwell_peers.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.unwell_peers.fetch_sub(1, Ordering::Relaxed),
            (false, false) | (true, true) => {}
        }
    }

    /// Notices a disk that hangs. Call once in each `interval`.
    pub(super) fn watch_disk(&self, interval: Duration) {
        if let Some(disk) = &self.disk {
            let limit = self.replica.config.request_timeout() * SLOW_TIMEOUTS;
            disk.watch(interval, limit.max(4 * interval));
            self.replica.store.cold().reads().watch(interval, limit.max(HUNG_READ_MIN));
        }
    }

    /// The largest version that was loaded, if the directory has held anything to rely on.
    pub(super) fn loaded_up_to(&self) -> Option<Version> {
        let newest = self.disk.as_ref()?.loaded.newest;
        (newest != Version::default() || self.replica.syncing.is_loaded()).then_some(newest)
    }

    /// Whether `peer` has had its say about what this node has loaded, or a catch-up has ended without it.
    pub(super) fn is_directory_checked_with(&self, peer: NodeNumber) -> bool {
        let syncing = &self.replica.syncing;
        !syncing.is_loaded()
            || !syncing.has_forgotten_any()
            || self.peers[peer.as_usize()].has_checked_directory.load(Ordering::Acquire)
    }

    /// Learns from a peer's report how far it has come.
    pub(super) fn note_report(&self, peer: NodeNumber, report: &DiskReport) {
        let mut is_needed = report.log != LogState::Off || is_on(Mutation::LaggingPeerOutdatesSnapshot);
        if self.replica.syncing.count() == 0 {
            let mut reported = self.peers[peer.as_usize()].reported.lock();
            is_needed |= *reported == LogPosition::default();
            *reported = report.durable.max(*reported);
        }
        if is_needed {
            self.note_log_position(peer, report.durable);
        }
    }

    /// Remembers how far a peer has come.
    pub(super) fn note_log_position(&self, peer: NodeNumber, position: LogPosition) {
        let mut known = self.peers[peer.as_usize()].position.lock();
        if let Some(disk) = self.disk.as_ref().filter(|_| position.incarnation > known.incarnation) {
            disk.log_position(peer, position);
        }
        *known = position.max(*known);
    }

    /// Logs the positions of all peers, because tombstones were dropped on their strength. Logging every position would
    /// keep idle nodes writing, since that moves this node's own.
    pub(super) fn log_peer_positions(&self) {
        for peer in self.replica.topology.numbers().filter(|&node| node != self.replica.number) {
            let reported = *self.peers[peer.as_usize()].reported.lock();
            self.note_log_position(peer, reported);
            if let Some(disk) = &self.disk {
                disk.log_position(peer, self.log_position(peer));
            }
        }
    }

    /// Logs each horizon as the position of a node that cannot exist.
    pub(super) fn log_horizons(&self, horizons: &Horizons) {
        if let Some(disk) = &self.disk
            && !is_on(Mutation::HorizonIsNotLogged)
        {
            for (node, horizon) in horizons.iter() {
                let position = LogPosition { sequence: horizon.0, ..LogPosition::default() };
                disk.log_position(NodeNumber(node.0 | NodeNumber::LIMIT), position);
            }
        }
    }

    pub(super) fn loaded_horizons(&self) -> Horizons {
        let horizon = |(node, position): (&NodeNumber, &LogPosition)| {
            Some((NodeNumber(node.0.checked_sub(NodeNumber::LIMIT)?), Hlc(position.sequence)))
        };
        self.disk.iter().flat_map(|disk| disk.loaded.positions.iter()).filter_map(horizon).collect()
    }

    fn set_directory_checked_with(&self, peer: NodeNumber) {
        self.peers[peer.as_usize()].has_checked_directory.store(true, Ordering::Release);
    }

    fn log_position(&self, peer: NodeNumber) -> LogPosition {
        *self.peers[peer.as_usize()].position.lock()
    }
}
