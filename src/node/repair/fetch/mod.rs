//! Copies what another replica holds, for the catch-up and for anti-entropy.
//!
//! The peer lists the versions of some slots, and this node fetches and merges the records that it lacks (`records.rs`).
//! Nothing is pushed, so each node needs to know only what it holds itself. The size of the last replies decides how much
//! is requested at once (`sizes.rs`), and a rate limit how fast.
//!
//! A node that has loaded its disk has only the records listed that are about as new as its own newest one, or newer. Of
//! the older ones it gets a sum. If its own sum differs, the whole slot is listed, so the guess need not be right.

mod records;
mod sizes;

use std::sync::Arc;

use tokio::time::{Instant, sleep_until};

use super::rate_limiter::RateLimiter;
use crate::ledger::Excerpt;
use crate::mutation::{Mutation, is_on};
use crate::node::Node;
use crate::peer::{
    DiskRequest, Intent, LedgerRequest, ListedRecord, NodeCommunicator, PeerMessage, PeerReply, PeerRequest,
    PeerResponse, Release, SlotContent, SlotOverview, TransactionRequest,
};
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::time::UnixMs;
use crate::version::{Hlc, Incarnation};
use sizes::{AdaptiveBatchSize, RECORDS_PER_REQUEST_MAX, listed, listed_bytes, value_bytes};

/// Slots whose versions are requested at once.
const SLOTS_PER_REQUEST_MAX: usize = 64;
/// The same for a node that has loaded its disk, to which most slots list nothing.
const SUMMED_SLOTS_PER_REQUEST_MAX: usize = 1024;
/// A record that is only summed up counts as so many bytes of a reply, which bounds the work of one request.
const SUMMED_RECORD_BYTES: usize = 256;

/// So many listed records cost as much as one that is fetched.
const LISTED_PER_RECORD: usize = 4;

/// What the copies are for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Purpose {
    /// This node has lost its memory. It fetches tombstones too: the next replica may still hold the values that they
    /// delete.
    CatchUp,
    /// Two replicas differ. A tombstone is fetched only if it replaces something here: digests do not count tombstones,
    /// and replicas would pass useless ones to each other for ever instead of dropping them.
    Repair,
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

/// The process that has listed records.
#[derive(Clone, Copy)]
struct Source {
    node: NodeNumber,
    incarnation: Incarnation,
    is_syncing: bool,
}

/// The result of merging one page of a list.
struct MergedPage {
    /// How many of its records were missing here.
    lacking: usize,
    /// Whether none of them is missing any more.
    is_complete: bool,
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
    limiter: RateLimiter,

    began: Instant,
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
            local,
            replica,
            peers,
            purpose,
            since,
            slots,
            records,
            limiter: RateLimiter::default(),

