//! Prefetching for a request that arrived alone: other sessions run while its data is on the way to the cache.
//!
//! The keys of a pipeline are looked up together, so they wait for memory together (see [`LocalKvStore::prefetch`]). A
//! client that sends one request at a time can share that wait only with other clients: its session prefetches the
//! table's entry and lets all ready tasks run. The first of the waiting sessions to continue prefetches the records for
//! all of them. Besides, sessions then receive one after the other and reply one after the other, which makes the
//! kernel's work cheaper, too.
//!
//! It pays off for requests that are served here from memory. One that is sent to another node waits anyway, and a
//! write with other replicas leaves together with those of other clients ([`ConsistentHashingKvStore::submit`]). It
//! does not pay off while another session has long batches, all of which a request would wait for.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::mem;
use std::task::Poll;

use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Operation};
use ringkv_command::catalog::spec::Flags;
use ringkv_command::{RequestBatch, SessionState};
use ringkv_store::{LocalKvStore, PrefetchedKey};

use super::lookahead::{Lookahead, first_argument};

/// Sessions of a thread that can wait for a prefetch. Each holds a buffer of its own in the meantime.
const WAITING_MAX: usize = 64;

/// Requests that do not wait after a session had a long batch: more are likely to follow, and waiting for one costs
/// more than a prefetch saves.
const SKIPPED_REQUESTS: usize = 256;

thread_local! {
    static PREFETCH_QUEUE: PrefetchQueue<PrefetchedKey> = const { PrefetchQueue::new() };
}

/// Notes that a session had a long batch.
pub(super) fn disable_briefly() {
    PREFETCH_QUEUE.with(PrefetchQueue::disable_briefly);
}

/// Whether a batch's only write waits for those of other clients, to leave in one message. After a long batch on this
/// thread a few writes do not wait, and each call counts as one of them.
#[inline]
pub(super) fn decide_to_coalesce(
    coordinator: &ConsistentHashingKvStore,
    quorum: Quorum,
    operation: &Operation,
) -> bool {
    quorum == coordinator.quorum()
        && coordinator.may_coalesce(operation)
        && !PREFETCH_QUEUE.with(PrefetchQueue::take_skip)
}

/// The sessions of a thread that wait for a prefetch.
struct PrefetchQueue<K> {
    count: Cell<usize>,
    /// The keys of sessions that have joined since one last continued. Those of ended sessions stay, and so do those of
    /// another node in this process: prefetching a record that is not needed, or does not exist, does no harm.
    keys: RefCell<Vec<K>>,
    /// How many requests must not wait.
    skips_left: Cell<usize>,
}

impl<K> PrefetchQueue<K> {
    const fn new() -> Self {
        Self { count: Cell::new(0), keys: RefCell::new(Vec::new()), skips_left: Cell::new(0) }
    }

    /// Uses up one skip; true if this request must not wait.
    fn take_skip(&self) -> bool {
        let skips_left = self.skips_left.get();
        self.skips_left.set(skips_left.saturating_sub(1));
        skips_left > 0
    }

    /// Adds a waiting session, if there is room and it may wait.
    fn try_enter(&self, key: impl FnOnce() -> K) -> bool {
        if self.take_skip() {
            return false;
        }
        let count = self.count.get();
        let has_room = count < WAITING_MAX;
        if has_room {
            self.count.set(count + 1);
            self.keys.borrow_mut().push(key());
        }
        has_room
    }

    /// Visits the keys that were added since the last call. A session calls this when it continues.
    fn drain_keys(&self, visit: impl FnMut(K)) {
        self.keys.borrow_mut().drain(..).for_each(visit);
    }

    /// Removes a waiting session, whether it continued or ended.
    fn leave(&self) {
        self.count.set(self.count.get().saturating_sub(1));
        if self.count.get() == 0 {
            self.keys.borrow_mut().clear();
        }
    }

    fn disable_briefly(&self) {
        self.skips_left.set(SKIPPED_REQUESTS);
    }
}

/// A place in the queue, given back when dropped.
struct PrefetchSlot;

