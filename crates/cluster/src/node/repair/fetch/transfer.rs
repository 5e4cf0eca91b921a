//! Carries out a [`Plan`] with a window of requests in flight.
//!
//! Records are requested before further lists, so no more of them wait than one window has listed. The rate limit delays
//! only requests: the tombstone GC relies on a limit for how long a record is in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::memory::working::POLL_INTERVAL;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::sort;
use ringkv_base::version::Hlc;
use ringkv_peer::{DiskRequest, Exchange, ListedRecord, PeerMessage, PeerReply, PeerRequest};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use super::in_flight::Share;
use super::plan::{ListRange, Plan, SlotProgress, WantedRecord};
use super::sizes::{listed, listed_bytes, value_bytes};
use super::{Fetcher, Purpose};
use crate::node::repair::large_values::DeltaQuery;
use crate::node::repair::progress::{FetchGuard, Repairs};

/// A record that is only summed up counts as so many bytes of a reply, which bounds the work of one request.
const SUMMED_RECORD_BYTES: usize = 256;
/// Of a larger slot, one reply sums up about so many records.
const SUMMED_RECORDS_MAX: usize = 1024;
/// So many listed records cost as much as one that is fetched.
const LISTED_PER_RECORD: usize = 4;
/// A node copies from its peers at most so fast. That is enough for a million small records in well under a minute, and a fraction
/// of what a link carries.
const BYTES_PER_SECOND: u64 = 32 << 20;
const RECORDS_PER_SECOND: u64 = 100_000;
/// After a rest, so much time's worth may be copied at once.
pub(super) const BURST: Duration = Duration::from_millis(100);

/// A request in flight.
struct Request<'a> {
    subject: Subject<'a>,
    exchange: Exchange,
    share: Share,
    sent_at: Instant,
}

enum Subject<'a> {
    Lists(Vec<ListRange>),
    Records(Vec<WantedRecord>, Vec<Option<DeltaQuery>>, FetchGuard<'a>),
}

impl Fetcher {
    /// Works until all that it has begun is done. It begins no further slot after `deadline`, or after a failure of the link.
    pub(super) async fn transfer(&mut self, plan: &mut Plan, deadline: Option<Instant>) {
        let local = Arc::clone(&self.local);
        let mut in_flight = VecDeque::new();
        loop {
            while plan.has_requests() && self.in_flight.has_room() && Instant::now() >= self.throttled_until {
                // Lists take no room, so a node that turns out to lack no value catches up without any.
                let wants_values = || plan.wanted.iter().any(|record| !record.listed.is_gone);
                if local.memory.wake_cooling() || self.replica.declines_values() && wants_values() {
                    self.throttled_until = Instant::now() + POLL_INTERVAL;
                    break;
                }
                if plan.wanted.front().is_some_and(|record| local.large_values.needs_staging(&record.listed)) {
                    // That takes long, and no reply may wait for it.
                    if !in_flight.is_empty() {
                        break;
                    }
                    if !self.stage_first(plan).await {
                        continue;
                    }
                }
                in_flight.push_back(self.send(plan, &local.repairs));
            }
            match in_flight.pop_front() {
                Some(request) => self.receive(plan, request).await,
                None if plan.has_requests() => sleep_until(self.throttled_until).await,
                None => return,
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) && !plan.begun.is_empty() {
                plan.waiting.clear();
            }
        }
    }

    /// Stages the large value of the first wanted record. If that fails, it takes the record off the plan and returns false.
    async fn stage_first(&mut self, plan: &mut Plan) -> bool {
        let large_values = &self.local.large_values;
        let WantedRecord { ref listed, place, .. } = plan.wanted[0];
        let bytes = large_values.missing_bytes(listed);
        let is_staged = large_values.stage(&*self.peers, plan.node, &listed.key).await.is_some();
        if is_staged {
            self.spend(0, bytes);
        } else {
            plan.wanted.pop_front();
            plan.fail(place);
        }
        is_staged
    }

