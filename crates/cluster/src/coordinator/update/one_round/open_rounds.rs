//! The rounds that wait for their peers. None has a task, a channel or a timer of its own: the reader of a link advances a round with
//! each response, and one task checks the deadlines of all (`deadlines.rs`).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ringkv_base::topology::Permit;
use ringkv_base::util::admission::Ticket;
use ringkv_base::util::phases::PhaseTimer;
use ringkv_base::util::task;
use ringkv_peer::{PeerResponse, ResponseHandler};
use tokio::time::Instant;

use super::deadlines::{HasDeadline, NotedDeadline};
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
    noted: Option<NotedDeadline>,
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
            // A second panic must not end the task of a link either.
            drop(catch_unwind(AssertUnwindSafe(|| round.abandon(engine))));
        }
        let has_ended = has_panicked || round.has_ended();
        engine.round_deadlines.note(self, noted, round.deadline().filter(|_| !has_ended));
        if has_ended {
            *guard = None;
        }
    }

    /// Lets the round act once something has happened that is no response. This takes a task.
    pub(super) fn after<T>(
        self: &Arc<Self>,
        event: impl Future<Output = T> + Send + 'static,
        act: impl FnOnce(&mut Round, Step<'_>, T) + Send + 'static,
    ) {
        let open = Arc::clone(self);
        tokio::spawn(task::boxed(async move {
            let outcome = event.await;
            if let Some(engine) = open.engine.upgrade() {
                open.step(&engine, |round, step| act(round, step, outcome));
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
            true => self.after(std::future::ready(()), move |round, step, ()| receive(round, step)),
            false => self.step(&engine, receive),
        });
    }
}

impl HasDeadline for OpenRound {
    fn check(self: Arc<Self>, now: Instant) {
        if let Some(engine) = self.engine.upgrade() {
            self.step(&engine, |round, step| round.check(step, now));
        }
    }
}
