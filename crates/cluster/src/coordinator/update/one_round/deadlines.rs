//! When open rounds have to be looked at although no response has come. One timer serves them all.
//!
//! The shared timer of plain requests does not serve: it wakes tasks, which rounds do not have, and it has only one period.

use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

pub(super) trait HasDeadline: Send + Sync {
    /// Called when the noted time has come. It has to note its next deadline, or that it has none.
    fn check(self: Arc<Self>, now: Instant);
}

/// The entry of a round. Its time may be earlier than the round's deadline is by now.
#[derive(Clone, Copy)]
pub(super) struct NotedDeadline {
    key: usize,
    at: Instant,
}

#[derive(Default)]
pub(in crate::coordinator::update) struct RoundDeadlines {
    table: Mutex<Table>,
    has_earlier: Notify,
}

#[derive(Default)]
struct Table {
    rounds: Slab<(Instant, Arc<dyn HasDeadline>)>,
    /// When the task wakes. It stays when rounds end, so that nearly no round has to set the timer.
    wake_at: Option<Instant>,
}

impl RoundDeadlines {
    /// Has a round checked by its `deadline`, or not at all. An earlier time that is `noted` stays until it has come.
    #[inline]
    pub(super) fn note(
        &self,
        round: &Arc<impl HasDeadline + 'static>,
        noted: &mut Option<NotedDeadline>,
        deadline: Option<Instant>,
    ) {
        match (*noted, deadline) {
            (None, None) => return,
            (Some(NotedDeadline { at, .. }), Some(deadline)) if at <= deadline && Instant::now() < at => return,
            _ => {}
        }
        let mut table = self.table.lock();
        if let Some(NotedDeadline { key, .. }) = noted.take() {
            table.rounds.remove(key);
        }
        let Some(at) = deadline else { return };
        *noted = Some(NotedDeadline { key: table.rounds.insert((at, Arc::clone(round) as _)), at });
        if table.wake_at.is_none_or(|wake_at| at < wake_at) {
            table.wake_at = Some(at);
            self.has_earlier.notify_one();
        }
    }

    /// Checks each round whose time has come.
    pub(super) async fn run(&self) -> Infallible {
        loop {
            let wake_at = self.table.lock().wake_at;
            let Some(wake_at) = wake_at else {
                self.has_earlier.notified().await;
                continue;
            };
            if timeout_at(wake_at, self.has_earlier.notified()).await.is_err() {
                let now = Instant::now();
                self.due_rounds(now).into_iter().for_each(|round| round.check(now));
            }
        }
    }

    /// The rounds whose time has come. Sets the time to wake by the others.
    fn due_rounds(&self, now: Instant) -> Vec<Arc<dyn HasDeadline>> {
        let mut table = self.table.lock();
        table.wake_at = table.rounds.iter().map(|(_, (at, _))| *at).filter(|at| *at > now).min();
        table.rounds.iter().filter(|(_, (at, _))| *at <= now).map(|(_, (_, round))| Arc::clone(round)).collect()
    }
}
