//! The threads that serve sessions, as a session sees them, and how sessions move between them.
//!
//! Each thread has its own runtime. Sessions on one thread do not wake other threads, and share buffers, polls of the
//! sockets and messages to peers. That is the cheapest way as long as one thread can do the work. `server/workers.rs`
//! measures the load of the threads regularly, and each measurement begins a *round*. A session that finds a new round
//! after a batch reports that it is active, and learns whether it has to move. So idle sessions stay where they are,
//! and active ones pay with one read of a number.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ringkv_base::util::task;
use ringkv_cluster::coordinator::SpeculativeRetry;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Session;

thread_local! {
    /// The worker of this thread, if sessions may leave it.
    static THIS_WORKER: RefCell<Weak<Worker>> = const { RefCell::new(Weak::new()) };
}

/// One thread that serves sessions.
#[derive(Debug)]
pub struct Worker {
    /// Incremented with every measurement of the load.
    round: AtomicU32,
    /// Sessions that had a batch in this round.
    active: AtomicUsize,
    /// How many of the next active sessions have to move, and to which worker.
    migration: Mutex<Option<(usize, Arc<Worker>)>>,
    /// Sessions that move to this worker; never more than there are clients.
    incoming: mpsc::Sender<IncomingSession>,
    /// Counts all sessions of the node.
    sessions: TaskTracker,
}

/// Room for sessions that move to one thread: more than a node may have clients, so there is always room.
const INCOMING_MAX: usize = 1 << 20;

/// A session that moves. The token keeps it counted in the meantime.
type IncomingSession = (Session, TaskTrackerToken);

/// The sessions that move to a thread.
#[derive(Debug)]
pub struct IncomingSessions {
    queue: mpsc::Receiver<IncomingSession>,
    sessions: TaskTracker,
}

impl Worker {
    /// Makes this thread a worker, which has no sessions yet. All sessions that begin here from now on may leave it.
    /// They are counted by `sessions`.
    #[must_use]
    pub fn new(sessions: TaskTracker) -> (Arc<Self>, IncomingSessions) {
        let (incoming, queue) = mpsc::channel(INCOMING_MAX);
        let worker = Arc::new(Self {
            round: AtomicU32::new(0),
            active: AtomicUsize::new(0),
            migration: Mutex::new(None),
            incoming,
            sessions: sessions.clone(),
        });
        THIS_WORKER.set(Arc::downgrade(&worker));
        (worker, IncomingSessions { queue, sessions })
    }

    /// Begins the next round. Returns how many sessions were active in the last one.
    pub fn next_round(&self) -> usize {
        *self.migration.lock() = None;
        self.round.fetch_add(1, Ordering::Relaxed);
        self.active.swap(0, Ordering::Relaxed)
    }

    /// Moves the next `count` sessions that are active in this round to `other`.
    pub fn migrate(&self, count: usize, other: &Arc<Self>) {
        *self.migration.lock() = Some((count, Arc::clone(other)));
    }

    /// Records that a session is active in this round. Returns the worker that it has to move to, if any.
    #[cold]
    fn mark_active(&self) -> Option<Arc<Self>> {
        self.active.fetch_add(1, Ordering::Relaxed);
        let mut migration = self.migration.lock();
        let (count, other) = migration.as_mut()?;
        *count = count.checked_sub(1)?;
        Some(Arc::clone(other))
    }

    /// Takes over a session of another thread. If this thread has ended, the node is about to stop, and the session
    /// ends, too.
    pub(super) fn adopt(&self, session: Session) {
        drop(self.incoming.try_send((session, self.sessions.token())));
    }
}

impl IncomingSessions {
    /// Serves the sessions that arrive, on the current thread, until no other worker can send any more.
    pub async fn serve(mut self) {
        while let Some((session, _counted)) = self.queue.recv().await {
            self.sessions.spawn(task::boxed(session.resume()));
        }
    }
}

/// The worker that serves a session.
#[derive(Debug)]
pub(super) struct CurrentWorker {
    /// `None` if there is no other worker to move to.
    worker: Option<Arc<Worker>>,
    /// The last round in which the session was active.
    round: u32,
}

impl CurrentWorker {
    /// The worker of this thread, where the session has not been active yet.
    pub(super) fn on_this_thread() -> Self {
        let worker = THIS_WORKER.with_borrow(Weak::upgrade);
        let round = worker.as_ref().map_or(0, |worker| worker.round.load(Ordering::Relaxed));
        Self { worker, round: round.wrapping_sub(1) }
    }

    /// The worker that the session has to move to, if any. Called between batches.
    #[inline]
    pub(super) fn check_migration(&mut self) -> Option<Arc<Worker>> {
        let worker = self.worker.as_ref()?;
        let round = worker.round.load(Ordering::Relaxed);
        if round == self.round {
            return None;
        }
        self.round = round;
        worker.mark_active()
    }
}

impl Session {
    /// Continues after a move: what belongs to a runtime is created again on this one.
    async fn resume(mut self) {
        self.connection.reregister();
        self.speculative_retry = SpeculativeRetry::default();
        self.current_worker = CurrentWorker::on_this_thread();
        self.serve().await;
    }
}
