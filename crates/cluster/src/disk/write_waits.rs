//! Replies wait until the changes before them are *written*: handed to the operating system, where they outlive the process.
//!
//! The replies of one thread stand in a queue. The first lets the other sessions run, asks the log's thread for one write of
//! all their changes, and is the only one that this thread has to wake.
//!
//! If keys have other replicas, a write that hangs must not stop a thread, which also serves the requests of peers. Without
//! other replicas nothing could go on anyway, so the first reply makes a small write itself, which saves two switches of threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ringkv_peer::ReplyHold;
use tokio::time::Instant;

use super::Disk;
use super::state::Shared;

/// Threads beyond so many share queues.
const QUEUES: usize = 16;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static QUEUE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % QUEUES;
}

/// How far the log is written, and the replies that wait for more.
#[derive(Default)]
pub(super) struct WriteWaits {
    /// The sequence number of the last change that is written.
    written: AtomicU64,
    queues: [tokio::sync::Mutex<()>; QUEUES],
}

/// The replies of one batch.
#[derive(Clone, Copy)]
struct Wait {
    /// The last change that they may rest on.
    needed: u64,
    began: Instant,
    /// Whether the session may make the write itself.
    may_block: bool,
}

impl Disk {
    fn written(&self) -> u64 {
        self.write_waits.written.load(Ordering::Acquire)
    }

    pub(super) fn set_written(&self, sequence: u64) {
        self.update(|_| self.write_waits.written.store(sequence, Ordering::Release));
    }

    /// As [`Self::hold_replies`], for the write of all changes so far.
    #[inline]
    pub(super) fn hold_until_written(self: &Arc<Self>, began: Instant, may_block: bool) -> Option<ReplyHold> {
        let wait = Wait { needed: self.journal.awaited(), began, may_block };
        if self.is_over(wait) {
            return None;
        }
        Some(Box::pin(Arc::clone(self).until_written(wait)))
    }

    fn is_over(&self, wait: Wait) -> bool {
        wait.needed <= self.written() || self.read(|shared| self.end_of(wait, shared)) == Some(true)
    }

    async fn until_written(self: Arc<Self>, wait: Wait) -> bool {
        let _first = self.write_waits.queues[QUEUE.with(|queue| *queue)].lock().await;
        if self.is_over(wait) {
            return true;
        }
        tokio::task::yield_now().await;
        if wait.may_block {
            self.try_write_log();
        }
        if self.is_over(wait) {
            return true;
        }
        self.request_write();
        self.until(|shared| self.end_of(wait, shared)).await
    }

    /// Whether the replies may be sent; `None` if they go on waiting.
    fn end_of(&self, wait: Wait, shared: &Shared) -> Option<bool> {
        if wait.needed <= self.written() {
            return Some(true);
        }
        if !self.is_well() {
            // Writes that begin on an unwell disk are refused, or rest on other replicas.
            return Some(shared.log_failed_at.is_none_or(|at| at < wait.began));
        }
        (!shared.status.is_logging).then_some(true)
    }
}
