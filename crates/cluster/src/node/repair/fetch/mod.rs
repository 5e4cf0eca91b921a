//! Copies what another replica holds, for the catch-up and for anti-entropy.
//!
//! The peer lists the versions of some slots, and this node fetches and merges the records that it lacks (`records.rs`).
//! Nothing is pushed, so each node needs to know only what it holds itself. The size of the last replies decides how much
//! one request asks for (`sizes.rs`), their delay how many requests are in flight (`window.rs`), and a rate limit how fast they follow.
//!
//! A node that has loaded its disk has only the records listed that are about as new as its own newest one, or newer. Of
//! the older ones it gets a sum. If its own sum differs, the whole slot is listed, so the guess need not be right.

mod in_flight;
mod plan;
mod records;
mod sizes;
mod transfer;

use std::sync::Arc;

use tokio::time::Instant;

use crate::node::Node;
use crate::replica::{Replica, whole_slot};
use in_flight::InFlight;
pub(in crate::node) use in_flight::PAGES_MAX;
use ringkv_base::ledger::Excerpt;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::rate_limiter::RateLimiter;
use ringkv_base::util::sort;
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::{
    DiskRequest, Intent, LedgerRequest, ListedRecord, NodeCommunicator, PeerMessage, PeerReply, PeerRequest,
    PeerResponse, SlotOverview, TransactionRequest,
};

use plan::{Plan, SlotProgress, WantedRecord};
use sizes::{AdaptiveBatchSize, RECORDS_PER_REQUEST_MAX};

/// Slots whose versions are requested at once.
const SLOTS_PER_REQUEST_MAX: usize = 64;
/// The same for a node that has loaded its disk, to which most slots list nothing.
const SUMMED_SLOTS_PER_REQUEST_MAX: usize = 1024;

/// What the copies are for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Purpose {
    /// This node has lost its memory. It fetches tombstones too: the next replica may still hold the values that they
    /// delete.
    CatchUp,
    /// Two replicas differ. A tombstone is fetched only if it replaces something here: digests do not count tombstones,
    /// and replicas would pass useless ones to each other for ever instead of dropping them.
    Repair,
    /// As a repair, before an absent node is excluded or after keys have moved. A key that is newer here than this time
    /// needs nothing, so a busy slot gets done, too.
    Cover(Hlc),
    /// This node is about to keep the slot, or to count for more in it. Each record has to be here in the end.
    Move,
}

/// The result of fetching a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FetchResult {
    /// Everything that the peer shows is merged here; so many records were missing.
    Merged(usize),
    /// The peer is still syncing the slot, in this incarnation. What it has loaded from its disk is merged here.
    Syncing(Incarnation),
    /// The peer did not reply, or this node cannot accept what it has.
    Failed,
}

/// Fetches records from peers, within a rate limit.
pub(in crate::node) struct Fetcher {
    local: Arc<Node>,
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    purpose: Purpose,
    /// Records before this time are probably here already.
    since: Hlc,
    slots: AdaptiveBatchSize,
    records: AdaptiveBatchSize,
    in_flight: InFlight,
    limiter: RateLimiter,
    /// No request is sent before this time.
    throttled_until: Instant,
}

impl Fetcher {
    pub(in crate::node) fn new(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>, purpose: Purpose) -> Self {
        let replica = Arc::clone(&local.replica);
        let loaded = local.persistence.loaded_up_to().filter(|_| purpose == Purpose::CatchUp);
        let slots_max = if loaded.is_some() { SUMMED_SLOTS_PER_REQUEST_MAX } else { SLOTS_PER_REQUEST_MAX };
        let (slots, records) = (AdaptiveBatchSize::new(slots_max), AdaptiveBatchSize::new(RECORDS_PER_REQUEST_MAX));
        let loaded_at = loaded.unwrap_or_default().hlc().wall();
        let since = Hlc::first_of(UnixMs(loaded_at.0.saturating_sub(replica.config.request_timeout_ms)));
        Self {
            in_flight: InFlight::new(replica.config.request_timeout(), local.memory.fetch_bytes_max()),
            local,
            replica,
            peers,
            purpose,
            since,
            slots,
            records,
            limiter: RateLimiter::new(transfer::BURST, Instant::now()),
            throttled_until: Instant::now(),
        }
    }

    /// How many pages of a list it takes to fill a round trip to the last peer.
    pub(in crate::node) fn pages_at_once(&self) -> u32 {
        self.in_flight.pages()
    }

    /// Expects no more that older records are here.
    pub(super) fn list_everything(&mut self) {
        self.since = Hlc::default();
    }

    /// Which slots `node` has records of, and which of its processes says so; `None` if it does not reply. Its promises and
    /// intents are taken over as by [`Self::fetch_slots`], since a slot without records may have both. So is its ledger.
    pub(super) async fn fetch_overview(&self, node: NodeNumber) -> Option<(SlotOverview, Incarnation)> {
        let mut batch = PeerMessage::new();
        batch.push(&PeerRequest::Disk(DiskRequest::Slots));
        batch.push(&PeerRequest::MaxPromise);
        let PeerResponse { incarnation, mut replies, .. } = self.peers.exchange(node, batch).await;
        let PeerReply::Integer(clock) = replies.pop()? else { return None };
        let overview = SlotOverview::from_reply(replies.pop()?)?;
        self.replica.restore_promises(Hlc(clock), self.replica.wall.now());
        (self.fetch_ledger(node).await && self.fetch_intents(node).await).then_some((overview, incarnation))
    }

