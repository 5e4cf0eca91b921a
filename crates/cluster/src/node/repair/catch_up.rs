//! Catch-up after a start, or after this node has fallen behind: fetches what the other replicas hold until every slot is
//! in sync.
//!
//! A plain rule (`is_in_sync`) decides which slots are in sync; this task gathers what the rule needs. It asks a replica
//! which slots have records, compares their lists of versions, and fetches only what is missing or older
//! here (`fetch/mod.rs`). It waits for as long as the rule does not hold, since no time proves that a write is not missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::version::Incarnation;
use ringkv_peer::{LinkState, NodeCommunicator, PeerMessage, PeerRequest, SlotContent};
use smallvec::SmallVec;
use tokio::time::{Instant, sleep, timeout_at};

use super::fetch::{FetchResult, Fetcher, Purpose};
use crate::disk::ACCEPT_DAMAGE;
use crate::node::{LogReports, Node};
use crate::replica::{FanOut, IntactLog, Patience, Replica, SourceState, SyncingSpan, is_in_sync};

/// Syncing replicas are asked again only every so many rounds while another replica was not fetched yet.
const REPEAT_ROUNDS: u32 = 10;
/// How long to wait after a round that brought nothing.
const RETRY: Duration = Duration::from_millis(100);
/// For how long slots are fetched before those that are complete begin to count.
const PORTION: Duration = Duration::from_secs(1);

/// Catches up now, and anew whenever this node falls behind, until it is dropped.
pub(in crate::node) async fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>) {
    let syncing = &local.replica.syncing;
    loop {
        // While writes are being declined, each catch-up would end at once.
        while syncing.take_setback() {
            sleep(RETRY).await;
        }
        tokio::select! {
            biased;
            () = syncing.until_setback() => {}
            () = catch_up(&local, &peers) => {
                if let Some(disk) = local.persistence.disk() {
                    disk.close_damage();
                }
                syncing.until_setback().await;
            }
        }
    }
}

/// Runs until every slot of this node is in sync.
async fn catch_up(local: &Arc<Node>, peers: &Arc<dyn NodeCommunicator>) {
    let replica = &local.replica;
    if replica.syncing.count() == 0 {
        local.repairs.end_sync(local.repairs.sync_progress().ended.unwrap_or_else(|| replica.wall.now()));
        return;
    }
    let began = Instant::now();
    let mut state = CatchUpState::new(local, Arc::clone(peers));
    state.wait_for_writes_in_flight(began).await;
    while replica.syncing.count() > 0 {
        let changed = replica.awaited_upgrade().is_none() && state.round().await;
        if !changed && replica.syncing.count() > 0 {
            state.report_wait();
            // Woken early when a link comes up.
            let _ = timeout_at(Instant::now() + RETRY, replica.cluster_changed.notified()).await;
        }
    }
    local.repairs.end_sync(replica.wall.now());
    tracing::info!(seconds = began.elapsed().as_secs_f64(), records = replica.store.counts().records, "caught up");
    replica.cluster_changed.notify_waiters();
    notify_peers(replica, peers.as_ref()).await;
    // These copies may replace those of a disk that was lost, and without a log the next snapshot may be an hour away.
    if local.repairs.sync_progress().records_fetched > 0
        && let Err(error) = local.persistence.make_durable().await
    {
        tracing::warn!(error, "the records that were fetched are not on the disk yet");
    }
}

/// Tells the peers at once that this node is in sync. Any request does, since the watermark ahead of it says so.
async fn notify_peers(replica: &Replica, peers: &dyn NodeCommunicator) {
    let up = replica.topology.numbers().filter(|&node| peers.link_state(node) == LinkState::Up);
    let message = PeerMessage::from(PeerRequest::Clock);
    // A peer that does not reply learns it from the next watermark or handshake.
    FanOut::to_all(peers, up, &message).replies(Patience::UntilDown).await;
}

/// What is known about each slot at each node so far.
struct CatchUpState {
    local: Arc<Node>,
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    /// By slot, then in the order of its replicas.
    sources: Vec<SourceState>,
    /// For each node that was asked, the slots that may still be needed from it. So a round in which this node only waits
    /// for another one visits no slots.
    open_slots: BTreeMap<NodeNumber, Vec<Slot>>,
    /// The number of the current round.
    round: u32,
    /// The members that are not waited for: an operator has declared them dead, or they hold nothing of this cluster.
    lost: Vec<NodeNumber>,
    /// Whether this node's files have lost something, so that only a replica that is in sync can show what that was.
    is_damaged: bool,
    /// What the log last said that this node waits for, and when.
    last_report: Option<(String, Instant)>,
    fetcher: Fetcher,
}

