//! The memory that a node holds for work in progress. Whoever holds much of it keeps a [`Charge`] for as long.
//!
//! Work that can be refused reserves its memory before it allocates it (`job.rs`). Other work is only counted.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{MutexGuard, Notify};
use tokio::time::{Instant, timeout};

use super::allocator::release_freed_memory;
use super::cache::CACHE_BYTES_MAX;
use super::growth::KeyGrowth;

/// A reply or a result of up to this size needs no reservation.
pub const SMALL_BYTES: usize = 16 << 10;
/// A client that makes no progress for so long has stalled, and may be closed for its memory.
pub const STALL_TIME: Duration = Duration::from_secs(2);
/// Memory that no running job holds is awaited for so long. By then replies are sent, keys evicted, and stalled clients closed.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// The patience right after another waiter has given up. The commands of a pipeline would otherwise each wait for its earlier replies.
const SHORT_PATIENCE: Duration = Duration::from_millis(20);
/// No wait for memory is longer, even while other jobs are served.
const WAIT_MAX: Duration = Duration::from_mins(1);
/// How often a waiter looks for room that no job has given back.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// This fraction of the capacity is kept for the needs that fit into it. They do not queue behind larger ones.
const MINOR_DIVISOR: usize = 16;
/// Work that cannot be refused leaves this fraction of the capacity to requests, however much it takes.
const GUARANTEED_DIVISOR: usize = 4;
/// Freed memory of up to this fraction of the capacity may stay with the allocator.
const FREED_DIVISOR: usize = 4;

/// What the limit and the keys of a node leave, at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Room {
    /// The most working memory in all.
    pub capacity: usize,
    /// How much a request may add to the keys.
    pub growth: usize,
    /// How much it may add once eviction has caught up.
    pub growth_soon: usize,
    /// While more than this is [pending](super::growth), further results wait until it is stored.
    pub pending_growth_max: usize,
    /// Whether commands that add data are refused.
    pub is_full: bool,
    /// Whether the node stores no further values and leaves them to the other replicas, in place of being full.
    pub declines_values: bool,
    /// Whether keys are evicted to make room.
    pub evicts: bool,
    /// How much eviction can add to the capacity and the growth for a write that waits.
    pub evictable: usize,
    /// The most that eviction can add for a write whose whole growth is known, which may displace as much as it adds.
    pub evictable_max: usize,
    /// How far the keys are below their limit, if they are evicted there.
    pub unused: usize,
    /// The most that one [table of clients](super::cache) may take.
    pub cache_bytes_max: usize,
    /// How many copies of a new value are made for other replicas and the log.
    pub copies: usize,
}

impl Room {
    /// No memory limit: every request fits.
    pub const UNLIMITED: Self = Self {
        capacity: usize::MAX,
        growth: usize::MAX,
        growth_soon: usize::MAX,
        pending_growth_max: usize::MAX,
        is_full: false,
        declines_values: false,
        evicts: false,
        evictable: 0,
        evictable_max: 0,
        unused: 0,
        cache_bytes_max: CACHE_BYTES_MAX,
        copies: 0,
    };

    fn minor_bytes(self) -> usize {
        self.capacity / MINOR_DIVISOR
    }

    /// How much of the capacity is open to a request that needs so many bytes.
    fn capacity_for(self, bytes: usize) -> usize {
        if bytes <= self.minor_bytes() { self.capacity } else { self.capacity - self.minor_bytes() }
    }

    /// Whether a request would fit if it were alone.
    pub(super) fn could_fit(self, need: Need, access: Access) -> bool {
        let evictable = match access {
            Access::Read => 0,
            Access::Write => self.evictable,
            Access::MeasuredWrite => {
                need.growth.saturating_sub(self.unused).min(self.evictable_max).max(self.evictable)
            }
        };
        let later = Self { capacity: self.capacity.saturating_add(evictable), ..self };
        let growth = self.growth_soon.max(self.growth.saturating_add(evictable));
        need.bytes <= later.capacity_for(need.bytes) && need.growth <= growth
    }
}

