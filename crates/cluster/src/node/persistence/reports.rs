//! What nodes tell each other of their logs: how far these have come, and whether a directory is outdated.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, LogPosition, Version};
use ringkv_peer::{
    DiskReport, DiskRequest, LinkState, LogState, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, SlotContent,
    SlotOverview,
};
use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::node::Node;
use crate::replica::{FanOut, Patience, listed};

/// How long to wait before nodes are asked again whether they have synced: at first, and at most.
const POLL_FIRST: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(32);
/// Slots that are discarded before other tasks run.
const DISCARDED_AT_ONCE: usize = 32;

/// Asks nodes, this one included, about their logs.
#[derive(Clone, Copy)]
pub struct LogReports<'a> {
    /// This node, which answers without a link.
    pub node: &'a Node,
    /// The links to the other nodes.
    pub peers: &'a dyn NodeCommunicator,
}

impl LogReports<'_> {
    /// Where keys have one replica, no node can replace an outdated directory. Nodes follow each other's positions all the
    /// same, to warn of one. Runs until it is dropped.
    pub(in crate::node) async fn warn_if_outdated(self, interval: Duration) {
        let (replica, peers) = (&self.node.replica, self.peers);
        let Some(disk) = self.node.persistence.disk() else { return };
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
            for (node, report) in self.ask(&up, DiskRequest::Report).await {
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
                    self.node.persistence.note_log_position(node, report.durable);
                }
            }
        }
    }

    /// Asks the reachable peers that were not asked yet whether this node's directory is outdated. Returns whether
    /// records were dropped.
    pub(in crate::node) async fn check_directory(self) -> bool {
        let (Some(disk), Some(up_to)) = (self.node.persistence.disk(), self.node.persistence.loaded_up_to()) else {
            return false;
        };
        // Without the horizons that it lacks, this node may also have fetched from an excluded one.
        let up_to = up_to.max(Version::last_of(self.node.membership.exclusions().applied().highest()));
        let is_due = |&node: &NodeNumber| {
            node != self.node.replica.number
                && !self.node.persistence.is_directory_checked_with(node)
                && self.peers.link_state(node) == LinkState::Up
        };
        let due: Vec<NodeNumber> = self.node.replica.topology.numbers().filter(is_due).collect();
        let (reports, mut has_dropped) = (self.gather(&due, DiskRequest::Report).await, false);
        for &(node, report) in &reports {
            if report.yours <= disk.position_of(self.node.replica.number) || is_on(Mutation::OldDirectoryIsBelieved) {
                continue;
            }
            self.node.replica.distrust_log();
            disk.note_discard();
            let (peer, kept_in) = (self.node.replica.topology.name(node), disk.set_aside());
            tracing::warn!(peer, kept_in, "the directory is older than a peer remembers; shared keys are fetched anew");
            for slots in self.node.replica.shared_with(node).chunks(DISCARDED_AT_ONCE) {
                for &slot in slots.iter().filter(|&&slot| self.node.replica.syncing.has_forgotten(slot)) {
                    drop(self.node.replica.store.discard(slot, up_to, self.node.replica.wall.now()));
                }
                tokio::task::yield_now().await;
            }
            has_dropped = true;
        }
        for (node, _) in reports {
            self.node.persistence.set_directory_checked_with(node);
        }
        has_dropped
    }

    /// Has `nodes`, among which this one may be, sync their logs. Returns those that have made durable all that they
    /// held when they were asked, by `deadline`, each with its incarnation.
    pub async fn sync(self, nodes: &[NodeNumber], deadline: Instant) -> Vec<(NodeNumber, Incarnation)> {
        let synced = self.sync_until(nodes, deadline, |_| false).await;
        let with_log = synced.into_iter().filter(|(_, report)| report.log == LogState::On);
        with_log.map(|(node, report)| (node, report.current.incarnation)).collect()
    }

    /// The same until these nodes are enough. Those that have no log are among them, since they have nothing to sync.
    pub async fn sync_until(
        self,
        nodes: &[NodeNumber],
        deadline: Instant,
        is_enough: impl Fn(&[(NodeNumber, DiskReport)]) -> bool,
    ) -> Vec<(NodeNumber, DiskReport)> {
        let first = self.gather(nodes, DiskRequest::Sync).await;
        let (mut reports, mut synced, mut pause) = (first.clone(), Vec::new(), POLL_FIRST);
        loop {
            let mut waiting = Vec::new();
            for (node, report) in reports {
                let wanted = first.iter().find(|(asked, _)| *asked == node).map(|(_, first)| first.current);
                let is_same = |wanted: &LogPosition| wanted.incarnation == report.current.incarnation;
                match wanted
                    .filter(is_same)
                    .filter(|&wanted| wanted != LogPosition::default() && report.log != LogState::Unwell)
                {
                    Some(wanted) if report.durable >= wanted => synced.push((node, report)),
                    Some(_) => waiting.push(node),
                    None => {}
                }
            }
            if waiting.is_empty() || is_enough(&synced) || Instant::now() + pause >= deadline {
                return synced;
            }
            sleep(pause).await;
            pause = (2 * pause).min(POLL_MAX);
            reports = self.gather(&waiting, DiskRequest::Report).await;
        }
    }

    /// As [`Self::ask`], and remembers the peers' positions.
    pub(in crate::node) async fn gather(
        self,
        nodes: &[NodeNumber],
        request: DiskRequest,
    ) -> Vec<(NodeNumber, DiskReport)> {
        let reports = self.ask(nodes, request).await;
        for (node, report) in reports.iter().filter(|(node, _)| *node != self.node.replica.number) {
            self.node.persistence.note_report(*node, report);
        }
        reports
    }

    /// The reports of those of `nodes` that reply.
    async fn ask(self, nodes: &[NodeNumber], request: DiskRequest) -> Vec<(NodeNumber, DiskReport)> {
        let replica = &self.node.replica;
        let message = PeerMessage::from(PeerRequest::Disk(request));
        let asked = FanOut::to_all(self.peers, nodes.iter().copied().filter(|&node| node != replica.number), &message);
        let own = nodes
            .contains(&replica.number)
            .then(|| (replica.number, Some(serve(self.node, replica.number, request, replica.wall.now()))));
        let report =
            |(node, reply)| if let Some(PeerReply::Disk(report)) = reply { Some((node, *report)) } else { None };
        own.into_iter().chain(asked.replies(Patience::UntilDown).await).filter_map(report).collect()
    }
}

