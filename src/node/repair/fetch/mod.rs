//! Copies what another replica holds, for the catch-up and for anti-entropy.
//!
//! The peer lists the versions of some slots, and this node fetches and merges the records that it lacks. Nothing is
//! pushed, so each node needs to know only what it holds itself. The size of the last replies decides how much is
//! requested at once, and a rate limit how fast.
//!
//! A node that has loaded its disk has only the records listed that are about as new as its own newest one, or newer. Of
//! the older ones it gets a sum. If its own sum differs, the whole slot is listed, so the guess need not be right.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

use super::rate_limiter::RateLimiter;
use crate::node::Node;
use crate::peer::{
    DiskRequest, Intent, ListedRecord, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, PeerResponse, ReadRecord,
    ReadValue, Release, TransactionRequest,
};
use crate::record::Record;
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::store::{CopyResult, NewValue};
use crate::time::UnixMs;
use crate::value::Value;
use crate::version::{Hlc, Incarnation, VERSION_TEXT_BYTES};

/// Slots whose versions are requested at once.
const SLOTS_PER_REQUEST_MAX: usize = 64;
/// The same for a node that has loaded its disk, to which most slots list nothing.
const SUMMED_SLOTS_PER_REQUEST_MAX: usize = 1024;
/// A record that is only summed up counts as so many bytes of a reply, which bounds the work of one request.
const SUMMED_RECORD_BYTES: usize = 256;
/// Records that are fetched at once, if they are small.
const RECORDS_PER_REQUEST_MAX: usize = 256;
/// How many are requested first, while their size is unknown.
const PER_REQUEST_FIRST: usize = 16;
/// Bytes that one reply should have at most: all of them are in memory at once.
const REPLY_BYTES: usize = 4 << 20;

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

    fn list_request(
        &self,
        node: NodeNumber,
        (slot, from): (Slot, u32),
        since: Hlc,
        merged: Incarnation,
    ) -> PeerRequest<'static> {
        match self.purpose == Purpose::CatchUp && self.replica.peer_has(node, Release::Second) {
            true => PeerRequest::Disk(DiskRequest::Keys { slot, from, since, merged }),
            false => PeerRequest::Keys { slot, from },
        }
    }

    /// Merges what `node` holds of `slots`. With each comes the incarnation of an earlier [`FetchResult::Syncing`], or 0.
    pub(super) async fn fetch_slots(&mut self, node: NodeNumber, slots: &[(Slot, Incarnation)]) -> Vec<FetchResult> {
        let mut batch = PeerMessage::new();
        if self.purpose == Purpose::CatchUp {
            batch.push(&PeerRequest::MaxPromise);
        }
        for &(slot, merged) in slots {
            batch.push(&self.list_request(node, (slot, 0), self.since, merged));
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

    /// Notes the transactions that may not be decided at `node`, whose records may be among those that were merged.
    /// Returns whether it has replied.
    pub(in crate::node) async fn fetch_intents(&self, node: NodeNumber) -> bool {
        if !self.replica.peer_has(node, Release::Second) {
            return true;
        }
        let mut message = PeerMessage::new();
        message.push(&PeerRequest::Transaction(TransactionRequest::List));
        let mut replies = self.peers.exchange(node, message).await.replies;
        let Some(PeerReply::Intents(intents)) = replies.pop() else { return false };
        let now = self.replica.wall.now();
        for Intent { ballot, settles, keys } in intents {
            self.replica.store.restore_transaction(ballot, keys.into_iter(), settles, now);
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
            batch.push(&self.list_request(node, (slot, from), since, Incarnation::default()));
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

    /// Fetches records of any slots from the process that has listed them, at the caller's pace. Returns whether all are here.
    pub(in crate::node) async fn fetch_listed(
        &mut self,
        (node, incarnation): (NodeNumber, Incarnation),
        listed: Vec<ListedRecord>,
    ) -> bool {
        // As in a catch-up, undecided transactions are copied with their intents if there is no quorum to decide them.
        let reads_all_held = self.local.membership.is_recovering();
        self.fetch_all(Source { node, incarnation, is_syncing: reads_all_held }, listed)
            .await
            .is_some_and(|page| page.is_complete)
    }

    async fn fetch_all(&mut self, source: Source, mut wanted: Vec<ListedRecord>) -> Option<MergedPage> {
        wanted.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let mut merged = MergedPage { lacking: wanted.len(), is_complete: true };
        let mut rest = wanted.as_slice();
        while !rest.is_empty() {
            let (part, later) = rest.split_at(fitting(rest).min(self.records.count));
            merged.is_complete &= self.fetch(source, part).await?;
            rest = later;
        }
        Some(merged)
    }

    fn is_lacking(&self, slot: Slot, record: &ListedRecord, now: UnixMs) -> bool {
        let ListedRecord { key, version, is_gone, .. } = record;
        let store = &self.replica.store;
        match self.purpose {
            Purpose::Repair if *is_gone => store.is_superseded_by(slot, key, *version),
            Purpose::Repair | Purpose::CatchUp | Purpose::Move => store.needs_copy(slot, key, *version, now),
        }
    }

    /// Fetches records at once. Returns whether all could be stored; `None` if not all were answered. What arrived is
    /// stored in any case, and before the rate limit applies: the tombstone GC relies on a limit for how long a record
    /// is in flight.
    async fn fetch(&mut self, source: Source, wanted: &[ListedRecord]) -> Option<bool> {
        let local = Arc::clone(&self.local);
        let in_flight = local.repairs.begin_fetch();
        let mut batch = PeerMessage::new();
        let has_collections = self.replica.peer_has(source.node, Release::Second);
        for ListedRecord { key, .. } in wanted {
            batch.push(&match source.is_syncing {
                true => PeerRequest::ReadHeld { key },
                false if has_collections => PeerRequest::ReadWhole { key },
                false => PeerRequest::Read { key },
            });
        }
        let PeerResponse { incarnation, replies, .. } = self.peers.exchange(source.node, batch).await;
        // A later process may have lost what was listed, or have loaded an outdated directory.
        if (source.is_syncing || self.purpose == Purpose::Move) && incarnation != source.incarnation {
            return None;
        }
        let is_answered = replies.len() == wanted.len();
        self.records.adjust(wanted.len(), value_bytes(&replies), is_answered);
        let now = self.replica.wall.now();
        let stored =
            wanted.iter().zip(&replies).filter(|(record, reply)| self.store_record(&record.key, reply, now)).count();
        drop(in_flight);
        self.throttle(&replies).await;
        is_answered.then_some(stored == wanted.len())
    }

    /// Stores what the reply to a read shows of `key`. Returns whether nothing of it is missing any more.
    fn store_record(&self, key: &[u8], reply: &PeerReply, now: UnixMs) -> bool {
        match reply {
            PeerReply::Record(record) => match copy_fetched(&self.local, key, record, self.purpose, now) {
                PeerReply::Ok => {
                    self.count(key, record);
                    true
                }
                refusal => {
                    tracing::debug!(?refusal, "cannot take a record of another replica");
                    false
                }
            },
            // Reverted in the meantime, or a tombstone that was dropped.
            PeerReply::Missing => true,
            refusal => {
                tracing::debug!(?refusal, "another replica does not show a record");
                false
            }
        }
    }

    fn count(&self, key: &[u8], record: &ReadRecord) {
        match self.purpose {
            Purpose::Move => _ = self.replica.convergence.records_moved.fetch_add(1, Ordering::Relaxed),
            Purpose::CatchUp => {
                let value_bytes = record.value.as_ref().map_or(0, ReadValue::byte_len);
                self.local.repairs.count_fetched(key.len() + VERSION_TEXT_BYTES + value_bytes);
            }
            Purpose::Repair => {
                self.replica.convergence.repairs_by_anti_entropy.fetch_add(1, Ordering::Relaxed);
            }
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

/// Stores a record that this node has requested from another replica.
fn copy_fetched(local: &Node, key: &[u8], record: &ReadRecord, purpose: Purpose, now: UnixMs) -> PeerReply {
    let replica = &local.replica;
    let ReadRecord { version, expires_at, value } = record;
    if let Err(refusal) = replica.observe_version(*version, *expires_at, now) {
        return refusal;
    }
    let value = match value {
        None => None,
        // Unless it came in chunks, its buffer holds other replies, too.
        Some(ReadValue::Whole(Value::String(string))) if !string.is_unique() => Some(NewValue::Copied(string)),
        Some(ReadValue::Whole(value)) => Some(value.into()),
        Some(ReadValue::Summary(_)) => return PeerReply::Refused("ERR a summary cannot be stored".to_owned()),
    };
    let slot = Slot::of_key(key);
    // Without a quorum no refresh could lift a record above the promises here.
    let ignores_promises =
        || !replica.topology.replicas(slot).contains(replica.number) || local.membership.is_recovering();
    let copied = match purpose == Purpose::Move && ignores_promises() {
        true => replica.store.copy_moved(slot, Record::new(key, value, *expires_at), *version, now),
        false => replica.store.copy_fetched(slot, Record::new(key, value, *expires_at), *version, now),
    };
    match copied {
        CopyResult::Conflict(ballot) if purpose == Purpose::Move => PeerReply::Promised(ballot),
        CopyResult::NeedsRefresh(limit) => {
            replica.forwarded.refresh(vec![Bytes::copy_from_slice(key)]);
            PeerReply::Promised(limit)
        }
        CopyResult::Conflict(_) | CopyResult::Newest | CopyResult::Older(_) => PeerReply::Ok,
    }
}

/// How many items to request at once.
struct AdaptiveBatchSize {
    count: usize,
    max: usize,
}

impl AdaptiveBatchSize {
    fn new(max: usize) -> Self {
        Self { count: PER_REQUEST_FIRST, max }
    }

    /// Adapts to `count` requested items of `bytes` in total: as many as fit by their mean size, but at most twice as
    /// many. Half as many if not all were answered.
    fn adjust(&mut self, count: usize, bytes: usize, is_complete: bool) {
        let fitting = REPLY_BYTES / (bytes / count.max(1)).max(1);
        let next = if is_complete { fitting.min(2 * count) } else { count / 2 };
        // The end of a list is short and says nothing about the right size.
        let is_short = is_complete && count < self.count && next >= count;
        self.count = if is_short { self.count } else { next.clamp(1, self.max) };
    }
}

/// How many of `wanted`, from the first on, fit into one reply; at least one.
fn fitting(wanted: &[ListedRecord]) -> usize {
    let mut bytes = 0_usize;
    let fits = |record: &&ListedRecord| {
        bytes = bytes.saturating_add(record.value_bytes);
        bytes <= REPLY_BYTES
    };
    wanted.iter().take_while(fits).count().max(1)
}

fn listed(reply: &PeerReply) -> &[ListedRecord] {
    match reply {
        PeerReply::Keys { records, .. } | PeerReply::Held { records, .. } => records,
        _ => &[],
    }
}

fn listed_bytes(replies: &[PeerReply]) -> usize {
    let bytes = |record: &ListedRecord| record.key.len() + VERSION_TEXT_BYTES;
    replies.iter().flat_map(listed).map(bytes).sum()
}

fn value_bytes(replies: &[PeerReply]) -> usize {
    let bytes = |reply: &PeerReply| match reply {
        PeerReply::Record(ReadRecord { value: Some(value), .. }) => value.byte_len(),
        _ => 0,
    };
    replies.iter().map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(before: usize, count: usize, bytes: usize, is_complete: bool) -> usize {
        let mut batch_size = AdaptiveBatchSize { count: before, max: RECORDS_PER_REQUEST_MAX };
        batch_size.adjust(count, bytes, is_complete);
        batch_size.count
    }

    #[test]
    fn records_are_fetched_by_their_size() {
        assert_eq!(after(16, 16, 1600, true), 32, "small ones by more and more");
        assert_eq!(after(256, 256, 25_600, true), RECORDS_PER_REQUEST_MAX);
        assert_eq!(after(16, 16, 16 << 20, true), 4, "a few of a megabyte");
        assert_eq!(after(16, 16, 16 << 30, true), 1, "huge ones singly");
        assert_eq!(after(1, 1, 0, true), 2);
        assert_eq!(after(64, 64, 0, false), 32, "fewer when not all came");
        assert_eq!(after(1, 1, 0, false), 1);
    }

    #[test]
    fn a_few_large_values_among_many_small_ones_do_not_come_all_at_once() {
        let record = |value_bytes| ListedRecord { value_bytes, ..ListedRecord::default() };
        let wanted = |sizes: &[usize]| sizes.iter().copied().map(record).collect::<Vec<_>>();
        assert_eq!(fitting(&wanted(&[100; 300])), 300);
        assert_eq!(fitting(&wanted(&[100, 100, REPLY_BYTES, 100])), 2);
        assert_eq!(fitting(&wanted(&[512 << 20, 100])), 1);
        assert_eq!(fitting(&wanted(&[usize::MAX, usize::MAX])), 1);
        assert_eq!(fitting(&wanted(&[1 << 20; 100])), 4);
    }

    #[test]
    fn a_short_end_of_a_list_makes_no_batch_smaller_unless_it_is_large() {
        assert_eq!(after(256, 3, 300, true), 256);
        assert_eq!(after(256, 3, 60 << 20, true), 1);
    }
}