/// The least capacity in which a large request can have so many bytes.
#[must_use]
pub fn capacity_for_request(bytes: u64) -> u64 {
    bytes + bytes / (MINOR_DIVISOR as u64 - 1)
}

/// What a request needs in all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Need {
    /// Its working memory.
    pub bytes: usize,
    /// What it adds to the keys.
    pub growth: usize,
}

/// Whether a request changes keys. Only then are other keys evicted for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    Read,
    Write,
    /// A write that has run to its end, so that it will not turn out to need more.
    MeasuredWrite,
}

/// What a charge is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A running job, whose time is bounded.
    Job,
    /// Requests and replies, which stay for as long as their clients take.
    Buffer,
    /// Work that cannot be refused.
    Forced,
    /// Large values on their way to clients. As a rule the store or another charge has them as well, so they are only shown.
    Shared,
    /// What connections take while they are idle. It limits requests as forced work does, but is shown by itself.
    Connection,
}

/// The sum of a node's charges.
#[derive(Clone, Default)]
pub struct WorkingMemory(Arc<Sums>);

#[derive(Default)]
struct Sums {
    /// For each [`Kind`].
    bytes: [AtomicUsize; 5],
    /// What was given back since the allocator last returned its free memory to the system.
    freed: AtomicUsize,
    /// What results add to the keys.
    growth: Arc<KeyGrowth>,
    room: OnceLock<Box<dyn Fn() -> Room + Send + Sync>>,
    /// The capacity and the growth that the first waiter needs, if that is a write.
    awaited_capacity: AtomicUsize,
    awaited_growth: AtomicUsize,
    /// How many writes are waiting, those included that do not queue.
    waiting_writes: AtomicUsize,
    /// Makes it one atomic step to check the room and to reserve a part of it.
    deciding: parking_lot::Mutex<()>,
    /// The first waiter holds it, and the others get it in their order.
    queue: tokio::sync::Mutex<()>,
    /// When the last waiter has given up, if it has.
    gave_up_at: parking_lot::Mutex<Option<Instant>>,
    job_ended: Notify,
}

impl fmt::Debug for WorkingMemory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "WorkingMemory({:?})", self.0.bytes)
    }
}

impl WorkingMemory {
    /// Sets the function that tells the present room. Until then there is no limit, and later calls have no effect.
    pub fn limit_by(&self, room: impl Fn() -> Room + Send + Sync + 'static) {
        self.0.room.get_or_init(|| Box::new(room));
    }

    /// What the memory limit allows at present; unlimited until `limit_by` is called.
    #[must_use]
    pub fn room(&self) -> Room {
        self.0.room.get().map_or(Room::UNLIMITED, |room| room())
    }