impl Drop for PrefetchSlot {
    fn drop(&mut self) {
        // When a thread ends, its queue may be dropped before its sessions.
        let _ = PREFETCH_QUEUE.try_with(PrefetchQueue::leave);
    }
}

/// Prefetches what the only request of a batch needs, and lets other sessions run in the meantime.
pub(super) async fn prefetch_single(requests: &Lookahead, store: &LocalKvStore) {
    let Some((request, slot)) = requests.current() else { return };
    if PREFETCH_QUEUE.with(|queue| queue.try_enter(|| store.start_prefetch(slot, first_argument(&request)))) {
        let _waiter = PrefetchSlot;
        yield_to_ready_tasks().await;
        PREFETCH_QUEUE.with(|queue| queue.drain_keys(|key| store.finish_prefetch(key)));
    }
}

/// Whether this node can most likely serve the next request from its own copy, if the client repeats its last command.
#[inline]
pub(super) fn is_likely_served_here(
    coordinator: &ConsistentHashingKvStore,
    state: &SessionState,
    batch: &RequestBatch,
    requests: &Lookahead,
) -> bool {
    let last = batch.timer.current();
    let may_serve = |slot| {
        (coordinator.may_read_local(state.quorum, slot)
            || batch.conditions.reads_strictly && coordinator.is_replica(slot))
            && (!last.flags.contains(Flags::WRITE) || coordinator.is_only_replica(slot))
    };
    state.peer.is_none()
        && state.authenticated
        && last.batch_timed
        && last.keys.is_some()
        && requests.current().is_some_and(|(_, slot)| may_serve(slot))
}

/// Lets all ready tasks of the thread run first. Unlike `yield_now` this does not poll the sockets, which costs a
/// system call even if no other task is ready.
async fn yield_to_ready_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn the_first_session_to_continue_gets_all_keys_and_the_next_one_only_later_ones() {
        let (queue, visited) = (PrefetchQueue::new(), RefCell::new(Vec::new()));
        let continue_session = || {
            queue.drain_keys(|key| visited.borrow_mut().push(key));
            visited.take()
        };
        assert!(queue.try_enter(|| 1) && queue.try_enter(|| 2));
        assert_eq!(continue_session(), [1, 2]);
        assert!(queue.try_enter(|| 3));
        assert_eq!((continue_session(), continue_session()), (vec![3], vec![]));
    }

    #[test]
    fn the_queue_is_limited_and_has_room_again_once_a_session_has_left() {
        let queue = PrefetchQueue::new();
        assert!((0..WAITING_MAX).all(|key| queue.try_enter(|| key)));
        assert!(!queue.try_enter(|| unreachable!("who finds no room asks for nothing")));
        queue.drain_keys(drop);
        assert!(!queue.try_enter(|| 0), "the others still wait");
        queue.leave();
        assert!(queue.try_enter(|| 0) && !queue.try_enter(|| 0));
    }

    #[test]
    fn sessions_that_end_without_continuing_leave_no_keys() {
        let queue = PrefetchQueue::new();
        assert!(queue.try_enter(|| 1) && queue.try_enter(|| 2));
        queue.leave();
        queue.leave();
        assert!(queue.try_enter(|| 3));
        queue.drain_keys(|key| assert_eq!(key, 3));
    }

    #[test]
    fn no_request_waits_soon_after_a_long_batch() {
        let queue = PrefetchQueue::new();
        queue.disable_briefly();
        assert!((0..SKIPPED_REQUESTS).all(|key| !queue.try_enter(|| key)));
        assert!(queue.try_enter(|| 0));
    }

    #[tokio::test]
    async fn all_ready_tasks_run_first() {
        let order = RefCell::new(Vec::new());
        let yielding = async {
            order.borrow_mut().push("asks");
            yield_to_ready_tasks().await;
            order.borrow_mut().push("goes on");
        };
        let other = async { order.borrow_mut().push("other") };
        tokio::join!(biased; yielding, other);
        assert_eq!(*order.borrow(), ["asks", "other", "goes on"]);
    }
}
