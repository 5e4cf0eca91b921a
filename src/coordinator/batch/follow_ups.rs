//! What a batch waits for beside the replies to its messages: deferred acks, the entries for a write-back, and the silence of a peer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::Batch;
use super::message_builder::MessageBuilder;
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::ledger::questions::excerpt_for_copy;
use crate::coordinator::silence::Silence;
use crate::ledger::Excerpt;
use crate::peer::{LinkFault, PeerResponse, ReadRecord};
use smallvec::SmallVec;
use tokio::time::sleep;

use crate::coordinator::writes::write::WriteReply;
use crate::ring::NodeNumber;
use crate::version::Incarnation;

/// Further questions about one attempt of a write, or one round of a read.
pub(super) struct FollowUp<'a> {
    operation: usize,
    attempt: usize,
    answer: Pin<Box<dyn Future<Output = Answer> + Send + Sync + 'a>>,
}

enum Answer {
    /// The final reply of the replica at this position.
    Reply(usize, WriteReply),
    /// What these replicas have to store before this record is written back to them, if it could be fetched.
    Entries(Option<Excerpt>, Box<(ReadRecord, SmallVec<[usize; 5]>)>),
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

    /// Fetches the entries of a record that a read has to write back to these replicas.
    pub(super) fn prepare_write_back(&mut self, operation: usize, record: ReadRecord, replicas: SmallVec<[usize; 5]>) {
        let OperationState { key, progress: Progress::Read { progress, order }, .. } = &self.operations[operation]
        else {
            return;
        };
        let holder = order[progress.holder_of(record.version)];
        let excerpt = excerpt_for_copy(self.coordinator, holder, key.clone(), record.version);
        let answer = Box::pin(async move { Answer::Entries(excerpt.await, Box::new((record, replicas))) });
        self.follow_ups.push(FollowUp { operation, attempt: progress.round().into(), answer });
    }

    /// From time to time, takes the messages to silent peers for lost. Ready if there was one.
    pub(super) fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let silence = Silence(self.coordinator);
        while !self.is_patient {
            let timer = self.silence_check.get_or_insert_with(|| Box::pin(sleep(silence.check_interval())));
            ready!(timer.as_mut().poll(context));
            self.silence_check = None;
            let mut lost = Vec::new();
            for message in &mut self.in_flight {
                if !message.reply_map.is_given_up && silence.may_give_up(message.to) {
                    lost.push((message.to, message.reply_map.clone()));
                    message.reply_map.is_given_up = true;
                }
            }
            if lost.is_empty() {
                continue;
            }
            for (to, reply_map) in lost {
                let response = PeerResponse::new(Incarnation::default(), Vec::new(), Some(LinkFault::TimedOut));
                self.handle_response(to, reply_map, response, self.coordinator.replica.wall.now());
            }
            return Poll::Ready(());
        }
        Poll::Pending
    }

    /// Passes the answers that have arrived to their operations, and drops the follow-ups of attempts that are over. Ready if
    /// there was an answer, or nothing is left to wait for.
    #[cold]
    pub(super) fn poll_follow_ups(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut answers = Vec::new();
        self.follow_ups.retain_mut(|FollowUp { operation, attempt, answer }| {
            let current = match &mut self.operations[*operation].progress {
                Progress::Read { progress, .. } => Some(progress.round().into()),
                other => other.as_write().map(|write| write.attempt()),
            };
            if current != Some(*attempt) {
                return false;
            }
            let Poll::Ready(answer) = answer.as_mut().poll(context) else { return true };
            answers.push((*operation, *attempt, answer));
            false
        });
        if answers.is_empty() {
            return if self.follow_ups.is_empty() { Poll::Ready(()) } else { Poll::Pending };
        }
        let now = self.coordinator.replica.wall.now();
        let mut builder = MessageBuilder::default();
        for (operation, attempt, answer) in answers {
            match answer {
                Answer::Reply(replica, reply) => {
                    if let Some(write) = self.operations[operation].progress.as_write() {
                        write.answered(replica, attempt, reply);
                    }
                }
                Answer::Entries(excerpt, copy) => {
                    self.write_back(operation, excerpt.as_ref(), *copy, &mut builder, now);
                    self.advance_read(operation, &mut builder, now);
                }
            }
        }
        self.send_all(builder);
        self.advance_writes(now);
        Poll::Ready(())
    }
}
