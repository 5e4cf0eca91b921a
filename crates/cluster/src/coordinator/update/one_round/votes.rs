//! What the other replicas have said about one group of a round, and what follows from that.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_peer::{LinkFault, PeerReply};

/// What is known of one other replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Vote {
    /// Its reply to the write is awaited.
    Awaited,
    Accepted,
    /// It is asked to check the base only if the other replica refuses or is slow.
    Unasked,
    /// It does not have the write and will not accept it: it has refused or reverted it, or was not sent it.
    Absent,
    /// It may have the write, but does not count.
    Unknown,
    /// Its reply to the revert is awaited.
    Reverting,
    /// It has not confirmed the revert.
    Kept,
}

impl Vote {
    pub(super) fn of(reply: Option<&PeerReply>, fault: Option<&LinkFault>) -> Self {
        match reply {
            Some(PeerReply::Ok) => Self::Accepted,
            Some(PeerReply::Promised(_) | PeerReply::Drift(_) | PeerReply::Refused(_)) => Self::Absent,
            None if fault.is_some_and(|fault| !fault.was_sent()) => Self::Absent,
            _ => Self::Unknown,
        }
    }
}

/// What the proposer does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Wait,
    /// It stores the write, if there is one, and replies.
    Commit,
    /// It asks the replica whose vote is [`Vote::Unasked`].
    Ask,
    /// It reverts the write where the vote is [`Vote::Unknown`].
    Revert,
    /// The updates have had no effect, and take two rounds.
    FallBack,
    /// The write may stay or vanish.
    Indeterminate,
}

/// What follows from the votes on a write, or on the check of a base.
pub(super) fn decide(votes: [Vote; 2], is_write: bool) -> Decision {
    let any = |vote| votes.contains(&vote);
    if any(Vote::Accepted) {
        Decision::Commit
    } else if any(Vote::Awaited) || any(Vote::Reverting) {
        Decision::Wait
    } else if any(Vote::Unasked) {
        Decision::Ask
    } else if !is_write || is_on(Mutation::RetryWithoutRevert) {
        Decision::FallBack
    } else if any(Vote::Unknown) {
        Decision::Revert
    } else if any(Vote::Kept) {
        Decision::Indeterminate
    } else {
        Decision::FallBack
    }
}

#[cfg(test)]
mod tests {
    use super::Vote::{Absent, Accepted, Awaited, Kept, Reverting, Unasked, Unknown};
    use super::*;

    #[test]
    fn a_write_starts_again_only_if_no_replica_has_it() {
        let all = [Awaited, Accepted, Absent, Unknown, Reverting, Kept];
        for votes in all.into_iter().flat_map(|one| all.map(|other| [one, other])) {
            assert_eq!(decide(votes, true) == Decision::FallBack, votes == [Absent; 2], "{votes:?}");
        }
        assert_eq!(decide([Awaited, Accepted], true), Decision::Commit);
        assert_eq!(decide([Unknown, Awaited], true), Decision::Wait);
        assert_eq!(decide([Unknown, Absent], true), Decision::Revert);
        assert_eq!(decide([Kept, Absent], true), Decision::Indeterminate);
        assert_eq!(decide([Unknown, Unknown], false), Decision::FallBack);
    }

    #[test]
    fn the_second_replica_checks_a_base_only_if_the_first_has_not_confirmed_it() {
        assert_eq!(decide([Awaited, Unasked], false), Decision::Wait);
        assert_eq!(decide([Accepted, Unasked], false), Decision::Commit);
        assert_eq!(decide([Unasked, Absent], false), Decision::Ask);
        assert_eq!(decide([Unknown, Unasked], false), Decision::Ask);
    }
}
