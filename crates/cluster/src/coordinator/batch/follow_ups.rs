//! What a batch waits for beside the replies to its messages: deferred acks, the entries for a write-back, and the silence of a peer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::version::Incarnation;
use ringkv_peer::{LinkFault, PeerResponse};

use super::Batch;
use super::message_builder::MessageBuilder;
use super::write_backs::WriteBacks;
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use tokio::time::sleep;

use crate::coordinator::writes::write::WriteReply;

/// A further question about an attempt of a write, or about rounds of reads.
pub(super) enum FollowUp<'a> {
    /// For the final reply of the replica at this position.
    Ack {
        operation: usize,
        attempt: usize,
        replica: usize,
        reply: Pin<Box<dyn Future<Output = WriteReply> + Send + Sync + 'a>>,
    },
    /// For the entries that these records need.
    Entries(WriteBacks<'a>),
}

impl<'a> Batch<'a> {
    /// Begins to wait for the deferred ack of a process that has stored the current stamp of a write.
    #[cold]
    pub(super) fn await_deferred(&mut self, operation: usize, holder: (NodeNumber, Incarnation)) {
        let coordinator = self.coordinator;
        let OperationState { slot, key, progress: Progress::Write { progress, .. } } = &self.operations[operation]
        else {
            return;
        };
        let replica = self.plan.replicas(*slot).iter().position(|&node| node == holder.0).unwrap_or_default();
        let reply = Box::pin(coordinator.await_ack(holder, key.clone(), progress.version()));
        self.follow_ups.push(FollowUp::Ack { operation, attempt: progress.attempt(), replica, reply });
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

    /// Begins to wait for the entries of records that have to be written back.
    pub(super) fn await_entries(&mut self, mut copies: WriteBacks<'a>) {
        for follow_up in self.follow_ups.iter_mut().rev() {
            if let FollowUp::Entries(others) = follow_up
                && others.absorb(&mut copies)
            {
                return;
            }
        }
        self.follow_ups.push(FollowUp::Entries(copies));
    }

    /// From time to time, takes the messages to silent peers for lost. Ready if there was one.
    pub(super) fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let silence = self.coordinator.silence();
        while !self.is_patient {
            let timer = self.silence_check.get_or_insert_with(|| Box::pin(sleep(silence.check_interval())));
            ready!(timer.as_mut().poll(context));
            self.silence_check = None;
            let mut lost = Vec::new();
            for message in &mut self.in_flight {
                if !message.reply_map.is_given_up && silence.gives_up(message.to) {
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
        let now = self.coordinator.replica.wall.now();
        let mut builder = MessageBuilder::default();
        let mut has_answer = false;
        for mut follow_up in std::mem::take(&mut self.follow_ups) {
            match self.poll_follow_up(&mut follow_up, &mut builder, now, context) {
                Some(Poll::Ready(())) => has_answer = true,
                Some(Poll::Pending) => self.follow_ups.push(follow_up),
                None => {}
            }
        }
        if !has_answer {
            return if self.follow_ups.is_empty() { Poll::Ready(()) } else { Poll::Pending };
        }
        self.send_all(builder);
        self.advance_writes(now);
        Poll::Ready(())
    }

    /// `None` if the answer is no longer needed.
    fn poll_follow_up(
        &mut self,
        follow_up: &mut FollowUp<'a>,
        builder: &mut MessageBuilder,
        now: UnixMs,
        context: &mut Context<'_>,
    ) -> Option<Poll<()>> {
        match follow_up {
            FollowUp::Ack { operation, attempt, replica, reply } => {
                let write =
                    self.operations[*operation].progress.as_write().filter(|write| write.attempt() == *attempt)?;
                // The replica holds its reply back for a transaction, so the wait is none for that peer.
                let polled = phases::unmeasured(|| reply.as_mut().poll(context));
                let polled = polled.map(|reply| write.answered(*replica, *attempt, reply));
                if polled.is_ready() {
                    let key = std::iter::once(&self.operations[*operation].key[..]);
                    self.coordinator.replica.activity.note_wait(key, phases::spent(Phase::Conflicts));
                }
                Some(polled)
            }
            FollowUp::Entries(copies) => copies.retain_current(&self.operations).then(|| {
                let excerpt = copies.poll_excerpt(self.coordinator, &self.operations, context);
                excerpt.map(|excerpt| self.write_back(copies, excerpt.as_ref(), builder, now))
            }),
        }
    }
}