/// Serves one request of the node `from`.
pub(in crate::node) fn serve(local: &Node, from: NodeNumber, request: DiskRequest, now: UnixMs) -> PeerReply {
    match request {
        DiskRequest::Keys { slot, from: position, since, merged } => {
            held_keys(local, from, (slot, position), (since, merged), now)
        }
        DiskRequest::Slots => SlotOverview::new(|slot| slot_content(local, from, slot)).into_reply(),
        DiskRequest::Report | DiskRequest::Sync => {
            let report = report(local, from);
            if let Some(disk) = local.persistence.disk().filter(|_| request == DiskRequest::Sync) {
                disk.request_sync();
            }
            PeerReply::Disk(Box::new(report))
        }
    }
}

fn report(local: &Node, to: NodeNumber) -> DiskReport {
    let replica = &local.replica;
    let yours = local.persistence.log_position(to);
    let sequence = local.persistence.disk().map_or(0, |disk| disk.appended());
    let current = LogPosition { incarnation: replica.incarnation(), sequence };
    let (log, durable) = match local.persistence.disk() {
        Some(disk) if !disk.is_well() => (LogState::Unwell, disk.position_of(replica.number)),
        Some(disk) if disk.wants_log() => (LogState::On, disk.position_of(replica.number)),
        _ => (LogState::Off, current),
    };
    let cluster_id = local.history.cluster_id();
    let without_positions = DiskReport { log, yours, cluster_id, ..DiskReport::default() };
    if replica.syncing.count() > 0 {
        return without_positions;
    }
    let is_full = local.memory.is_full();
    // Without positions, this node counts for no sync.
    if log == LogState::On && local.persistence.awaits_epoch() {
        return DiskReport { is_full, ..without_positions };
    }
    DiskReport { current, durable, is_full, ..without_positions }
}

/// What [`held_keys`] would show.
fn slot_content(local: &Node, to: NodeNumber, slot: Slot) -> SlotContent {
    let replica = &local.replica;
    match replica.syncing.has_forgotten(slot) {
        true if !replica.syncing.is_loaded() => SlotContent::Syncing,
        true if !local.persistence.is_directory_checked_with(to) => SlotContent::Withheld,
        _ if replica.store.record_count(slot) > 0 => SlotContent::Records,
        true => SlotContent::Syncing,
        false => SlotContent::Empty,
    }
}

fn held_keys(
    local: &Node,
    to: NodeNumber,
    page: (Slot, u32),
    (since, merged): (Hlc, Incarnation),
    now: UnixMs,
) -> PeerReply {
    let replica = &local.replica;
    let is_syncing = replica.syncing.has_forgotten(page.0);
    if is_syncing && (!replica.syncing.is_loaded() || merged == replica.incarnation()) {
        return PeerReply::Syncing;
    }
    if is_syncing && !local.persistence.is_directory_checked_with(to) {
        return PeerReply::Refused("ERR this node does not know yet whether its directory is outdated".to_owned());
    }
    let (page, older_sum) = replica.store.page_since(page, since, now);
    PeerReply::Held { is_syncing, older_sum, next: page.next, records: listed(page.records) }
}