    /// Merges what `node` holds of `slots`. With each comes the incarnation of an earlier [`FetchResult::Syncing`], or 0.
    ///
    /// Returns the results of the first slots: of at least one, and of all that it could begin before `deadline`. A record that
    /// this node cannot accept does not stop the others from being fetched, since it may be refused for hours.
    pub(super) async fn fetch_slots(
        &mut self,
        node: NodeNumber,
        slots: impl Iterator<Item = (Slot, Incarnation)>,
        deadline: Option<Instant>,
    ) -> Vec<FetchResult> {
        let mut plan = Plan::new(node, None);
        plan.since = self.since;
        plan.waiting.extend(slots);
        self.transfer(&mut plan, deadline).await;
        self.fetch_older_records(&mut plan).await;
        let lacks_intents = self.purpose == Purpose::CatchUp && !self.fetch_intents(node).await;
        let result = |progress: &SlotProgress| match plan.incarnation {
            _ if progress.has_failed || lacks_intents => FetchResult::Failed,
            Some(incarnation) if progress.is_syncing => FetchResult::Syncing(incarnation),
            _ => FetchResult::Merged(progress.lacking),
        };
        plan.begun.iter().map(result).collect()
    }

    /// Has those slots of a finished plan listed whole whose older records have another sum here.
    async fn fetch_older_records(&mut self, plan: &mut Plan) {
        let mut differing = Vec::new();
        for progress in plan.begun.iter_mut().filter(|progress| progress.older_sum != 0) {
            if progress.older_sum != whole_slot::sum_before(&self.replica, progress.slot, plan.since).await {
                differing.push(progress);
            }
            tokio::task::coop::consume_budget().await;
        }
        let mut whole = Plan::new(plan.node, plan.incarnation);
        whole.waiting.extend(differing.iter().map(|progress| (progress.slot, Incarnation::default())));
        self.transfer(&mut whole, None).await;
        for (place, progress) in differing.into_iter().enumerate() {
            match whole.begun.get(place) {
                Some(listed) => *progress = SlotProgress { lacking: progress.lacking + listed.lacking, ..*listed },
                None => progress.has_failed = true,
            }
        }
    }

    /// Fetches records of any slots from the process that has listed them, at the caller's pace. Returns whether all are here.
    pub(in crate::node) async fn fetch_listed(
        &mut self,
        (node, incarnation): (NodeNumber, Incarnation),
        mut records: Vec<ListedRecord>,
    ) -> bool {
        // As in a catch-up, undecided transactions are copied with their intents if there is no quorum to decide them.
        let reads_held = self.local.membership.is_recovering();
        sort::by(&mut records, |one, other| one.key.cmp(&other.key));
        let mut plan = Plan::new(node, Some(incarnation));
        plan.wanted.extend(records.into_iter().map(|listed| WantedRecord { listed, place: None, reads_held }));
        self.transfer(&mut plan, None).await;
        plan.is_complete
    }

    /// Copies the whole ledger of `node`. Returns whether it has replied.
    pub(in crate::node) async fn fetch_ledger(&self, node: NodeNumber) -> bool {
        if is_on(Mutation::LedgerIsNotFetched) {
            return true;
        }
        let mut from = 0;
        loop {
            let message = PeerMessage::from(PeerRequest::Ledger(LedgerRequest::List(from)));
            match self.merge_excerpt(self.peers.exchange(node, message).await.replies.pop()) {
                None => return false,
                Some(0) => return true,
                Some(next) => from = next,
            }
        }
    }

    /// Stores the excerpt of a ledger that a reply has, if any, and returns where its next page begins.
    fn merge_excerpt(&self, reply: Option<PeerReply>) -> Option<usize> {
        let PeerReply::Text(bytes) = reply? else { return None };
        let excerpt = Excerpt::decode(&bytes)?;
        self.replica.store.ledger_view().merge(&excerpt);
        Some(excerpt.next)
    }

    /// Notes the transactions that may not be decided at `node`, whose records may be among those that were merged.
    /// Returns whether it has replied.
    pub(in crate::node) async fn fetch_intents(&self, node: NodeNumber) -> bool {
        let message = PeerMessage::from(PeerRequest::Transaction(TransactionRequest::List));
        let mut replies = self.peers.exchange(node, message).await.replies;
        let Some(PeerReply::Intents(intents)) = replies.pop() else { return false };
        let now = self.replica.wall.now();
        // A catch-up merges no record of a transaction whose keys are all elsewhere, and would not be told of its end.
        let is_kept = |key: &[u8]| self.replica.topology.replicas(Slot::of_key(key)).contains(self.replica.number);
        let is_needed = |intent: &Intent| self.purpose == Purpose::Move || intent.keys.iter().any(|key| is_kept(key));
        for intent in intents.into_iter().filter(is_needed) {
            self.replica.restore_intent(intent, now);
        }
        true
    }
}
