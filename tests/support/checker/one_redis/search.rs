//! Searches for an order of commands in which the model gives the replies that clients got.
//!
//! As in `linearizability.rs`, any command may come next that has to wait for no other, and no state is searched twice. Orders in
//! which few commands of unknown outcome take effect are tried first.

use std::collections::{HashMap, VecDeque};

use super::{Form, Operation, Order, Outcome, Redis, Reply};

/// A set of operations, with a bit for each place in the history.
pub(super) type Places = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Explained,
    Unexplained,
    Exhausted,
}

/// The part of a history that has to be explained.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    /// The operations that may have an effect.
    pub(super) included: Places,
    /// Those whose replies are compared.
    pub(super) compared: Places,
}

pub(super) struct Search<'a> {
    pub(super) history: &'a [Operation],
    states_max: usize,
    /// For each operation, those that have to come before it if they have a reply.
    predecessors: Vec<Places>,
}

impl<'a> Search<'a> {
    pub(super) fn new(history: &'a [Operation], order: Order, states_max: usize) -> Self {
        assert!(history.len() <= Places::BITS as usize, "a history of {} commands is too long", history.len());
        let before = |later| set_of((0..history.len()).filter(|&earlier| precedes(history, order, earlier, later)));
        Self { history, states_max, predecessors: (0..history.len()).map(before).collect() }
    }

    pub(super) fn select(&self, is_wanted: impl Fn(&Operation) -> bool) -> Places {
        set_of((0..self.history.len()).filter(|&place| is_wanted(&self.history[place])))
    }

    /// All that may have had an effect or has shown something.
    pub(super) fn whole(&self) -> Scope {
        let counts = |&place: &usize| match &self.history[place].outcome {
            // EXEC may do nothing although no client has written a watched key.
            Outcome::Replied(Reply::Nil) => !self.has_watch(place),
            Outcome::Replied(_) => true,
            Outcome::Refused(_) => false,
            Outcome::Unknown(_) => self.history[place].command.may_write(),
        };
        let included = set_of((0..self.history.len()).filter(counts));
        Scope { included, compared: included & self.select(Operation::has_reply) }
    }

    /// The same scope without these replies. Whatever explains `scope` explains that, too.
    pub(super) fn without_replies(&self, scope: Scope, ignored: Places) -> Scope {
        let reads = ignored & self.select(|operation| !operation.command.may_write());
        Scope { included: scope.included & !reads, compared: scope.compared & !ignored }
    }

    pub(super) fn run(&self, scope: Scope) -> Verdict {
        let required = scope.included & self.select(Operation::has_reply);
        let reads = self.select(|Operation { command, .. }| {
            !command.may_write() && !command.is_watch() && command.form != Form::Transaction
        });
        let mut seen: HashMap<(Places, Redis), Vec<Places>> = HashMap::new();
        let mut queue = VecDeque::from([(0, Redis::default())]);
        for _ in 0..self.states_max {
            let Some((done, redis)) = queue.pop_front() else { return Verdict::Unexplained };
            let missing = required & !done;
            if missing == 0 {
                return Verdict::Explained;
            }
            // A state offers nothing new if it has been reached with only some of these commands of unknown outcome.
            let ways = seen.entry((missing, redis.clone())).or_default();
            if ways.iter().any(|way| way & !done == 0) {
                continue;
            }
            ways.push(done);
            let ready = set_of(places(scope.included & !done).filter(|&place| self.predecessors[place] & missing == 0));
            let step = |place: usize| Some((done | 1 << place, self.apply(scope, place, redis.clone())?));
            // A read that fits now gains nothing by waiting.
            if let Some(state) = places(ready & reads).find_map(step) {
                queue.push_front(state);
                continue;
            }
            places(ready & required & !reads).rev().filter_map(step).for_each(|state| queue.push_front(state));
            queue.extend(places(ready & !required).filter_map(step));
        }
        Verdict::Exhausted
    }

    /// The state after an operation, if that can come next.
    fn apply(&self, scope: Scope, place: usize, mut redis: Redis) -> Option<Redis> {
        let Operation { command, outcome, .. } = &self.history[place];
        if let Some(transaction) = self.guarded_by(place) {
            redis.watch(transaction, command.keys()[0]);
        }
        if !redis.unwatch(place) {
            return None;
        }
        let expected = redis.run(command);
        match outcome {
            Outcome::Replied(reply) if scope.compared & 1 << place != 0 && !expected.allows(reply) => None,
            _ => Some(redis),
        }
    }

    /// The next transaction of the connection, if the operation is a WATCH.
    fn guarded_by(&self, place: usize) -> Option<usize> {
        let watch = &self.history[place];
        if !watch.command.is_watch() {
            return None;
        }
        let ends_it =
            |later: &Operation| later.connection == watch.connection && later.command.form == Form::Transaction;
        (place..self.history.len()).find(|&later| ends_it(&self.history[later]))
    }

    fn has_watch(&self, transaction: usize) -> bool {
        (0..transaction).any(|place| self.guarded_by(place) == Some(transaction))
    }
}

fn precedes(history: &[Operation], order: Order, earlier: usize, later: usize) -> bool {
    let first = &history[earlier];
    let second = &history[later];
    if first.ended.event < second.sent.event {
        return true;
    }
    if first.connection != second.connection || earlier >= later {
        return false;
    }
    order == Order::Total || first.command.shares_key_with(&second.command)
}

fn set_of(places: impl Iterator<Item = usize>) -> Places {
    places.fold(0, |set, place| set | 1 << place)
}

pub(super) fn places(set: Places) -> impl DoubleEndedIterator<Item = usize> {
    (0..Places::BITS as usize).filter(move |place| set & 1 << place != 0)
}