impl CatchUpState {
    fn new(local: &Arc<Node>, peers: Arc<dyn NodeCommunicator>) -> Self {
        let replica = &local.replica;
        let replicas = replica.topology.ring.replicas();
        Self {
            sources: vec![SourceState::Unfetched; usize::from(SLOT_COUNT) * replicas],
            open_slots: BTreeMap::new(),
            round: 0,
            lost: Vec::new(),
            is_damaged: local.persistence.disk().is_some_and(|disk| disk.has_open_damage())
                && !is_on(Mutation::DamagedCopiesAreMerged),
            last_report: None,
            fetcher: Fetcher::new(Arc::clone(local), Arc::clone(&peers), Purpose::CatchUp),
            local: Arc::clone(local),
            replica: Arc::clone(replica),
            peers,
        }
    }

    /// Waits for writes that this node has declined, or an earlier incarnation has acknowledged, and that may still be in
    /// flight to others. After `request_timeout` they have arrived or failed. There is nothing to wait for if no other
    /// replica holds anything that counts, as when the whole cluster starts.
    async fn wait_for_writes_in_flight(&mut self, began: Instant) {
        let deadline = began + self.replica.config.request_timeout();
        let replica = Arc::clone(&self.replica);
        let mut recorded = None;
        loop {
            let changed = replica.cluster_changed.notified();
            let empty: Vec<_> = replica.topology.numbers().filter(|&node| replica.was_peer_empty(node)).collect();
            if recorded.as_ref() != Some(&empty) {
                self.record_empty_nodes(&empty);
                recorded = Some(empty);
            }
            if replica.syncing.count() == 0 || timeout_at(deadline, changed).await.is_err() {
                break;
            }
        }
        self.sources.fill(SourceState::Unfetched);
    }

    /// Treats nodes that were empty at any time since this one started as empty all the time. So soon after the start
    /// no more than N-W of them could have been empty one after the other, and still have caught up in between.
    fn record_empty_nodes(&mut self, empty: &[NodeNumber]) {
        let all_along = SyncingSpan { incarnation: Incarnation::default(), first_round: 0, last_round: u32::MAX };
        let replica = Arc::clone(&self.replica);
        for slot in self.replica.syncing.iter().collect::<Vec<_>>() {
            for &node in replica.topology.replicas(slot).iter().filter(|node| empty.contains(node)) {
                *self.source(slot, node) = SourceState::Syncing(all_along);
            }
            self.check_in_sync(slot);
        }
    }

    /// Asks every reachable node once for what is still needed from it. Returns whether anything new was learned.
    async fn round(&mut self) -> bool {
        self.round += 1;
        if (LogReports { node: &self.local, peers: &*self.peers }).check_directory().await {
            // What was merged so far may have been dropped as well.
            self.sources.fill(SourceState::Unfetched);
            self.open_slots.clear();
            self.fetcher.list_everything();
        }
        let (mut changed, replica) = (false, Arc::clone(&self.replica));
        let topology = &*replica.topology;
        self.lost = self.local.membership.state().dead().to_vec();
        self.lost.extend(topology.numbers().filter(|&node| self.local.history.is_peer_separate(node)));
        if !self.lost.is_empty() {
            replica.syncing.iter().for_each(|slot| self.check_in_sync(slot));
        }
        for node in topology.numbers() {
            if node == self.replica.number
                || self.peers.link_state(node) == LinkState::Down
                || !self.local.persistence.is_directory_checked_with(node)
            {
                continue;
            }
            changed |= self.fetch_from(node).await;
        }
        self.rely_on_log() || changed
    }

