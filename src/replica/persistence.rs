//! A replica and its disk: loading, driving the writer, and what peers learn about it.
//!
//! Peers remember how far a node's log has come. If the node starts with less than that, its directory is *outdated*: an
//! old copy, one that a run without it has passed, or one with a gap. It may hold values whose tombstones are gone, so
//! the node drops what it has loaded of the slots that such a peer keeps, too. A peer knows of a later position only if
//! its own state is later and its files are whole, so the latest whole copy of each slot always stays.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, sleep};

use super::peers::history::LearnedHistory;
use super::requests::serve::listed;
use super::{ForwardedUpdates, Replica};
use crate::config::DiskConfig;
use crate::disk::{Directory, Disk, Health, Identity, NodeState, OpenError, Origin, Writer};
use crate::mutation::{Mutation, is_on};
use crate::peer::{
    DiskReport, DiskRequest, LinkState, LogState, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, Release,
    ReplyHold,
};
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::version::{Hlc, Incarnation, LogPosition, Version};

/// The error for a write whose only replica cannot keep it.
pub(crate) const DISK_UNWELL: &str =
    "MISCONF this node cannot write to its disk, so nothing was written; see INFO persistence";
/// A disk is slow if its thread is not heard of for this many `request_timeout`s.
const SLOW_TIMEOUTS: u32 = 10;
/// How long to wait before nodes are asked again whether they have synced: at first, and at most.
const POLL_FIRST: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(32);
/// Slots that are discarded before other tasks run.
const DISCARDED_AT_ONCE: usize = 32;

/// Where keys have one replica, no node can replace an outdated directory. Nodes follow each other's positions all the
/// same, to warn of one. Runs until it is dropped.
pub(super) async fn warn_if_outdated(replica: &Replica, peers: &dyn NodeCommunicator, interval: Duration) {
    let Some(disk) = &replica.disk else { return };
    let loaded = disk.loaded.positions.get(&replica.number).copied().unwrap_or_default();
    let (mut has_warned, mut is_due) = (false, tokio::time::interval(interval));
    is_due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = replica.cluster_changed.notified() => {}
            _ = is_due.tick() => {}
        }
        let is_up = |&node: &NodeNumber| node != replica.number && peers.link_state(node) == LinkState::Up;
        let up: Vec<NodeNumber> = replica.topology.numbers().filter(is_up).collect();
        for (node, report) in replica.request_reports(peers, &up, DiskRequest::Report).await {
            let is_outdated = loaded < report.yours && report.yours.incarnation < replica.incarnation();
            if is_outdated && !std::mem::replace(&mut has_warned, true) {
                let peer = replica.topology.name(node);
                tracing::warn!(
                    peer,
                    "the directory is older than a peer remembers; it is used, as its keys have no other replica"
                );
            }
            // A peer that has just started first has to learn what is remembered of its earlier runs.
            if peers.status(node).is_some_and(|status| status.age >= interval) {
                replica.note_log_position(node, report.durable);
            }
        }
    }
}

impl Replica {
    /// Loads a directory into a new replica, and begins its log. The caller has to call [`Self::write_to_disk`] with the
    /// writer every few milliseconds.
    ///
    /// # Errors
    /// If the directory must not or cannot be used. A disk that is full is no error: the node counts for no write.
    pub fn open_disk(&mut self, directory: Box<dyn Directory>, config: DiskConfig) -> Result<Writer, OpenError> {
        let (identity, now) = (Identity::new(&self.config, &self.topology, self.number), self.wall.now());
        let mut writer = Writer::open(directory, (config, identity), &mut self.store, (now, Instant::now()))?;
        let disk = Arc::clone(writer.disk());
        // The wall clock may have been set back since.
        self.incarnation.fetch_max(disk.loaded.incarnation.next().get(), Ordering::AcqRel);
        self.forwarded = ForwardedUpdates::new(self.incarnation());
        self.restore_promises(disk.loaded.newest.hlc(), now);
        for node in self.topology.numbers() {
            *self.peers[node.as_usize()].log_position.lock() = disk.position_of(node);
        }
        self.cluster_id = disk.loaded.cluster_id.map_or_else(OnceLock::new, OnceLock::from);
        if let Some(began) = disk.loaded.began {
            self.history = LearnedHistory::new(began);
        }
        self.disk = Some(disk);
        if self.loaded_up_to().is_some() && !is_on(Mutation::SyncingHoldNothing) {
            self.syncing.set_loaded();
        }
        if self.loaded_up_to().is_some() && is_on(Mutation::DiskCountsAtOnce) {
            Slot::all().for_each(|slot| self.syncing.set_in_sync(slot));
        }
        writer.start(&self.node_state());
        Ok(writer)
    }

    /// Lets the writer do what is due. It blocks. Returns whether there is more to do at once.
    pub fn write_to_disk(&self, writer: &mut Writer) -> bool {
        writer.step(&self.node_state())
    }

    /// Tells the writer that a step has not ended properly, so that it begins anew with a snapshot.
    pub(super) fn fail_disk(&self, writer: &mut Writer, error: &io::Error) {
        writer.fail(error, &self.node_state());
    }

