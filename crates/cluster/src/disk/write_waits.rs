//! Replies wait until the changes before them are *written*: handed to the operating system, where they outlive the process.
//!
//! The replies of one thread stand in a queue. The first lets the other sessions run, asks the log's thread for one write of
//! all their changes, and is the only one that this thread has to wake.
//!
//! If keys have other replicas, a disk that hangs must not hold up the node. So replies wait for a limited time, and then not
//! at all until the write has returned. Without other replicas they wait in any case, so the first makes a small write
//! itself, which saves two switches of threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ringkv_peer::ReplyHold;
use tokio::time::{Instant, timeout};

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
    /// That of the last change for which a reply has waited in vain.
    overdue: AtomicU64,
    queues: [tokio::sync::Mutex<()>; QUEUES],
}

/// The replies of one batch.
#[derive(Clone, Copy)]
struct Wait {
    /// The last change that they may rest on.
    needed: u64,
    began: Instant,
    time_limit: Option<Duration>,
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
    pub(super) fn hold_until_written(
        self: &Arc<Self>,
        began: Instant,
        time_limit: Option<Duration>,
    ) -> Option<ReplyHold> {
        let wait = Wait { needed: self.journal.awaited(), began, time_limit };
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
        if wait.time_limit.is_none() {
            self.try_write_log();
        }
        if self.is_over(wait) {
            return true;
        }
        self.request_write();
        let end = self.until(|shared| self.end_of(wait, shared));
        let Some(time_limit) = wait.time_limit else { return end.await };
        timeout(time_limit, end).await.unwrap_or_else(|_| {
            self.note_overdue(wait.needed);
            true
        })
    }

    /// Whether the replies may be sent; `None` if they go on waiting.
    fn end_of(&self, wait: Wait, shared: &Shared) -> Option<bool> {
        let written = self.written();
        if wait.needed <= written {
            return Some(true);
        }
        if !self.is_well() {
            // Writes that begin on an unwell disk are refused, or rest on other replicas.
            return Some(wait.time_limit.is_some() || shared.log_failed_at.is_none_or(|at| at < wait.began));
        }
        (!shared.status.is_logging || written < self.write_waits.overdue.load(Ordering::Relaxed)).then_some(true)
    }

    #[cold]
    fn note_overdue(&self, sequence: u64) {
        let times = self.update(|shared| {
            self.write_waits.overdue.fetch_max(sequence, Ordering::Relaxed);
            shared.status.overdue_writes += 1;
            shared.status.overdue_writes
        });
        if times.is_power_of_two() {
            tracing::warn!(times, "a write of the log takes long; this node replies without waiting for it");
        }
    }
}
