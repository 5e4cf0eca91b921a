//! When the groups of a round are answered with `appendfsync always`.
//!
//! The proposer stores a write after the first ack, so its sync begins when that of the peer has ended. The other peer
//! has been syncing meanwhile, and its ack usually comes much sooner. So a group is answered after both acks or after
//! the proposer's sync, whichever comes first. Either way it is on two disks.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::phases::{self, Phase};

use super::{Round, Step};
use crate::coordinator::update::one_round::group::Group;
use crate::coordinator::update::one_round::votes::Vote;

/// Whether both peers have synced what the group has read and written.
fn is_twice_accepted(group: &Group) -> bool {
    group.votes == [Vote::Accepted; 2] || is_on(Mutation::OneAckStandsForTwoDisks)
}

impl Round {
    /// Has the groups that await their disks from the position `first` on answered once this node has synced them.
    pub(super) fn await_own_disk(&mut self, step: Step<'_>, first: usize) {
        let persistence = &step.engine.coordinator.node.persistence;
        let places = self.awaiting_disks[first..].to_vec();
        let has_written = places.iter().any(|&place| self.groups[place].ballot.is_some());
        let last_shown = if has_written { persistence.last_change() } else { self.last_read_change };
        let Some(hold) = persistence.hold_replies_up_to(last_shown, self.began) else {
            return self.answer_awaiting(step, true, |place, _| places.binary_search(&place).is_ok());
        };
        self.answer_awaiting(step, true, |_, group| is_twice_accepted(group));
        step.open.after(hold, move |round, step, is_synced| {
            phases::spent(Phase::Disk);
            // If the disk has failed, the replies take the usual wait for it, which drops them.
            round.answer_awaiting(step, is_synced, |place, _| places.binary_search(&place).is_ok());
            step.engine.send_all_replies(&mut round.replies, round.began);
        });
    }

    /// Answers the groups that need not wait for this node's disk any more.
    pub(super) fn answer_twice_accepted(&mut self, step: Step<'_>) {
        self.answer_awaiting(step, true, |_, group| is_twice_accepted(group));
        step.engine.send_all_replies(&mut self.replies, self.began);
    }

    /// Answers those of the groups that await their disks which are due.
    fn answer_awaiting(&mut self, step: Step<'_>, is_durable: bool, is_due: impl Fn(usize, &Group) -> bool) {
        let due: Vec<_> = self.awaiting_disks.extract_if(.., |place| is_due(*place, &self.groups[*place])).collect();
        for place in due {
            self.answer(step, place, is_durable);
        }
    }
}
