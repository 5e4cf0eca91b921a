//! The rounds that wait for their peers. None has a task, a channel or a timer of its own: the reader of a link advances a round with
//! each response, and one task checks the deadlines of all.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ringkv_base::topology::Permit;
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::PhaseTimer;
use ringkv_base::util::task;
use ringkv_peer::{PeerResponse, ResponseHandler};
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::round::{Round, Step};
use super::start::take_two_rounds;
use crate::coordinator::UpdateEngine;
use crate::coordinator::update::forwarding::assigner::allows_one_round;
use crate::coordinator::update::proposer::queue::UpdateGroup;

/// Where several threads work, a round with more groups is advanced by any of them, so that the readers do not limit the node.
const READER_GROUPS_MAX: usize = 8;

/// A round, as its links and its deadline hold it.
pub(super) struct OpenRound {
    /// The engine holds the links, so a strong reference would be a cycle.
    engine: Weak<UpdateEngine>,
    group_count: usize,
    /// `None` once it has ended.
    state: Mutex<Option<State>>,
}

struct State {
    round: Round,
    timer: PhaseTimer,
    /// Its key in [`DeadlineTable::rounds`], and the time that is noted there. That may be earlier than its deadline is by now.
    noted: Option<(usize, Instant)>,
}

/// When the open rounds have to be looked at although no response has come.
#[derive(Default)]
pub(in crate::coordinator::update) struct RoundDeadlines {
    table: Mutex<DeadlineTable>,
    has_earlier: Notify,
}

#[derive(Default)]
struct DeadlineTable {
    rounds: Slab<(Instant, Arc<OpenRound>)>,
    /// When the task wakes. It stays when rounds end, so that nearly no round has to set the timer.
    wake_at: Option<Instant>,
}

impl OpenRound {
    /// Computes the groups and sends them.
    pub(super) fn begin(
        engine: &Arc<UpdateEngine>,
        groups: Vec<UpdateGroup>,
        turn: Option<Ticket>,
        permit: Permit<'_>,
        timer: PhaseTimer,
    ) {
        if !allows_one_round(&engine.replica) {
            return groups.into_iter().for_each(|group| take_two_rounds(engine, group));
        }
        let open = Arc::new(Self {
            engine: Arc::downgrade(engine),
            group_count: groups.len(),
            state: Mutex::new(Some(State { round: Round::new(groups, permit, timer.counted_to), timer, noted: None })),
        });
        open.step(engine, |round, step| round.begin(step, turn));
    }

    /// Lets the round act, unless it has ended, and notes what it then waits for. A panic ends this round alone.
    fn step(self: &Arc<Self>, engine: &Arc<UpdateEngine>, act: impl FnOnce(&mut Round, Step<'_>)) {
        let mut guard = self.state.lock();
        let Some(State { round, timer, noted }) = &mut *guard else { return };
        let acted = AssertUnwindSafe(|| timer.measure_call(|| act(round, Step { engine, open: self })));
        let has_panicked = catch_unwind(acted).is_err();
        if has_panicked {
            round.abandon(engine);
        }
        let has_ended = has_panicked || round.has_ended();
        engine.round_deadlines.note(self, noted, round.deadline().filter(|_| !has_ended));
        if has_ended {
            *guard = None;
        }
    }

    /// Lets the round act once something rare has happened. This takes a task.
    #[cold]
    pub(super) fn after(
        self: &Arc<Self>,
        event: impl Future<Output = ()> + Send + 'static,
        act: impl FnOnce(&mut Round, Step<'_>) + Send + 'static,
    ) {
        let open = Arc::clone(self);
        tokio::spawn(task::boxed(async move {
            event.await;
            if let Some(engine) = open.engine.upgrade() {
                open.step(&engine, act);
            }
        }));
    }
}

impl ResponseHandler for OpenRound {
    fn handle(self: Arc<Self>, number: usize, response: PeerResponse) {
        let Some(engine) = self.engine.upgrade() else { return };
        let threads = &engine.coordinator.node.threads;
        let receive = move |round: &mut Round, step: Step<'_>| round.receive(step, number, &response);
        threads.on_any(|| match threads.has_any() && self.group_count > READER_GROUPS_MAX {
            true => self.after(std::future::ready(()), receive),
            false => self.step(&engine, receive),
        });
    }
}

impl RoundDeadlines {
    /// Has a round looked at by its `deadline`, or not at all. An earlier time that is `noted` stays until it has come.
    #[inline]
    fn note(&self, round: &Arc<OpenRound>, noted: &mut Option<(usize, Instant)>, deadline: Option<Instant>) {
        match (*noted, deadline) {
            (None, None) => return,
            (Some((_, at)), Some(deadline)) if at <= deadline && Instant::now() < at => return,
            _ => {}
        }
        let mut table = self.table.lock();
        if let Some((key, _)) = noted.take() {
            table.rounds.remove(key);
        }
        let Some(deadline) = deadline else { return };
        *noted = Some((table.rounds.insert((deadline, Arc::clone(round))), deadline));
        if table.wake_at.is_none_or(|at| deadline < at) {
            table.wake_at = Some(deadline);
            self.has_earlier.notify_one();
        }
    }

    /// The rounds whose time has come. Sets the time to wake by the others.
    fn take_due(&self, now: Instant) -> Vec<Arc<OpenRound>> {
        let mut table = self.table.lock();
        table.wake_at = table.rounds.iter().map(|(_, (at, _))| *at).filter(|at| *at > now).min();
        table.rounds.iter().filter(|(_, (at, _))| *at <= now).map(|(_, (_, round))| Arc::clone(round)).collect()
    }
}

/// Lets the rounds act whose deadlines have come.
pub(super) async fn check_deadlines(engine: Arc<UpdateEngine>) -> Infallible {
    let deadlines = &engine.round_deadlines;
    loop {
        let wake_at = deadlines.table.lock().wake_at;
        let Some(wake_at) = wake_at else {
            deadlines.has_earlier.notified().await;
            continue;
        };
        if timeout_at(wake_at, deadlines.has_earlier.notified()).await.is_err() {
            let now = Instant::now();
            for open in deadlines.take_due(now) {
                open.step(&engine, |round, step| round.check(step, now));
            }
        }
    }
}
