//! Grants *turns*, in which one node at a time changes a shared table (`table_change.rs`): a plain state machine.
//!
//! Turns are granted in the order of asking. One lapses when its node falls silent, and that node may still write
//! afterwards. So each turn has a time, which becomes the version of its change, and later turns have to take later times.

use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{PeerReply, TurnRequest, TurnStep};
use tokio::time::Instant;

use crate::replica::Replica;

/// A turn lapses after so many `request_timeout`s without a message. Its node sends two in each.
const LEASE_TIMEOUTS: u32 = 3;

/// The turns that this node grants, and the order of its own.
pub struct Turns {
    queue: Mutex<Queue>,
    /// The changes of this node's clients wait here, so that it asks for one turn at a time.
    pub(super) own: tokio::sync::Mutex<()>,
}

struct Queue {
    /// The turns that this node was asked for, each with the time of its last message. The first is granted.
    asked: Vec<(Version, Instant)>,
    /// The latest time of a turn.
    promised: Hlc,
}

impl Turns {
    /// The turns of a process that starts at `now`.
    pub(in crate::coordinator) fn new(now: Hlc) -> Self {
        Self { queue: Mutex::new(Queue { asked: Vec::new(), promised: now }), own: tokio::sync::Mutex::default() }
    }

    /// Takes a step of a turn, and returns the reply.
    ///
    /// The hybrid clock stays above all promises, and outlasts a restart. So it stands for those of earlier processes.
    pub fn serve(&self, request: TurnRequest, replica: &Replica) -> PeerReply {
        let mut queue = self.queue.lock();
        let reply = queue.serve(request, replica.config.request_timeout() * LEASE_TIMEOUTS, Instant::now());
        if reply == PeerReply::Ok && !is_on(Mutation::RestartForgetsTurns) {
            match request.step {
                TurnStep::Ask => queue.promised = queue.promised.max(replica.clock.last()),
                TurnStep::Promise(time) => replica.keep_promised_time(time),
                TurnStep::Keep | TurnStep::End => {}
            }
        }
        reply
    }
}

impl Queue {
    fn serve(&mut self, TurnRequest { id, step }: TurnRequest, lease: Duration, now: Instant) -> PeerReply {
        // A node takes one turn at a time, so it has ended its earlier ones.
        let has_ended =
            |other: Version| other == id && step == TurnStep::End || other.node() == id.node() && other < id;
        self.asked.retain(|&(other, heard_at)| !has_ended(other) && (other == id || now - heard_at < lease));
        match self.asked.iter_mut().find(|(other, _)| *other == id) {
            Some((_, heard_at)) => *heard_at = now,
            None if step == TurnStep::Ask => self.asked.push((id, now)),
            None => {}
        }
        let is_granted = self.asked.first().is_some_and(|&(first, _)| first == id) || is_on(Mutation::TurnsOverlap);
        match step {
            _ if !is_granted => PeerReply::Missing,
            TurnStep::Promise(time) if time <= self.promised && !is_on(Mutation::TurnTakesEarlierTime) => {
                PeerReply::Integer(self.promised.0)
            }
            TurnStep::Promise(time) => {
                self.promised = time;
                PeerReply::Ok
            }
            TurnStep::Ask | TurnStep::Keep | TurnStep::End => PeerReply::Ok,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::Incarnation;

    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    /// Takes steps, each of a turn and at a second, and checks their replies. The last digit of a turn is its node.
    fn assert_replies(steps: &[(u64, TurnStep, u64, PeerReply)]) {
        let start = Instant::now();
        let mut queue = Queue { asked: Vec::new(), promised: Hlc(10) };
        for (place, (turn, step, second, expected)) in steps.iter().enumerate() {
            let request = TurnRequest {
                id: Version::new(Hlc(turn / 10), NodeNumber((turn % 10) as u16), Incarnation::FIRST),
                step: *step,
            };
            assert_eq!(queue.serve(request, LEASE, start + Duration::from_secs(*second)), *expected, "step {place}");
        }
    }

    #[test]
    fn turns_are_granted_in_the_order_of_asking() {
        assert_replies(&[
            (3, TurnStep::Ask, 0, PeerReply::Ok),
            (2, TurnStep::Ask, 0, PeerReply::Missing),
            (1, TurnStep::Ask, 0, PeerReply::Missing),
            (2, TurnStep::Promise(Hlc(20)), 0, PeerReply::Missing),
            (3, TurnStep::End, 0, PeerReply::Missing),
            (1, TurnStep::Ask, 0, PeerReply::Missing),
            (2, TurnStep::Ask, 0, PeerReply::Ok),
        ]);
    }

    #[test]
    fn a_turn_ends_when_its_node_asks_for_the_next() {
        assert_replies(&[
            (11, TurnStep::Ask, 0, PeerReply::Ok),
            (21, TurnStep::Ask, 0, PeerReply::Ok),
            (11, TurnStep::Keep, 0, PeerReply::Missing),
            (21, TurnStep::Keep, 0, PeerReply::Ok),
        ]);
    }

    #[test]
    fn a_turn_that_has_lapsed_does_not_return_and_the_next_takes_a_later_time() {
        assert_replies(&[
            (1, TurnStep::Ask, 0, PeerReply::Ok),
            (1, TurnStep::Promise(Hlc(10)), 0, PeerReply::Integer(10)),
            (1, TurnStep::Promise(Hlc(30)), 1, PeerReply::Ok),
            (2, TurnStep::Ask, 3, PeerReply::Missing),
            (2, TurnStep::Ask, 4, PeerReply::Ok),
            (2, TurnStep::Promise(Hlc(20)), 4, PeerReply::Integer(30)),
            (2, TurnStep::End, 4, PeerReply::Missing),
            (1, TurnStep::Keep, 4, PeerReply::Missing),
        ]);
    }
}