    /// Merges what is still needed from `node`. Returns whether anything new was learned.
    async fn fetch_from(&mut self, node: NodeNumber) -> bool {
        let mut open = self.open_slots.remove(&node).unwrap_or_else(|| self.replica.shared_with(node).to_vec());
        open.retain(|&slot| self.replica.syncing.contains(slot) && *self.source(slot, node) != SourceState::Merged);
        let wanted: Vec<Slot> = open.iter().copied().filter(|&slot| self.is_worth_asking(slot, node)).collect();
        self.open_slots.insert(node, open);
        if wanted.is_empty() {
            return false;
        }
        let Some((overview, incarnation)) = self.fetcher.fetch_overview(node).await else { return false };
        let mut changed = false;
        let mut to_list = Vec::new();
        for slot in wanted {
            match overview.content_of(slot) {
                SlotContent::Empty => changed |= self.record(slot, node, FetchResult::Merged(0)),
                SlotContent::Syncing => changed |= self.record(slot, node, FetchResult::Syncing(incarnation)),
                SlotContent::Withheld => {}
                SlotContent::Records => to_list.push(slot),
            }
        }
        self.fetch_slots(node, &to_list).await || changed
    }

    /// Whether `node` was not fetched yet, or was syncing: it may be in sync by now, and once all others were asked, it
    /// matters whether it is still syncing.
    fn is_worth_asking(&self, slot: Slot, node: NodeNumber) -> bool {
        match self.sources[self.position(slot, node)] {
            SourceState::Merged => false,
            SourceState::Unfetched => true,
            SourceState::Syncing(_) => {
                self.round.is_multiple_of(REPEAT_ROUNDS)
                    || !self.replica.syncing.has_forgotten(slot)
                    || !self.others(slot).contains(&SourceState::Unfetched)
            }
        }
    }

    /// Merges what `node` holds of `slots`. Returns whether anything new was learned.
    async fn fetch_slots(&mut self, node: NodeNumber, slots: &[Slot]) -> bool {
        let mut changed = false;
        let merged = |&slot: &Slot| match self.sources[self.position(slot, node)] {
            SourceState::Syncing(span) => (slot, span.incarnation),
            SourceState::Merged | SourceState::Unfetched => (slot, Incarnation::default()),
        };
        let wanted: Vec<_> = slots.iter().map(merged).collect();
        let mut rest = wanted.as_slice();
        while !rest.is_empty() && self.peers.link_state(node) == LinkState::Up {
            let results = self.fetcher.fetch_slots(node, rest.iter().copied(), Some(Instant::now() + PORTION)).await;
            for (&(slot, _), &result) in rest.iter().zip(&results) {
                changed |= self.record(slot, node, result);
            }
            rest = &rest[results.len()..];
        }
        changed
    }

    /// Notes what `node` has shown of `slot`. Returns whether that is new.
    fn record(&mut self, slot: Slot, node: NodeNumber, result: FetchResult) -> bool {
        let source = match result {
            FetchResult::Merged(_) => SourceState::Merged,
            FetchResult::Syncing(incarnation) => self.still_syncing(slot, node, incarnation),
            FetchResult::Failed => return false,
        };
        let before = std::mem::replace(self.source(slot, node), source);
        self.check_in_sync(slot);
        std::mem::discriminant(&before) != std::mem::discriminant(&source)
    }

    /// Marks `slot` as in sync if enough is known.
    fn check_in_sync(&self, slot: Slot) {
        let replica = &self.replica;
        let sources = self.others(slot);
        // A slot that has only fallen behind is one of the replicas that it needs.
        let needed = replica.topology.quorum.catch_up_quorum() - u16::from(!replica.syncing.has_forgotten(slot));
        if is_in_sync(&sources, needed) && !self.awaits_whole_replica(&sources) {
            replica.syncing.set_in_sync(slot);
        }
    }

    /// Whether these other replicas of a slot may all be damaged, too. A whole one catches up without waiting for this node.
    fn awaits_whole_replica(&self, sources: &[SourceState]) -> bool {
        self.is_damaged && !sources.is_empty() && !sources.contains(&SourceState::Merged)
    }

    fn is_away(&self, node: NodeNumber) -> bool {
        node != self.replica.number && self.peers.link_state(node) == LinkState::Down && !self.lost.contains(&node)
    }

