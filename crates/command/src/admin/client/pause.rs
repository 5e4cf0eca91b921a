//! CLIENT PAUSE: for some time, commands of this node's clients wait before they are served.
//!
//! A session checks before each command whether there is a pause, which costs a load of a byte that hardly ever
//! changes, and if so waits for its end. Each node holds back its own clients. Peers are never paused, so that the
//! requests which are under way can end.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::Request;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::catalog::spec::CommandId;
use crate::catalog::table;

/// The longest time after which a waiting session checks the pause again.
const RECHECK_INTERVAL: Duration = Duration::from_hours(1);

/// The commands that have to wait during a pause.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PauseScope {
    /// Commands that may change data.
    Write,
    /// Every command.
    All,
}

/// The pause of this node's clients, if there is one.
#[derive(Debug, Default)]
pub struct Pause {
    /// 0: nothing waits; 1: writes wait; 2: all commands wait. Mirrors `latest`, without its lock.
    level: AtomicU8,
    latest: Mutex<Option<PauseSpan>>,
    ended: Notify,
}

/// A pause, which may be over.
#[derive(Clone, Copy, Debug)]
struct PauseSpan {
    scope: PauseScope,
    began: Instant,
    duration: Duration,
}

impl PauseSpan {
    fn remaining(&self) -> Duration {
        self.duration.saturating_sub(self.began.elapsed())
    }
}

impl Pause {
    /// Which commands have to wait now. A pause that is over still counts until a waiting session has noticed its end.
    #[must_use]
    #[inline]
    pub fn scope(&self) -> Option<PauseScope> {
        match self.level.load(Ordering::Relaxed) {
            0 => None,
            1 => Some(PauseScope::Write),
            _ => Some(PauseScope::All),
        }
    }

    /// Begins a pause, or extends the current one in time and scope. It never becomes shorter or narrower.
    pub fn begin(&self, scope: PauseScope, duration: Duration) {
        let mut latest = self.latest.lock();
        let current = latest.filter(|latest| !latest.remaining().is_zero());
        let (scope, duration) =
            current.map_or((scope, duration), |current| (current.scope.max(scope), current.remaining().max(duration)));
        *latest = Some(PauseSpan { scope, began: Instant::now(), duration });
        self.level.store(scope as u8 + 1, Ordering::Relaxed);
    }

    /// Ends the pause.
    pub(crate) fn end(&self) {
        if let Some(latest) = &mut *self.latest.lock() {
            self.end_locked(latest);
        }
    }

    /// The caller holds the lock, so that no other pause begins meanwhile.
    fn end_locked(&self, latest: &mut PauseSpan) {
        latest.duration = latest.duration.min(latest.began.elapsed());
        self.level.store(0, Ordering::Relaxed);
        self.ended.notify_waiters();
    }

    /// How long ago the latest pause has ended; zero while it lasts.
    pub(crate) fn ended_ago(&self) -> Option<Duration> {
        self.latest.lock().map(|latest| latest.began.elapsed().saturating_sub(latest.duration))
    }

    /// Waits until there is no pause.
    pub async fn wait_until_over(&self) {
        loop {
            let ended = self.ended.notified();
            let Some(remaining) = self.remaining() else { return };
            // After a timeout as after a notification, the loop checks the pause again.
            let _ = tokio::time::timeout(remaining.min(RECHECK_INTERVAL), ended).await;
        }
    }

    /// The remaining time of the pause; `None` if there is none. A pause that is over is ended.
    fn remaining(&self) -> Option<Duration> {
        let mut guard = self.latest.lock();
        let latest = guard.as_mut()?;
        let remaining = latest.remaining();
        if remaining.is_zero() {
            self.end_locked(latest);
            return None;
        }
        Some(remaining)
    }
}

impl PauseScope {
    /// Whether the command of `request` may have to wait. Requests that will be refused do not wait, nor does
    /// the handshake of a peer. Unlike in Redis, neither do CLIENT UNPAUSE, which ends the pause, and CLIENT PAUSE,
    /// which cluster clients send to one node after the other.
    #[must_use]
    pub(crate) fn applies_to(self, request: &Request<'_>) -> bool {
        table::resolve(request.args()).is_ok_and(|spec| {
            !matches!(spec.id, CommandId::ClientPause | CommandId::ClientUnpause)
                && !spec.is_internal()
                && (self == Self::All || spec.has_effect() || spec.id == CommandId::Exec)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_second_pause_makes_the_first_neither_shorter_nor_narrower() {
        let pause = Pause::default();
        assert_eq!(pause.scope(), None);
        pause.begin(PauseScope::All, Duration::from_secs(1));
        tokio::time::advance(Duration::from_millis(400)).await;
        pause.begin(PauseScope::Write, Duration::from_millis(100));
        assert_eq!((pause.scope(), pause.remaining()), (Some(PauseScope::All), Some(Duration::from_millis(600))));
        pause.end();
        assert_eq!((pause.scope(), pause.remaining()), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_by_itself() {
        let pause = Pause::default();
        pause.begin(PauseScope::Write, Duration::from_secs(1));
        tokio::time::timeout(Duration::from_secs(2), pause.wait_until_over()).await.expect("it ends");
        assert_eq!(pause.scope(), None);
    }

    #[test]
    fn a_session_that_finds_one_pause_over_does_not_end_the_next() {
        let pause = Pause::default();
        std::thread::scope(|threads| {
            let operator = threads.spawn(|| {
                for _ in 0..100_000 {
                    pause.begin(PauseScope::Write, Duration::from_hours(1));
                    assert!(pause.remaining().is_some() && pause.scope().is_some());
                    pause.end();
                }
            });
            while !operator.is_finished() {
                pause.remaining();
            }
        });
    }
}