    /// Counts `bytes` of work that cannot be refused, until the result is dropped.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.charge_as(Kind::Forced, bytes)
    }

    /// Counts `bytes` of requests or replies, until the result is dropped.
    #[must_use]
    pub fn charge_buffer(&self, bytes: usize) -> Charge {
        self.charge_as(Kind::Buffer, bytes)
    }

    /// Shows `bytes` of a value that is sent without a copy, until the result is dropped.
    #[must_use]
    pub fn charge_shared(&self, bytes: usize) -> Charge {
        self.charge_as(Kind::Shared, bytes)
    }

    /// Counts the `bytes` of an idle connection, until the result is dropped.
    #[must_use]
    pub fn charge_connection(&self, bytes: usize) -> Charge {
        self.charge_as(Kind::Connection, bytes)
    }

    /// An empty charge for a job, which grows by [`Charge::try_grow`] and [`Charge::wait_for`].
    #[must_use]
    pub fn empty_reservation(&self) -> Charge {
        self.charge_as(Kind::Job, 0)
    }

    fn charge_as(&self, kind: Kind, bytes: usize) -> Charge {
        let mut charge = Charge { memory: self.clone(), kind, bytes: 0 };
        charge.resize(bytes);
        charge
    }

    /// Makes a reply count until its last clone is dropped, unless it is small.
    #[inline]
    #[must_use]
    pub fn hold(&self, mut reply: Vec<u8>) -> Bytes {
        if reply.len() > SMALL_BYTES {
            reply.shrink_to_fit();
        }
        self.hold_bytes(reply.into())
    }

    /// Makes a reply that is already shared count until its last clone is dropped, unless it is small.
    #[inline]
    pub fn hold_bytes(&self, reply: Bytes) -> Bytes {
        if reply.len() <= SMALL_BYTES { reply } else { self.charge_buffer(reply.len()).attach_to(reply) }
    }

    /// Has the allocator return its free memory to the system, if that is much beside the capacity. Each thread reuses only what it
    /// has allocated itself, so for a second the memory of ended jobs would add to that of the next ones.
    pub(super) fn release_freed(&self) {
        if self.0.freed.load(Ordering::Relaxed) > self.room().capacity / FREED_DIVISOR {
            self.release_all_freed();
        }
    }

    /// Has the allocator return its free memory to the system, however little that is.
    pub fn release_all_freed(&self) {
        self.0.freed.store(0, Ordering::Relaxed);
        if let Err(error) = release_freed_memory() {
            tracing::warn!(%error, "freed memory was not returned to the system, so the node may exceed its margin");
        }
    }

    /// The sum of all charges, except those for connections and for values that are sent without a copy.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.of(Kind::Job) + self.of(Kind::Buffer) + self.of(Kind::Forced)
    }

    /// The sum of all charges, except those for connections.
    #[must_use]
    pub fn bytes_with_shared(&self) -> usize {
        self.bytes() + self.of(Kind::Shared)
    }

    /// The bytes charged for requests and replies.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.of(Kind::Buffer)
    }

    /// The bytes charged for connections, without their buffers.
    #[must_use]
    pub fn connection_bytes(&self) -> usize {
        self.of(Kind::Connection)
    }

    fn of(&self, kind: Kind) -> usize {
        self.0.bytes[kind as usize].load(Ordering::Relaxed)
    }

    /// How much of the capacity is not open to further requests.
    #[must_use]
    pub fn taken(&self, room: Room) -> usize {
        let forced = self.of(Kind::Forced) + self.of(Kind::Connection);
        self.of(Kind::Job) + self.of(Kind::Buffer) + forced.min(room.capacity - room.capacity / GUARANTEED_DIVISOR)
    }

    /// The capacity and the growth that a write is waiting for. A node that evicts makes that much room.
    #[must_use]
    pub fn awaited(&self) -> Need {
        Need {
            bytes: self.0.awaited_capacity.load(Ordering::Relaxed),
            growth: self.0.awaited_growth.load(Ordering::Relaxed),
        }
    }

    /// Whether a write is waiting for room. It keeps its keys meanwhile, so an eviction must not wait for these.
    #[must_use]
    pub fn has_waiting_write(&self) -> bool {
        self.0.waiting_writes.load(Ordering::Relaxed) > 0
    }

    fn set_awaited(&self, need: Need) {
        self.0.awaited_capacity.store(need.bytes, Ordering::Relaxed);
        self.0.awaited_growth.store(need.growth, Ordering::Relaxed);
    }

    /// Whether this fits now. It is for quick work, of which each thread does only one piece at a time.
    #[must_use]
    pub fn admit_quick_work(&self, need: Need) -> bool {
        let room = self.room();
        // The capacity includes the memory that the keys leave free, of which pending results are about to take a part.
        let taken = self.taken(room).saturating_add(self.0.growth.pending());
        need.growth <= room.growth && taken.saturating_add(need.bytes) <= room.capacity
    }

    /// What results add to the keys before the limit sees it.
    #[must_use]
    pub fn growth(&self) -> &Arc<KeyGrowth> {
        &self.0.growth
    }
}