    /// Lets an intact log stand in for a replica that is away. Returns whether it does so for further slots.
    ///
    /// Other replicas with data have to agree that the directory is not outdated, since nobody is asked that afterwards.
    fn rely_on_log(&self) -> bool {
        let replica = &self.replica;
        let Some(ceiling) = replica.syncing.intact_ceiling() else { return false };
        let is_witness = |&node: &NodeNumber| {
            node != replica.number
                && self.peers.link_state(node) == LinkState::Up
                && self.local.persistence.is_directory_checked_with(node)
                && !replica.was_peer_empty(node)
        };
        let witnesses: Vec<_> = replica.topology.numbers().filter(is_witness).collect();
        let away: Vec<_> = replica.topology.numbers().filter(|&node| self.is_away(node)).collect();
        let witnesses_min = usize::from(replica.topology.quorum.catch_up_quorum() - 1).max(1);
        let may_rely = |&slot: &Slot| {
            let replicas = replica.topology.replicas(slot);
            replica.syncing.has_forgotten(slot)
                && replicas.iter().any(|node| away.contains(node))
                && replicas.iter().filter(|node| witnesses.contains(node)).count() >= witnesses_min
        };
        let slots: Vec<Slot> = replica.syncing.iter().filter(may_rely).collect();
        if slots.is_empty() {
            return false;
        }
        tracing::info!(slots = slots.len(), "the log is intact, so it stands in for a replica that is away");
        IntactLog(replica).rely_on(&slots, ceiling);
        for slot in slots {
            self.check_in_sync(slot);
        }
        true
    }

    /// Logs what this node waits for, when that has changed and once in each `sync_timeout`.
    fn report_wait(&mut self) {
        let Some(wait) = self.describe_wait() else { return };
        let interval = self.replica.config.sync_timeout().unwrap_or(Duration::MAX);
        let is_known = |(reported, at): &(String, Instant)| *reported == wait && at.elapsed() < interval;
        if !self.last_report.as_ref().is_some_and(is_known) {
            tracing::warn!("{wait}");
            self.last_report = Some((wait, Instant::now()));
        }
    }

    /// What this node waits for and how an operator can end the wait, if it may not end by itself.
    fn describe_wait(&self) -> Option<String> {
        let replica = &self.replica;
        let is_needed = |node| replica.shared_with(node).iter().any(|&slot| replica.syncing.contains(slot));
        let awaited = replica.topology.numbers().filter(|&node| self.is_away(node) && is_needed(node));
        let names = awaited.map(|node| replica.topology.name(node)).collect::<Vec<_>>().join(",");
        if !names.is_empty() {
            return Some(format!(
                "this node waits for {names}, which may have writes that no other node has; start them, or if they \
                 are lost for good, go on with `ringkv recover --dead {names}`"
            ));
        }
        (self.is_damaged && self.round > REPEAT_ROUNDS).then(|| {
            format!(
                "this node has found damaged files, and waits for a replica that is in sync; if all replicas are \
                 damaged, restore a backup, or restart them with a file named {ACCEPT_DAMAGE} in their directories \
                 to merge what is left"
            )
        })
    }

    /// The state of a node that is syncing. A process that was syncing before has been so all the time.
    fn still_syncing(&mut self, slot: Slot, node: NodeNumber, incarnation: Incarnation) -> SourceState {
        let last_round = self.round;
        let first_round = match *self.source(slot, node) {
            SourceState::Syncing(span) if span.incarnation == incarnation => span.first_round,
            SourceState::Syncing(_) | SourceState::Merged | SourceState::Unfetched => last_round,
        };
        SourceState::Syncing(SyncingSpan { incarnation, first_round, last_round })
    }

    /// What is known about the other replicas of `slot`.
    fn others(&self, slot: Slot) -> SmallVec<[SourceState; 4]> {
        let replicas = self.replica.topology.replicas(slot);
        let mut others = SmallVec::new();
        for (node, &source) in replicas.iter().zip(&self.sources[slot.as_usize() * replicas.len()..]) {
            if *node != self.replica.number && !self.lost.contains(node) {
                others.push(source);
            }
        }
        others
    }

    fn source(&mut self, slot: Slot, node: NodeNumber) -> &mut SourceState {
        let position = self.position(slot, node);
        &mut self.sources[position]
    }

    fn position(&self, slot: Slot, node: NodeNumber) -> usize {
        let replicas = self.replica.topology.replicas(slot);
        let place = replicas.iter().position(|&replica| replica == node);
        slot.as_usize() * replicas.len() + place.expect("the catch-up begins anew with each topology")
    }
}
