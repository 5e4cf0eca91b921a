//! The question of a read to the proposer of a busy key.
//!
//! The replicas of a busy key differ at every moment. So a read that meets an update under way also asks its proposer.
//! A record that the proposer has decided needs no write-back, and is the result once R - 1 other replicas have
//! shown nothing newer.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_peer::ReadRecord;

use super::{ReadAction, ReadProgress, ReadReply, ReplicaState};
use crate::coordinator::Outcome;

/// How far the question to the proposer of a busy key has come. A read asks it once.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Question {
    Unasked,
    Awaited,
    /// The replica at this position has decided this record.
    Answered(usize, ReadRecord),
    /// There is no answer that helps.
    Failed,
    /// The answer is the outcome.
    Returned,
}

impl ReadProgress {
    /// Notes which replicas may be asked as proposers, by their positions and nodes.
    pub(crate) fn set_proposers(&mut self, proposers: impl Iterator<Item = (usize, NodeNumber)>) {
        self.proposers.extend(proposers);
    }

    /// Whether the outcome is a record that its proposer has decided, and so is no open plain write.
    pub(crate) fn is_decided_by_proposer(&self) -> bool {
        self.question == Question::Returned
    }

    /// Handles the reply of `replica` to [`ReadAction::AskProposer`].
    pub(crate) fn proposer_answered(&mut self, replica: usize, reply: ReadReply) {
        self.question = match reply {
            ReadReply::Found(found) if self.is_brief || !found.lacks_string() => Question::Answered(replica, found),
            _ => Question::Failed,
        };
    }

    /// R > 1: asks the proposer of an update under way, or returns what it has decided.
    pub(super) fn evaluate_question(&mut self) -> Option<ReadAction> {
        match &self.question {
            Question::Unasked => {
                let proposer = self.proposer_to_ask()?;
                self.question = Question::Awaited;
                Some(ReadAction::AskProposer(proposer))
            }
            Question::Answered(proposer, decided) => {
                let is_not_newer = |replica: &ReplicaState| match replica {
                    ReplicaState::Missing => true,
                    ReplicaState::Found(found) => found.version < decided.version || found == decided,
                    ReplicaState::Accepted(version) => *version <= decided.version,
                    _ => false,
                };
                let others = self.count(is_not_newer) - u16::from(is_not_newer(&self.replicas[*proposer]));
                if others + 1 < self.quorum.read && !is_on(Mutation::ProposerIsReadAlone) {
                    return None;
                }
                let outcome = Outcome::Read(Some(decided.clone()));
                self.question = Question::Returned;
                Some(self.done(outcome))
            }
            Question::Awaited | Question::Failed | Question::Returned => None,
        }
    }

    /// The proposer of the newest version so far, if no record of a write quorum has that version. It is known to be
    /// that of an update if a replica withholds it, or if its writer has shown an older one: the coordinator of a plain
    /// write stores first.
    fn proposer_to_ask(&self) -> Option<usize> {
        let newest = self.replicas.iter().filter_map(ReplicaState::version).max()?;
        let &(proposer, _) = self.proposers.iter().find(|(_, node)| *node == newest.node())?;
        let is_withheld = self.newest_found().is_none_or(|found| found.version < newest);
        let is_confirmed = self.count(|replica| replica.version() == Some(newest)) >= self.quorum.write;
        let is_proposer_behind = self.replicas[proposer].version().is_some_and(|shown| shown < newest);
        (is_withheld || is_proposer_behind && !is_confirmed).then_some(proposer)
    }
}
