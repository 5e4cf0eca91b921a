//! The throttle: a node begins only as much work with other nodes as ends in time.
//!
//! The rest waits here in the order of its arrival, before any timeout has begun. Each class of sizes has a queue of its own, so a
//! single command does not wait behind a large transaction.

mod capacity;
mod cost;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::time::UnixMs;
use ringkv_base::util::admission::{Admission, Ticket};
use ringkv_base::util::phases::{self, Phase};
use ringkv_peer::{Health, LinkStatus};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{ConsistentHashingKvStore, Update};
use capacity::{Capacity, LIMIT_MIN, RATE_MIN};
use cost::CLASSES;

pub use cost::Cost;

/// A period is this fraction of `request_timeout`, plus the round trips that a distributed transaction takes in any case.
const PERIOD_DIVISOR: u32 = 16;
const PERIOD_ROUND_TRIPS: u32 = 6;
/// A replica lags if a request has waited for this fraction of `request_timeout`, and for two round trips.
const LAG_DIVISOR: u32 = 4;
/// The cost of a batch is checked each time that it has got so many updates.
const UPDATES_PER_CHECK: usize = 64;

/// The work of this node's clients that needs other nodes.
pub struct Throttle {
    classes: [Arc<Admission<Capacity>>; CLASSES],
    period: Mutex<Period>,
    waiting: AtomicUsize,
    waits: AtomicU64,
    /// Wakes [`run`] when clients wait, or when they send enough to leave a replica behind.
    has_load: Notify,
    /// Whether an index has been far behind the writes since [`run`] last looked.
    has_lagging_index: AtomicBool,
}

struct Period {
    length: Duration,
    ends_at: Instant,
}

/// Counts work as waiting until it is dropped.
pub(crate) struct Wait<'a>(&'a Throttle);

impl Throttle {
    pub(super) fn new(request_timeout: Duration) -> Self {
        Self {
            classes: std::array::from_fn(|class| Admission::new(Capacity::new(2 << class))),
            period: Mutex::new(Period { length: request_timeout / PERIOD_DIVISOR, ends_at: Instant::now() }),
            waiting: 0.into(),
            waits: 0.into(),
            has_load: Notify::new(),
            has_lagging_index: AtomicBool::new(false),
        }
    }

    /// How many clients wait now.
    #[inline]
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// How often one has had to.
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// Whether a batch with these updates has to end. Batches of any size are let in, so none may be more than the work of a period.
    #[inline]
    pub fn is_full_batch(&self, updates: &[Update]) -> bool {
        updates.len().is_multiple_of(UPDATES_PER_CHECK) && Cost::of(&[], updates).0 >= self.batch_cost_max()
    }

    fn batch_cost_max(&self) -> u64 {
        let ended: u64 = self.classes.iter().map(|class| class.inspect(Capacity::ended_per_period)).sum();
        ended.max(LIMIT_MIN / 2)
    }

    /// Lets work begin, unless it would have to wait.
    pub fn try_enter(&self, cost: Cost, now: Instant) -> Option<Ticket<Capacity>> {
        self.advance(now);
        self.classes[cost.class()].try_enter(cost)
    }

    /// Waits until work may begin.
    pub async fn enter(&self, cost: Cost) -> Ticket<Capacity> {
        if let Some(ticket) = self.try_enter(cost, Instant::now()) {
            return ticket;
        }
        let _wait = self.count_wait();
        let ticket = self.classes[cost.class()].enter(cost).await;
        phases::spent(Phase::Throttle);
        ticket
    }

    /// Counts work that waits here, or for another limit of overload.
    pub(crate) fn count_wait(&self) -> Wait<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.waits.fetch_add(1, Ordering::Relaxed);
        self.has_load.notify_one();
        Wait(self)
    }

    /// Notes that an index is far behind the writes. For one period that counts as a replica that lags.
    pub fn note_lagging_index(&self) {
        self.has_lagging_index.store(true, Ordering::Relaxed);
        self.has_load.notify_one();
    }

    fn adjust(&self, period: Duration, has_lagging_replica: bool) {
        self.period.lock().length = period;
        for class in &self.classes {
            class.adjust(|capacity| capacity.has_lagging_replica = has_lagging_replica);
        }
    }

    fn advance(&self, now: Instant) {
        let mut period = self.period.lock();
        if now < period.ends_at {
            return;
        }
        let missed = u32::try_from((now - period.ends_at).as_nanos() / period.length.as_nanos()).unwrap_or(u32::MAX);
        period.ends_at = now + period.length;
        for class in &self.classes {
            class.adjust(|capacity| {
                capacity.advance(u64::from(missed) + 1);
                if capacity.ended_per_period() >= RATE_MIN {
                    self.has_load.notify_one();
                }
            });
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits until work may begin, and returns that moment by both clocks.
pub async fn pass(coordinator: &ConsistentHashingKvStore, cost: Cost) -> (Ticket<Capacity>, Instant, UnixMs) {
    let ticket = coordinator.throttle.enter(cost).await;
    let began = Instant::now();
    (ticket, began, coordinator.replica.wall.now_at(began))
}

/// Whether a peer keeps replying, but later and later. Soon its link would time out, as if it were dead.
fn lags(link: &LinkStatus, round_trip: Duration, request_timeout: Duration) -> bool {
    let limit = request_timeout / LAG_DIVISOR;
    link.oldest_request_age.is_some_and(|age| age >= limit.max(2 * round_trip))
        && link.last_reply_age.is_some_and(|age| age < limit)
}

/// Lets the periods pass and watches the links while there is load, until the future is dropped.
pub async fn run(coordinator: Arc<ConsistentHashingKvStore>) {
    let ConsistentHashingKvStore { throttle, replica, peers, .. } = &*coordinator;
    // Recent round trips include the wait behind this very work, so they would let in more and more of it.
    let mut shortest_round_trips = BTreeMap::new();
    loop {
        throttle.has_load.notified().await;
        let request_timeout = replica.config.request_timeout();
        let mut round_trip = Duration::ZERO;
        let mut has_lagging_replica = throttle.has_lagging_index.swap(false, Ordering::Relaxed);
        for node in replica.topology.numbers() {
            let Some(link) = peers.status(node).filter(|link| link.health != Health::Down) else { continue };
            let shortest = shortest_round_trips.entry(node).or_insert(link.round_trip);
            *shortest = link.round_trip.min(*shortest);
            if link.health == Health::Alive {
                round_trip = round_trip.max(*shortest);
            }
            let is_waited_for = !replica.slow_nodes.contains(node) && !replica.is_peer_syncing(node);
            has_lagging_replica |= is_waited_for && lags(&link, *shortest, request_timeout);
        }
        // All work is late under overload.
        if throttle.waiting() > 0 {
            replica.progress.note();
        }
        let travel = (round_trip * PERIOD_ROUND_TRIPS).min(request_timeout / 2);
        throttle.adjust(request_timeout / PERIOD_DIVISOR + travel, has_lagging_replica);
        sleep(request_timeout / PERIOD_DIVISOR).await;
        throttle.advance(Instant::now());
        if has_lagging_replica || throttle.waiting() > 0 {
            throttle.has_load.notify_one();
        }
    }
}