            began: Instant::now(),
        }
    }

    /// How many slots to pass to [`Self::fetch_slots`] at once.
    pub(super) fn slots_at_once(&self) -> usize {
        self.slots.count
    }

    /// Expects no more that older records are here.
    pub(super) fn list_everything(&mut self) {
        self.since = Hlc::default();
    }

    fn list_request(&self, (slot, from): (Slot, u32), since: Hlc, merged: Incarnation) -> PeerRequest<'static> {
        match self.purpose == Purpose::CatchUp {
            true => PeerRequest::Disk(DiskRequest::Keys { slot, from, since, merged }),
            false => PeerRequest::Keys { slot, from },
        }
    }

    /// Which slots `node` has records of, and which of its processes says so; `None` if it does not reply. Its promises and
    /// intents are taken over as by [`Self::fetch_slots`], since a slot without records may have both. So is its ledger.
    pub(super) async fn fetch_overview(&self, node: NodeNumber) -> Option<(SlotOverview, Incarnation)> {
        if !self.replica.peer_has(node, Release::Fourth) {
            return Some((SlotOverview::new(|_| SlotContent::Records), self.peers.incarnation(node)));
        }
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
    pub(super) async fn fetch_slots(&mut self, node: NodeNumber, slots: &[(Slot, Incarnation)]) -> Vec<FetchResult> {
        let mut batch = PeerMessage::new();
        if self.purpose == Purpose::CatchUp {
            batch.push(&PeerRequest::MaxPromise);
        }
        for &(slot, merged) in slots {
            batch.push(&self.list_request((slot, 0), self.since, merged));
        }
        let PeerResponse { incarnation, mut replies, .. } = self.peers.exchange(node, batch).await;
        if self.purpose == Purpose::CatchUp {
            let clock = replies.drain(..replies.len().min(1)).next();
            match clock {
                Some(PeerReply::Integer(clock)) => self.replica.restore_promises(Hlc(clock), self.replica.wall.now()),
                _ => replies.clear(),
            }
        }
        let summed = slots
            .iter()
            .filter(|_| self.since > Hlc::default())
            .map(|&(slot, _)| self.replica.store.record_count(slot));
        self.slots.adjust(
            slots.len(),
            listed_bytes(&replies) + summed.sum::<usize>() * SUMMED_RECORD_BYTES,
            replies.len() == slots.len(),
        );
        self.throttle(&replies).await;
        if self.purpose == Purpose::CatchUp {
            self.fetch_together(Source { node, incarnation, is_syncing: false }, slots, &mut replies).await;
        }
        let mut results = Vec::with_capacity(slots.len());
        for (&(slot, _), reply) in slots.iter().zip(replies) {
            results.push(self.merge_slot((node, incarnation), slot, reply).await);
        }
        if self.purpose == Purpose::CatchUp && !self.fetch_intents(node).await {
            results.clear();
        }
        results.resize(slots.len(), FetchResult::Failed);
        results
    }

    /// Fetches at once what the lists of all `slots` have and this node lacks, and takes it off the lists. With a round trip for
    /// each slot, a catch-up is slower than clients that make new keys.
    ///
    /// Unless all arrive, the lists keep them, and [`Self::merge_slot`] finds out which slots are complete.
    async fn fetch_together(&mut self, source: Source, slots: &[(Slot, Incarnation)], replies: &mut [PeerReply]) {
        let now = self.replica.wall.now();
        let mut lists = Vec::new();
        for (&(slot, _), reply) in slots.iter().zip(replies) {
            if let PeerReply::Keys { records, .. } | PeerReply::Held { is_syncing: false, records, .. } = reply {
                let lacking: Vec<_> = records.extract_if(.., |record| self.is_lacking(slot, record, now)).collect();
                lists.push((records, lacking));
            }
        }
        let wanted = lists.iter().flat_map(|(_, lacking)| lacking.iter().cloned()).collect();
        if !self.fetch_all(source, wanted).await.is_some_and(|page| page.is_complete) {
            for (records, lacking) in lists {
                records.extend(lacking);
            }
        }
    }

    /// Copies the whole ledger of `node`. Returns whether it has replied.
    pub(in crate::node) async fn fetch_ledger(&self, node: NodeNumber) -> bool {
        if !self.replica.peer_has(node, Release::Fourth) || is_on(Mutation::LedgerIsNotFetched) {
            return true;
        }
        let mut from = 0;
        loop {
            let mut message = PeerMessage::new();
            message.push(&PeerRequest::Ledger(LedgerRequest::List(from)));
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
        let mut message = PeerMessage::new();
        message.push(&PeerRequest::Transaction(TransactionRequest::List));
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

    /// Merges the list of a slot, page by page.
    ///
    /// A record that this node cannot accept does not stop the others from being fetched: it may be refused for hours.
    async fn merge_slot(
        &mut self,
        (node, incarnation): (NodeNumber, Incarnation),
        slot: Slot,
        first: PeerReply,
    ) -> FetchResult {
        let (mut reply, mut merged, mut is_complete) = (first, 0, true);
        let (mut source, mut since, mut sum) = (Source { node, incarnation, is_syncing: false }, self.since, 0_u64);
        loop {
            let (records, next) = match reply {
                PeerReply::Keys { records, next } => {
                    since = Hlc::default();
                    (records, next)
                }
                PeerReply::Held { is_syncing, older_sum, records, next } => {
                    source.is_syncing |= is_syncing;
                    sum = sum.wrapping_add(older_sum);
                    (records, next)
                }
                PeerReply::Syncing => return FetchResult::Syncing(incarnation),
                _ => return FetchResult::Failed,
            };
            let Some(page) = self.merge(source, slot, records).await else { return FetchResult::Failed };
            merged += page.lacking;
            is_complete &= page.is_complete;
            let from = match next {
                Some(from) => from,
                None if since > Hlc::default() && sum != 0 && sum != self.replica.store.sum_before(slot, since) => {
                    since = Hlc::default();
                    0
                }
                None if !is_complete => return FetchResult::Failed,
                None if source.is_syncing => return FetchResult::Syncing(incarnation),
                None => return FetchResult::Merged(merged),
            };
            let mut batch = PeerMessage::new();
            batch.push(&self.list_request((slot, from), since, Incarnation::default()));
            let mut response = self.peers.exchange(node, batch).await;
            self.throttle(&response.replies).await;
            // A position is valid only within one process.
            let page = response.replies.pop().filter(|_| response.incarnation == incarnation);
            reply = page.unwrap_or(PeerReply::Missing);
        }
    }

    /// Fetches the listed records that are missing here; `None` if the peer stopped replying.
    ///
    /// An uncommitted record here counts as missing. It may be reverted here, and at the peer too unless it is read
    /// there.
    async fn merge(&mut self, source: Source, slot: Slot, listed: Vec<ListedRecord>) -> Option<MergedPage> {
        let (now, store) = (self.replica.wall.now(), &self.replica.store);
        let (stepped_at, drift_ms) = (self.replica.last_clock_step().time(), self.replica.config.max_clock_drift_ms);
        // While the clocks are disputed, the record would expire again at once.
        let may_revive = !self.replica.are_clocks_disputed();
        // An expiry within the permitted drift counts as right: the clock may be a little ahead, and the value soon
        // expires elsewhere, too.
        let is_wrong = |expired: UnixMs| expired < stepped_at || expired.0.abs_diff(now.0) > drift_ms;
        let has_expired =
            |record: &ListedRecord| store.expired_at(slot, &record.key, record.version).is_some_and(is_wrong);
        let is_wanted = |record: &ListedRecord| {
            self.is_lacking(slot, record, now) || may_revive && !record.is_gone && has_expired(record)
        };
        let wanted = listed.into_iter().filter(is_wanted).collect();
        self.fetch_all(source, wanted).await
    }

    fn is_lacking(&self, slot: Slot, record: &ListedRecord, now: UnixMs) -> bool {
        let ListedRecord { key, version, is_gone, .. } = record;
        let store = &self.replica.store;
        match self.purpose {
            Purpose::Repair if *is_gone => store.is_superseded_by(slot, key, *version),
            Purpose::Repair | Purpose::CatchUp | Purpose::Move => store.needs_copy(slot, key, *version, now),
        }
    }

    /// Waits until the rate limit allows more than `replies`.
    async fn throttle(&mut self, replies: &[PeerReply]) {
        let records = replies.iter().map(|reply| match reply {
            PeerReply::Record(_) => 1,
            reply => listed(reply).len() / LISTED_PER_RECORD,
        });
        let bytes = listed_bytes(replies) + value_bytes(replies);
        if self.purpose != Purpose::Move
            && let Some(until) = self.limiter.spend(records.sum(), bytes, self.began.elapsed())
        {
            sleep_until(self.began + until).await;
        }
    }
}