/// Bytes that count as working memory.
#[derive(Debug)]
pub struct Charge {
    memory: WorkingMemory,
    kind: Kind,
    bytes: usize,
}

impl Charge {
    /// The amount that is charged at present.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The working memory that this charge counts toward.
    #[must_use]
    pub fn memory(&self) -> &WorkingMemory {
        &self.memory
    }

    /// Counts `bytes` in place of the present ones.
    pub fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            self.memory.0.bytes[self.kind as usize].fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
        if bytes < before {
            self.memory.0.freed.fetch_add(before - bytes, Ordering::Relaxed);
            if self.kind == Kind::Job {
                self.memory.0.job_ended.notify_waiters();
            }
        }
    }

    /// Makes it last until the last clone of these bytes is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ChargedBytes { bytes, _charge: self })
    }

    /// Grows to what is needed, and a little beyond, if that fits now. Unless it `has_waited`, it does not overtake those that wait.
    pub fn try_grow(&mut self, need: Need, has_waited: bool) -> bool {
        let room = self.memory.room();
        let may_go_first = has_waited || need.bytes <= room.minor_bytes() || self.memory.0.queue.try_lock().is_ok();
        (may_go_first || need.bytes <= self.bytes) && self.grow(room, need, need.bytes / 8)
    }

    /// Grows to what is needed, with as much of the `spare` bytes as fits.
    fn grow(&mut self, room: Room, need: Need, spare: usize) -> bool {
        let memory = self.memory.clone();
        let _deciding = memory.0.deciding.lock();
        let others = memory.taken(room).saturating_sub(self.bytes);
        let most = room.capacity_for(need.bytes).saturating_sub(others).max(self.bytes);
        let fits = need.bytes <= most && need.growth <= room.growth;
        if fits {
            // A buffer that grows frees its former copy.
            memory.0.freed.fetch_add(
                need.bytes.saturating_add(spare).saturating_sub(self.bytes).min(self.bytes),
                Ordering::Relaxed,
            );
            self.resize(need.bytes.saturating_add(spare).clamp(self.bytes, most));
        }
        fits
    }

    /// Gives back what it has, and waits in turn for at least what is needed. False if that is not going to fit.
    ///
    /// Work finds out what it needs while it runs, and begins again after each wait. So it gets twice as much where that is possible,
    /// and all its dropped runs together cost about as much as the last one.
    pub async fn wait_for(&mut self, need: Need) -> bool {
        self.wait_with(need, Access::Read).await
    }

    /// Waits as [`Self::wait_for`] does. A write also has keys evicted, if it cannot fit otherwise.
    pub(super) async fn wait_with(&mut self, need: Need, access: Access) -> bool {
        self.resize(0);
        let memory = self.memory.clone();
        let _write = (access != Access::Read).then(|| WaitingWrite::new(&memory));
        let began = Instant::now();
        let room = memory.room();
        let is_minor = need.bytes <= room.minor_bytes() && need.growth <= room.growth_soon;
        let first = if is_minor { None } else { Some(FirstWaiter::wait_in_queue(&memory).await) };
        let is_stuck = memory.0.gave_up_at.lock().is_some_and(|gave_up_at| gave_up_at.elapsed() < 10 * SHORT_PATIENCE);
        let mut deadline = if is_stuck { began + SHORT_PATIENCE } else { Instant::now() + PATIENCE };
        let mut capacity_max = room.capacity;
        let fits = loop {
            let room = memory.room();
            let running = memory.of(Kind::Job);
            let settles_for_less = is_minor || running <= room.minor_bytes();
            let bytes = if settles_for_less { need.bytes } else { need.bytes.saturating_mul(2) };
            let may_add = need.growth == 0 || memory.growth().admits(room, need.growth);
            if may_add && self.grow(room, Need { bytes, ..need }, need.bytes.saturating_mul(2) - bytes) {
                break true;
            }
            if running > room.minor_bytes() || !may_add && memory.growth().pending() > 0 {
                deadline = Instant::now() + PATIENCE;
            }
            // To give up while keys are being evicted would have cost them for nothing.
            if access == Access::MeasuredWrite && room.capacity > capacity_max {
                capacity_max = room.capacity;
                deadline = Instant::now() + PATIENCE;
            }
            if !room.could_fit(need, access) || Instant::now() >= deadline.min(began + WAIT_MAX) {
                break false;
            }
            if let Some(first) = &first
                && access != Access::Read
                && room.evicts
            {
                first.ask_for_eviction(room, need);
            }
            _ = timeout(POLL_INTERVAL, memory.0.job_ended.notified()).await;
        };
        *memory.0.gave_up_at.lock() = (!fits).then(Instant::now);
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Counts a write as waiting, until it is dropped.
struct WaitingWrite<'a>(&'a WorkingMemory);