    fn send<'a>(&mut self, plan: &mut Plan, repairs: &'a Repairs) -> Request<'a> {
        let (message, bytes, subject) = if plan.wanted.is_empty() {
            let ranges = plan.take_ranges(self.slots.count);
            (self.request_lists(plan, &ranges), self.slots.expected_bytes(ranges.len()), Subject::Lists(ranges))
        } else {
            let wanted = plan.take_records(self.records.count, self.in_flight.reply_bytes());
            let bytes = wanted.iter().map(|record| record.listed.value_bytes).fold(0, usize::saturating_add);
            let (message, queries) = self.request_records(&wanted);
            (message, bytes, Subject::Records(wanted, queries, repairs.begin_fetch()))
        };
        let exchange = self.peers.exchange(plan.node, message);
        Request { subject, exchange, share: self.in_flight.add(bytes), sent_at: Instant::now() }
    }

    async fn receive(&mut self, plan: &mut Plan, request: Request<'_>) {
        let mut response = request.exchange.await;
        let is_answered =
            response.fault.is_none() && *plan.incarnation.get_or_insert(response.incarnation) == response.incarnation;
        self.in_flight.remove(request.share, is_answered.then(|| request.sent_at.elapsed()));
        if !is_answered {
            response.replies.clear();
            plan.waiting.clear();
        }
        self.spend_budget(&response.replies);
        match request.subject {
            Subject::Lists(ranges) => self.note_lists(plan, &ranges, response.replies),
            Subject::Records(wanted, queries, _guard) => {
                self.store_records(plan, &wanted, queries, response.replies).await;
            }
        }
        // The replies of a whole window may be there already.
        yield_now().await;
    }

    fn request_lists(&self, plan: &Plan, ranges: &[ListRange]) -> PeerMessage {
        let mut message = PeerMessage::new();
        if self.purpose == Purpose::CatchUp {
            message.push(&PeerRequest::MaxPromise);
        }
        for &ListRange { place, from, .. } in ranges {
            let SlotProgress { slot, merged, .. } = plan.begun[place];
            message.push(&match self.purpose == Purpose::CatchUp {
                true => PeerRequest::Disk(DiskRequest::Keys { slot, from, since: plan.since, merged }),
                false => PeerRequest::Keys { slot, from },
            });
        }
        message
    }

    fn note_lists(&mut self, plan: &mut Plan, ranges: &[ListRange], mut replies: Vec<PeerReply>) {
        if self.purpose == Purpose::CatchUp && !replies.is_empty() {
            match replies.remove(0) {
                PeerReply::Integer(clock) => self.replica.restore_promises(Hlc(clock), self.replica.wall.now()),
                _ => replies.clear(),
            }
        }
        let mut bytes = listed_bytes(&replies);
        if plan.since > Hlc::default() {
            let counts = ranges.iter().map(|range| self.replica.store.record_count(plan.begun[range.place].slot));
            bytes += counts.map(|count| count.min(SUMMED_RECORDS_MAX)).sum::<usize>() * SUMMED_RECORD_BYTES;
        }
        self.slots.adjust(ranges.len(), bytes, replies.len() == ranges.len());
        replies.resize(ranges.len(), PeerReply::Missing);
        for (&range, reply) in ranges.iter().zip(replies) {
            self.note_page(plan, range, reply);
        }
    }

    /// Adds to the plan what one page lists and this node lacks, and the pages after it.
    fn note_page(&self, plan: &mut Plan, range: ListRange, reply: PeerReply) {
        let progress = &mut plan.begun[range.place];
        let (mut records, next) = match reply {
            PeerReply::Keys { records, next } => (records, next),
            PeerReply::Held { is_syncing, older_sum, records, next } => {
                progress.is_syncing |= is_syncing;
                progress.older_sum = progress.older_sum.wrapping_add(older_sum);
                (records, next)
            }
            PeerReply::Syncing => {
                progress.is_syncing = true;
                return;
            }
            _ => return plan.fail(Some(range.place)),
        };
        let now = self.replica.wall.now();
        records.retain(|record| {
            self.is_lacking(progress.slot, record, now) || self.has_expired_wrongly(progress.slot, record, now)
        });
        sort::by(&mut records, |one, other| one.key.cmp(&other.key));
        progress.lacking += records.len();
        let reads_held = progress.is_syncing;
        plan.wanted.extend(records.into_iter().map(|listed| WantedRecord {
            listed,
            place: Some(range.place),
            reads_held,
        }));
        if let Some(next) = next {
            plan.continue_range(range, next, self.in_flight.pages());
        }
    }

    /// An uncommitted record here counts as lacking. It may be reverted here, and at the peer too unless it is read there.
    fn is_lacking(&self, slot: Slot, record: &ListedRecord, now: UnixMs) -> bool {
        let ListedRecord { key, version, is_gone, .. } = record;
        let store = &self.replica.store;
        match self.purpose {
            Purpose::Cover(up_to) if store.version_of(slot, key).is_some_and(|own| own.hlc() > up_to) => false,
            Purpose::Repair | Purpose::Cover(_) if *is_gone => store.is_superseded_by(slot, key, *version),
            Purpose::Repair | Purpose::Cover(_) | Purpose::CatchUp | Purpose::Move => {
                store.needs_copy(slot, key, *version, now)
            }
        }
    }

    /// Whether the peer has a value that has expired here by a wrong clock.
    fn has_expired_wrongly(&self, slot: Slot, record: &ListedRecord, now: UnixMs) -> bool {
        let replica = &self.replica;
        // An expiry within the permitted drift counts as right: the clock may be a little ahead, and the value soon
        // expires elsewhere, too.
        let is_wrong = |expired: UnixMs| {
            expired < replica.last_clock_step().time() || expired.0.abs_diff(now.0) > replica.config.max_clock_drift_ms
        };
        // While the clocks are disputed, the record would expire again at once.
        !record.is_gone
            && replica.store.expired_at(slot, &record.key, record.version).is_some_and(is_wrong)
            && !replica.are_clocks_disputed()
    }

    /// Counts `replies` toward the rate limit. A change of the members has its own.
    fn spend_budget(&mut self, replies: &[PeerReply]) {
        let records = replies.iter().map(|reply| match reply {
            PeerReply::Record(_) => 1,
            reply => listed(reply).len() / LISTED_PER_RECORD,
        });
        self.spend(records.sum(), listed_bytes(replies) + value_bytes(replies));
    }

    fn spend(&mut self, records: usize, bytes: usize) {
        if self.purpose != Purpose::Move {
            let cost = (bytes as u64).max(records as u64 * BYTES_PER_SECOND / RECORDS_PER_SECOND);
            let now = Instant::now();
            self.throttled_until = now + self.limiter.spend(cost, BYTES_PER_SECOND, now);
        }
    }
}