    /// Syncs the log, or writes a snapshot in its place, when nothing changes any more. It blocks.
    ///
    /// # Errors
    /// Why the snapshot could not be written.
    pub fn close_disk(&self, mut writer: Writer) -> Result<(), String> {
        writer.stop(&self.node_state())
    }

    fn node_state(&self) -> NodeState<'_> {
        let incarnation = self.incarnation();
        let is_in_sync = self.syncing.count() == 0 || is_on(Mutation::SyncingLogsPosition);
        NodeState {
            store: &self.store,
            incarnation,
            origin: self.cluster_id().map_or_else(|| Origin::Began(self.history.began()), Origin::Cluster),
            is_in_sync,
            now: self.wall.now(),
            instant: Instant::now(),
        }
    }

    /// What the replies to requests that were served since `began` have to wait for, if anything.
    #[inline]
    pub fn hold_replies(&self, began: Instant) -> Option<ReplyHold> {
        self.disk.as_ref()?.hold_replies(began)
    }

    /// Whether this node's log works, if it has one.
    #[inline]
    pub fn is_disk_well(&self) -> bool {
        self.disk.as_deref().is_none_or(Disk::is_well)
    }

    /// Whether this node's log does not work and its keys have no other replica, which would take writes in its place.
    #[inline]
    pub fn is_only_disk_unwell(&self) -> bool {
        !self.is_disk_well() && self.topology.quorum.replicas == 1
    }

    /// Whether some writes of clients have to be refused at present. Sessions ask once for each batch, which
    /// also begins an eviction that is due.
    #[inline]
    pub fn refuses_writes(&self) -> bool {
        self.wake_eviction();
        self.is_only_disk_unwell() || self.is_any_node_full()
    }

    /// Notices a disk that hangs. Call once in each `interval`.
    pub(super) fn watch_disk(&self, interval: Duration) {
        if let Some(disk) = &self.disk {
            disk.watch(interval, (self.config.request_timeout() * SLOW_TIMEOUTS).max(4 * interval));
        }
    }

    /// The largest version that was loaded, if any was.
    pub(super) fn loaded_up_to(&self) -> Option<Version> {
        Some(self.disk.as_ref()?.loaded.newest).filter(|&newest| newest != Version::default())
    }

    /// Serves one request of the node `from`.
    pub(super) fn serve_disk(&self, from: NodeNumber, request: DiskRequest, now: UnixMs) -> PeerReply {
        match request {
            DiskRequest::Keys { slot, from: position, since, merged } => {
                self.held_keys(from, (slot, position), (since, merged), now)
            }
            DiskRequest::Report | DiskRequest::Sync => {
                let report = self.disk_report(from);
                if let Some(disk) = self.disk.as_ref().filter(|_| request == DiskRequest::Sync) {
                    disk.request_sync();
                }
                PeerReply::Disk(Box::new(report))
            }
        }
    }

    fn disk_report(&self, to: NodeNumber) -> DiskReport {
        let yours = *self.peers[to.as_usize()].log_position.lock();
        let sequence = self.disk.as_deref().map_or(0, Disk::appended);
        let current = LogPosition { incarnation: self.incarnation(), sequence };
        let (log, durable) = match self.disk.as_deref().map(|disk| (disk.status(), disk.position_of(self.number))) {
            Some((status, durable)) if status.health != Health::Well => (LogState::Unwell, durable),
            Some((status, durable)) if status.is_logging => (LogState::On, durable),
            _ => (LogState::Off, current),
        };
        let cluster_id = self.cluster_id();
        match self.syncing.count() {
            0 => DiskReport { log, current, durable, yours, is_full: self.is_full(), cluster_id },
            _ => DiskReport { log, yours, cluster_id, ..DiskReport::default() },
        }
    }

    fn held_keys(
        &self,
        to: NodeNumber,
        page: (Slot, u32),
        (since, merged): (Hlc, Incarnation),
        now: UnixMs,
    ) -> PeerReply {
        let is_syncing = self.syncing.contains(page.0);
        if is_syncing && (!self.syncing.is_loaded() || merged == self.incarnation()) {
            return PeerReply::Syncing;
        }
        if is_syncing && !self.is_directory_checked_with(to) {
            return PeerReply::Refused("ERR this node does not know yet whether its directory is outdated".to_owned());
        }
        let (page, older_sum) = self.store.page_since(page, since, now);
        PeerReply::Held { is_syncing, older_sum, next: page.next, records: listed(page.records) }
    }

    /// Whether `peer` has had its say about what this node has loaded.
    pub(super) fn is_directory_checked_with(&self, peer: NodeNumber) -> bool {
        !self.syncing.is_loaded() || self.peers[peer.as_usize()].has_checked_directory.load(Ordering::Acquire)
    }

    /// Asks the reachable peers that were not asked yet whether this node's directory is outdated. Returns whether
    /// records were dropped.
    pub(super) async fn check_directory(&self, peers: &dyn NodeCommunicator) -> bool {
        let (Some(disk), Some(up_to)) = (&self.disk, self.loaded_up_to()) else { return false };
        let is_due = |&node: &NodeNumber| {
            node != self.number && !self.is_directory_checked_with(node) && peers.link_state(node) == LinkState::Up
        };
        let due: Vec<NodeNumber> = self.topology.numbers().filter(is_due).collect();
        let (reports, mut has_dropped) = (self.disk_reports(peers, &due, DiskRequest::Report).await, false);
        for &(node, report) in &reports {
            if report.yours <= disk.position_of(self.number) || is_on(Mutation::OldDirectoryIsBelieved) {
                continue;
            }
            let (peer, kept_in) = (self.topology.name(node), disk.set_aside());
            tracing::warn!(peer, kept_in, "the directory is older than a peer remembers; shared keys are fetched anew");
            for slots in self.shared_with(node).chunks(DISCARDED_AT_ONCE) {
                for &slot in slots.iter().filter(|&&slot| self.syncing.contains(slot)) {
                    drop(self.store.discard(slot, up_to, self.wall.now()));
                }
                tokio::task::yield_now().await;
            }
            has_dropped = true;
        }
        for (node, _) in reports {
            self.peers[node.as_usize()].has_checked_directory.store(true, Ordering::Release);
        }
        has_dropped
    }

    /// Remembers how far a peer has come.
    pub(super) fn note_log_position(&self, peer: NodeNumber, position: LogPosition) {
        let mut known = self.peers[peer.as_usize()].log_position.lock();
        if let Some(disk) = self.disk.as_ref().filter(|_| position.incarnation > known.incarnation) {
            disk.log_position(peer, position);
        }
        *known = position.max(*known);
    }

    /// Logs the positions of all peers, because tombstones were dropped on their strength. Logging every position would
    /// keep idle nodes writing, since that moves this node's own.
    pub(super) fn log_peer_positions(&self) {
        let Some(disk) = &self.disk else { return };
        for peer in self.topology.numbers().filter(|&node| node != self.number) {
            disk.log_position(peer, *self.peers[peer.as_usize()].log_position.lock());
        }
    }

    /// Has `nodes`, among which this one may be, sync their logs. Returns those that have made durable all that they
    /// held when they were asked, by `deadline`, each with its incarnation.
    pub(crate) async fn sync_logs(
        &self,
        peers: &dyn NodeCommunicator,
        nodes: &[NodeNumber],
        deadline: Instant,
    ) -> Vec<(NodeNumber, Incarnation)> {
        let first = self.disk_reports(peers, nodes, DiskRequest::Sync).await;
        let (mut reports, mut synced, mut pause) = (first.clone(), Vec::new(), POLL_FIRST);
        loop {
            let mut waiting = Vec::new();
            for (node, report) in reports {
                let wanted = first.iter().find(|(asked, _)| *asked == node).map(|(_, first)| first.current);
                let is_same = |wanted: &LogPosition| wanted.incarnation == report.current.incarnation;
                match wanted
                    .filter(is_same)
                    .filter(|&wanted| wanted != LogPosition::default() && report.log == LogState::On)
                {
                    Some(wanted) if report.durable >= wanted => synced.push((node, wanted.incarnation)),
                    Some(_) => waiting.push(node),
                    None => {}
                }
            }
            if waiting.is_empty() || Instant::now() + pause >= deadline {
                return synced;
            }
            sleep(pause).await;
            pause = (2 * pause).min(POLL_MAX);
            reports = self.disk_reports(peers, &waiting, DiskRequest::Report).await;
        }
    }

    /// As [`Self::request_reports`], and remembers the peers' positions.
    pub(super) async fn disk_reports(
        &self,
        peers: &dyn NodeCommunicator,
        nodes: &[NodeNumber],
        request: DiskRequest,
    ) -> Vec<(NodeNumber, DiskReport)> {
        let reports = self.request_reports(peers, nodes, request).await;
        for (node, report) in reports.iter().filter(|(node, _)| *node != self.number) {
            self.note_log_position(*node, report.durable);
        }
        reports
    }

    /// The reports of those of `nodes` that reply. A node of an earlier release has no log and remembers nothing.
    async fn request_reports(
        &self,
        peers: &dyn NodeCommunicator,
        nodes: &[NodeNumber],
        request: DiskRequest,
    ) -> Vec<(NodeNumber, DiskReport)> {
        let (mut reports, mut exchanges) = (Vec::new(), Vec::new());
        for &node in nodes {
            if self.peer_has(node, Release::Second) {
                let mut message = PeerMessage::new();
                message.push(&PeerRequest::Disk(request));
                exchanges.push((node, peers.exchange(node, message)));
            } else if node != self.number {
                reports.push((node, DiskReport::default()));
            } else if let PeerReply::Disk(report) = self.serve_disk(node, request, self.wall.now()) {
                reports.push((node, *report));
            }
        }
        for (node, exchange) in exchanges {
            if let Some(PeerReply::Disk(report)) = exchange.await.replies.pop() {
                reports.push((node, *report));
            }
        }
        reports
    }
}
