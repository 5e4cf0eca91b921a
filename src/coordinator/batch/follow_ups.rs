//! What a write of a batch waits for beside the replies to its messages: deferred acks, and its inquiry.

use std::pin::Pin;
use std::task::{Context, Poll};

use super::Batch;
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::writes::inquiry::Inquiry;
use crate::coordinator::writes::write::{Finding, WriteReply};
use crate::ring::NodeNumber;
use crate::version::Incarnation;

/// Further questions about one attempt of a write.
pub(super) struct FollowUp<'a> {
    operation: usize,
    attempt: usize,
    answer: Pin<Box<dyn Future<Output = Answer> + Send + Sync + 'a>>,
}

enum Answer {
    /// The final reply of the replica at this position.
    Reply(usize, WriteReply),
    Finding(Finding),
}

impl Batch<'_> {
    /// Begins to wait for the deferred ack of a process that has stored the current stamp of a write.
    #[cold]
    pub(super) fn await_deferred(&mut self, operation: usize, holder: (NodeNumber, Incarnation)) {
        let coordinator = self.coordinator;
        let OperationState { slot, key, progress: Progress::Write { progress, .. } } = &self.operations[operation]
        else {
            return;
        };
        let position = self.plan.replicas(*slot).iter().position(|&node| node == holder.0).unwrap_or_default();
        let ack = coordinator.await_ack(holder, key.clone(), progress.version());
        let answer = Box::pin(async move { Answer::Reply(position, ack.await) });
        self.follow_ups.push(FollowUp { operation, attempt: progress.attempt(), answer });
    }

    /// Gives the counted writes whose acks this node has deferred their state machines, and waits for these acks.
    #[cold]
    pub(super) fn await_deferred_here(&mut self) {
        let replica = &self.coordinator.replica;
        for operation in 0..self.operations.len() {
            if matches!(&self.operations[operation].progress, Progress::CountedWrite(write) if write.is_deferred_here) {
                self.recover_write(operation);
                self.await_deferred(operation, (replica.number, replica.incarnation()));
            }
        }
    }

    /// Begins the inquiry of a write.
    #[cold]
    pub(super) fn inquire(&mut self, operation: usize) {
        let (coordinator, began) = (self.coordinator, self.began);
        let OperationState { slot, key, progress } = &mut self.operations[operation];
        let Some(progress) = progress.as_write() else { return };
        let (version, acks_needed, refusals_needed) =
            (progress.version(), progress.needed(), progress.refusals_needed());
        let finding = coordinator.inquire(Inquiry {
            slot: *slot,
            key: key.clone(),
            version,
            began,
            acks_needed,
            refusals_needed,
        });
        let answer = Box::pin(async move { Answer::Finding(finding.await) });
        self.follow_ups.push(FollowUp { operation, attempt: progress.attempt(), answer });
    }

    /// Passes the answers that have arrived to their writes, and drops the follow-ups of attempts that are over. Ready if
    /// there was an answer, or nothing is left to wait for.
    #[cold]
    pub(super) fn poll_follow_ups(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let (operations, mut has_news) = (&mut self.operations, false);
        self.follow_ups.retain_mut(|FollowUp { operation, attempt, answer }| {
            let progress = operations[*operation].progress.as_write().filter(|write| write.attempt() == *attempt);
            let Some(progress) = progress else { return false };
            let Poll::Ready(answer) = answer.as_mut().poll(context) else { return true };
            match answer {
                Answer::Reply(replica, reply) => progress.answered(replica, *attempt, reply),
                Answer::Finding(finding) => progress.inquiry_ended(finding),
            }
            has_news = true;
            false
        });
        if has_news {
            self.advance_writes(self.coordinator.replica.wall.now());
        }
        if has_news || self.follow_ups.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}