impl<'a> WaitingWrite<'a> {
    fn new(memory: &'a WorkingMemory) -> Self {
        memory.0.waiting_writes.fetch_add(1, Ordering::Relaxed);
        Self(memory)
    }
}

impl Drop for WaitingWrite<'_> {
    fn drop(&mut self) {
        self.0.0.waiting_writes.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The first place in the queue for memory.
struct FirstWaiter<'a> {
    memory: &'a WorkingMemory,
    _place: MutexGuard<'a, ()>,
}

impl<'a> FirstWaiter<'a> {
    async fn wait_in_queue(memory: &'a WorkingMemory) -> Self {
        Self { memory, _place: memory.0.queue.lock().await }
    }

    /// Publishes what a write needs once the running jobs have ended.
    fn ask_for_eviction(&self, room: Room, need: Need) {
        let staying = self.memory.taken(room).saturating_sub(self.memory.of(Kind::Job));
        let bytes = need.bytes.saturating_add(staying);
        self.memory.set_awaited(Need { bytes: bytes.saturating_add(bytes / (MINOR_DIVISOR - 1)), ..need });
    }
}

impl Drop for FirstWaiter<'_> {
    fn drop(&mut self) {
        self.memory.set_awaited(Need::default());
    }
}

struct ChargedBytes {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::memory) fn with_capacity(capacity: usize) -> WorkingMemory {
        let memory = WorkingMemory::default();
        memory.limit_by(move || Room { capacity, ..Room::UNLIMITED });
        memory
    }

    fn need(bytes: usize) -> Need {
        Need { bytes, growth: 0 }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_minor_need_overtakes_one_that_waits() {
        let memory = with_capacity(1600);
        let [mut running, mut waiting, mut later] = [(); 3].map(|()| memory.empty_reservation());
        assert!(running.try_grow(need(800), false));
        let others = async {
            tokio::time::sleep(10 * PATIENCE).await;
            assert!(!later.try_grow(need(200), false));
            assert!(later.try_grow(need(80), false));
            drop(running);
        };
        assert!(tokio::join!(waiting.wait_for(need(1000)), others).0);
        assert_eq!(memory.bytes(), 1500);
    }

    #[tokio::test(start_paused = true)]
    async fn those_that_wait_for_unread_replies_give_up_together() {
        let memory = with_capacity(1 << 20);
        let reply = memory.hold(vec![0; 900 << 10]);
        let [mut one, mut other] = [(); 2].map(|()| memory.empty_reservation());
        let began = Instant::now();
        assert_eq!(tokio::join!(one.wait_for(need(200 << 10)), other.wait_for(need(200 << 10))), (false, false));
        assert_eq!(began.elapsed(), PATIENCE);
        drop(reply);
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn a_large_repair_leaves_room_for_requests() {
        let memory = with_capacity(1600);
        let _repair = memory.charge(5000);
        assert!(memory.empty_reservation().try_grow(need(300), false));
        assert!(!memory.empty_reservation().try_grow(need(301), false));
    }
}
