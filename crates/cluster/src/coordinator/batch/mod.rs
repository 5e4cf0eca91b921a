//! A batch of a client's operations, from its start to the outcomes.
//!
//! All that a batch needs from one peer is sent as one `PeerMessage` and gets one [`PeerResponse`], so that a pipeline
//! of 64 commands costs each peer about one read and one write. Replies to plain operations are only counted
//! (`counted_reads.rs`, `counted_writes.rs`); an operation gets a state machine at its first reply of another kind.
//! This file only sends messages, passes replies on, and does what the state machines say next.

pub(super) mod convert;
mod counted_reads;
mod counted_writes;
mod follow_ups;
pub(super) mod in_flight_messages;
mod large_values;
pub(super) mod message_builder;
pub(super) mod operation_state;
mod paused;
mod pending;
mod recovery_reads;
mod recovery_writes;
pub(super) mod replica_plan;
mod single_read;
#[cfg(test)]
mod tests;
mod transaction_writes;
mod update_rounds;
mod write_backs;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{Permit, Quorum};
use ringkv_base::util::phases;
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::{Departure, LinkFault, PeerReply, PeerResponse};
use smallvec::SmallVec;
use tokio::time::Sleep;

use super::batch::convert::{prepare_reply, read_reply, revert_reply, write_back_reply, write_reply};
use super::batch::in_flight_messages::{InFlightMessage, InFlightMessages, ReplyMap, next_response};
use super::batch::message_builder::{MessageBuilder, OutgoingMessage, ReplyTarget, RequestKind};
use super::batch::operation_state::{OperationState, Progress};
use super::batch::replica_plan::ReplicaPlan;
use super::deadline::Deadline;
use super::reads::counted_read::CountedRead;
use super::reads::speculative_retry::SpeculativeRetry;
use super::writes::hint_collector::HintCollector;
use super::writes::in_flight_writes::InFlightWrites;
use super::writes::watermark_guard::WatermarkGuard;
use super::writes::write_group::Waiters;
use super::{Completion, ConsistentHashingKvStore, Outcome, Outcomes, QuorumError};

use counted_reads::SingleReply;
use follow_ups::FollowUp;

pub(crate) use pending::PendingBatch;

/// Operations that were sent together, each with its progress.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Batch<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    /// The client's quorum.
    quorum: Quorum,
    pub(super) operations: SmallVec<[OperationState; 1]>,
    plan: ReplicaPlan<'a>,
    pub(super) in_flight: InFlightMessages,
    follow_ups: Vec<FollowUp<'a>>,

    /// Operations without an outcome.
    pub(super) pending: usize,
    /// Whether there are reads among the operations.
    has_reads: bool,
    /// Whether there are writes or updates, which are stamped.
    has_writes: bool,
    /// Whether no operation has a state machine, or is about to get one.
    is_counted: bool,
    /// How often its reads were tried before. Only the first batch repeats what is not decided, so that this ends.
    earlier_attempts: u32,
    /// The positions of the reads that have returned what a proposer has decided. They need no marks.
    decided_reads: Vec<usize>,
    /// The peers that have replied to the first attempts of writes.
    responded: SmallVec<[NodeNumber; 4]>,
    /// The permit of a client's batch. Other batches run within that of their caller.
    permit: Option<Permit<'a>>,
    /// Whether it waits for silent peers, too, and otherwise when it looks for them next.
    is_patient: bool,
    silence_check: Option<Pin<Box<Sleep>>>,
    /// Keeps the watermark below the batch while a write may be reverted.
    pub(super) guard: Option<WatermarkGuard<'a>>,
    /// The writes that replicas have missed so far. Boxed, because that is rare.
    pub(super) hints: Option<Box<HintCollector>>,
}

impl<'a> Batch<'a> {
    /// Stamps the writes, stores them here where this node is a replica, and sends all operations to the peers.
    pub(super) fn start(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: Quorum,
        operations: SmallVec<[OperationState; 1]>,
        now: UnixMs,
    ) -> Box<Self> {
        // Created before the lock is taken, so that a panic drops it after the release: its guard takes the same lock.
        let mut batch = Box::new(Self::new(coordinator, quorum, operations));
        let mut builder = None;
        if batch.has_reads {
            batch.start_reads(builder.insert(batch.message_builder()), now);
        }
        let mut stamp_lock = batch.has_writes.then(|| coordinator.stamp_lock.lock());
        let mut stamps = None;
        if let Some(peers) = batch.common_peers() {
            for operation in 0..batch.operations.len() {
                extend(&mut stamps, batch.stamp_counted(operation, now));
            }
            batch.guard_watermark(stamp_lock.as_deref_mut(), stamps, now);
            batch.broadcast(&peers);
        } else {
            let mut builder = builder.unwrap_or_else(|| batch.message_builder());
            if batch.has_writes {
                stamps = batch.start_writes(&mut builder, now);
            }
            batch.guard_watermark(stamp_lock.as_deref_mut(), stamps, now);
            batch.send_all(builder);
        }
        drop(stamp_lock);
        batch.complete_acked();
        if !batch.is_counted {
            batch.await_deferred_here();
            batch.advance_prepares(0..batch.operations.len());
            batch.advance_writes(now);
        }
        batch
    }

    /// A batch of which nothing was sent yet.
    fn new(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: Quorum,
        operations: SmallVec<[OperationState; 1]>,
    ) -> Self {
        let is_counted =
            |state: &OperationState| matches!(state.progress, Progress::CountedRead(_) | Progress::CountedWrite(_));
        let is_read =
            |state: &OperationState| matches!(state.progress, Progress::CountedRead(_) | Progress::Read { .. });
        Self {
            coordinator,
            quorum,
            pending: operations.len(),
            plan: ReplicaPlan::new(coordinator),
            in_flight: InFlightMessages::new(),
            follow_ups: Vec::new(),

            has_reads: operations.iter().any(is_read),
            has_writes: !operations.iter().all(is_read),
            is_counted: operations.iter().all(is_counted),
            earlier_attempts: 0,
            decided_reads: Vec::new(),
            responded: SmallVec::new(),
            guard: None,
            permit: None,
            is_patient: false,
            silence_check: None,
            hints: None,
            operations,
        }
    }

    /// Leaves reads that meet an undecided transaction to the caller. They would be repeated with the quorum of the batch.
    pub(super) fn without_rereads(mut self: Box<Self>) -> Box<Self> {
        self.earlier_attempts = 1;
        self.is_patient = true;
        self
    }

    fn message_builder(&self) -> MessageBuilder {
        MessageBuilder::with_capacity_for(self.operations.iter().map(|state| (&state.key, state.progress.value())))
    }

    fn start_reads(&mut self, builder: &mut MessageBuilder, now: UnixMs) {
        for operation in 0..self.operations.len() {
            match self.operations[operation].progress {
                Progress::CountedRead(_) if CountedRead::supports(self.quorum) => {
                    self.start_read(operation, builder, now);
                }
                Progress::CountedRead(_) | Progress::Read { .. } => {
                    self.recover_read(operation);
                    self.advance_read(operation, builder, now);
                }
                _ => {}
            }
        }
    }

    /// Stamps the writes and prepares and adds them to the messages. Returns the first and the last stamp.
    fn start_writes(&mut self, builder: &mut MessageBuilder, now: UnixMs) -> Option<(Hlc, Hlc)> {
        let (mut plan, mut stamps) = (ReplicaPlan::new(self.coordinator), None);
        if !self.is_counted && self.operations.len() > 1 {
            builder.share_steps();
        }
        for operation in 0..self.operations.len() {
            let stamp = match self.operations[operation].progress {
                Progress::CountedWrite(_) => self.start_write(operation, builder, now),
                Progress::Accept { .. } => {
                    self.send_accept(operation, &mut plan, builder, now);
                    None
                }
                Progress::Part(_) => {
                    self.send_part(operation, builder, now);
                    None
                }
                Progress::Prepare { .. } => self.send_prepare(operation, &mut plan, builder, now),
                _ => None,
            };
            extend(&mut stamps, stamp);
        }
        stamps
    }

    /// Keeps the watermark below the first stamp while a write of the batch may be reverted.
    fn guard_watermark(&mut self, stamp_lock: Option<&mut InFlightWrites>, stamps: Option<(Hlc, Hlc)>, now: UnixMs) {
        if let (Some(in_flight), Some((first, last))) = (stamp_lock, stamps) {
            self.guard = Some(WatermarkGuard::new(self.coordinator, in_flight.begin(first, last), now));
        }
    }

    /// Waits until every operation has its outcome, and returns them in order. Each of the `waiters` gets its outcome
    /// as soon as that is known.
    pub(super) async fn wait(mut self: Box<Self>, timer: &mut SpeculativeRetry, waiters: &mut Waiters) -> Outcomes {
        while self.pending > 0 {
            if self.has_reads && self.guard.is_some() && !self.operations.iter().any(OperationState::may_be_reverted) {
                // The watermark does not wait for the reads.
                self.guard = None;
            }
            if !self.is_counted && (!self.follow_ups.is_empty() || !self.may_speculate()) {
                // A client that asks for more replicas than the cluster does may need the silent ones.
                self.is_patient |= self.quorum.write.max(self.quorum.read) > self.coordinator.quorum().write;
                poll_fn(|context| self.poll_round(context)).await;
                self.notify_completed(waiters);
                continue;
            }
            let next = match self.may_speculate() {
                false => Some(next_response(&mut self.in_flight).await),
                true => {
                    let request_timeout = self.coordinator.replica.config.request_timeout();
                    timer.wait_or_retry(request_timeout, next_response(&mut self.in_flight)).await
                }
            };
            match next {
                Some((from, reply_map, response)) => {
                    if !self.count_acks(from, &reply_map, &response) {
                        self.handle_response(from, reply_map, response, self.coordinator.replica.wall.now());
                    }
                }
                None if self.coordinator.are_delivering(&self.in_flight) => {}
                None => {
                    self.in_flight.iter().take(1).for_each(|late| phases::waited_for(late.to.0));
                    self.speculate(self.coordinator.replica.wall.now());
                }
            }
            self.notify_completed(waiters);
        }
        HintCollector::finish(self.hints.take(), &self.coordinator.replica, self.in_flight.drain(..));
        if self.has_reads && self.quorum.read > 1 || !self.is_counted {
            Box::pin(self.finish()).await;
        }
        if self.has_writes {
            let written = self.operations.iter().filter(|state| state.is_write()).map(|state| state.slot);
            self.coordinator.unconfirmed_slots.note_writes(&self.coordinator.replica, written);
        }
        self.take_outcomes()
    }

    /// Does what is left when the replicas have replied: for the reads first, which need the batch's permit.
    async fn finish(&mut self) {
        if !self.operations.iter().any(OperationState::may_be_reverted) {
            self.guard = None;
        }
        if self.quorum.read > 1 {
            self.mark_open_writes().await;
        }
        if !self.is_counted {
            let mut deadline = Deadline::default();
            self.reread(&mut deadline).await;
            self.finish_writes(deadline).await;
            self.complete_superseded();
        }
    }

    fn take_outcomes(&mut self) -> Outcomes {
        let outcomes = self.operations.iter_mut().map(OperationState::take_outcome);
        // A `Vec` is filled in place, without a check of its capacity for each outcome.
        if outcomes.len() > 1 { Outcomes::from_vec(outcomes.collect()) } else { outcomes.collect() }
    }

    pub(super) fn handle_response(
        &mut self,
        from: NodeNumber,
        mut reply_map: ReplyMap,
        response: PeerResponse,
        now: UnixMs,
    ) {
        let PeerResponse { incarnation, replies, fault, unacked } = response;
        if let Some(requests) = unacked {
            self.hints().add_unacked(from, *requests, &replies);
        }
        if reply_map.is_given_up {
            return;
        }
        if reply_map.is_of_all_writes {
            let kind = RequestKind::Write { attempt: 1 };
            reply_map.targets = (0..self.operations.len()).map(|operation| ReplyTarget { operation, kind }).collect();
        }
        let mut builder = MessageBuilder::default();
        reply_map.route_replies(replies, fault.as_ref(), |target, reply| {
            if let Some(reply) = &reply {
                self.coordinator.advance_clock(reply, now);
            }
            match self.count_reply(from, target.operation, reply, now) {
                None => {}
                Some(None) => self.reread_large(from, target, &mut builder),
                Some(Some(reply)) => self.handle_reply(from, target, incarnation, reply),
            }
        });
        if reply_map.is_of_first_attempts() {
            self.responded.push(from);
        }
        if self.is_counted {
            return;
        }
        let targets = reply_map.targets.as_slice();
        for target in targets {
            if matches!(self.operations[target.operation].progress, Progress::Read { .. }) {
                self.advance_read(target.operation, &mut builder, now);
            }
        }
        self.send_all(builder);
        if targets.iter().any(|target| matches!(target.kind, RequestKind::Write { .. } | RequestKind::Revert)) {
            self.advance_writes(now);
        }
        let prepares = targets.iter().filter(|target| matches!(target.kind, RequestKind::Prepare));
        self.advance_prepares(prepares.map(|target| target.operation));
    }

    /// Counts the reply to a plain operation. Returns it if the operation has a state machine, or gets one because of
    /// it.
    fn count_reply(
        &mut self,
        from: NodeNumber,
        operation: usize,
        reply: SingleReply,
        now: UnixMs,
    ) -> Option<SingleReply> {
        match &self.operations[operation].progress {
            Progress::CountedRead(_) => self.count_read(operation, from, reply, now),
            Progress::CountedWrite(_) => self.count_write(operation, reply),
            _ => Some(reply),
        }
    }

    /// Passes a reply to the state machine of its operation. Late replies are ignored.
    fn handle_reply(
        &mut self,
        from: NodeNumber,
        target: ReplyTarget,
        incarnation: Incarnation,
        reply: Result<PeerReply, LinkFault>,
    ) {
        let OperationState { slot, progress: state, .. } = &mut self.operations[target.operation];
        let position_in = |nodes: &[NodeNumber]| nodes.iter().position(|&node| node == from).unwrap_or_default();
        match (state, target.kind) {
            (Progress::Write { progress, .. }, RequestKind::Write { attempt })
                if matches!(reply, Ok(PeerReply::Unstable(_))) && attempt == progress.attempt() =>
            {
                self.await_deferred(target.operation, (from, incarnation));
            }
            (Progress::Write { progress, .. } | Progress::Accept { progress, .. }, RequestKind::Write { attempt }) => {
                progress.answered(position_in(self.plan.replicas(*slot)), attempt, write_reply(reply));
            }
            (Progress::Write { progress, .. } | Progress::Accept { progress, .. }, RequestKind::Revert) => {
                progress.revert_answered(position_in(self.plan.replicas(*slot)), incarnation, revert_reply(reply));
            }
            (Progress::Prepare { progress, .. }, RequestKind::Prepare) => {
                progress.answered(position_in(self.plan.replicas(*slot)), prepare_reply(reply));
            }
            (Progress::Part(_), RequestKind::Part) => self.count_part(target.operation, reply.ok()),
            (Progress::Read { progress, order }, RequestKind::Read { round }) => {
                progress.answered(position_in(order), round, read_reply(reply));
            }
            (Progress::Read { progress, order }, RequestKind::ReadDecided) => {
                progress.proposer_answered(position_in(order), read_reply(reply));
            }
            (Progress::Read { progress, order }, RequestKind::WriteBack { round }) => {
                progress.written_back(position_in(order), round, write_back_reply(reply));
            }
            _ => {}
        }
    }

    /// Passes the known outcomes to their waiters. A finished operation keeps its key, which earlier writes look for
    /// (`later_write`), but as a copy: its client continues, and its buffer must not stay in memory.
    fn notify_completed(&mut self, waiters: &mut Waiters) {
        if waiters.is_empty() {
            return;
        }
        self.complete_superseded();
        for (operation, state) in self.operations.iter_mut().enumerate() {
            let is_notified = match &state.progress {
                Progress::Written(replaced) => waiters.notify(operation, || Outcome::Written(*replaced)),
                Progress::Done(Completion::Outcome(outcome)) => waiters.notify(operation, || outcome.clone()),
                _ => false,
            };
            if is_notified {
                state.key = Bytes::copy_from_slice(&state.key);
            }
        }
    }

    fn complete(&mut self, operation: usize, completion: Completion) {
        if let Completion::Outcome(Outcome::Failed(QuorumError::Reverted { .. })) = completion {
            self.coordinator.replica.convergence.reverted_writes.fetch_add(1, Ordering::Relaxed);
        }
        self.operations[operation].progress = Progress::Done(completion);
        self.pending -= 1;
    }

    /// Sends every message, and notes what unreachable replicas miss.
    fn send_all(&mut self, builder: MessageBuilder) {
        let (messages, unsent) = builder.finish();
        for OutgoingMessage { to, requests, targets, shared, .. } in messages {
            let reply_map = ReplyMap { targets, is_of_all_writes: false, is_given_up: false, shared };
            let peers = &self.coordinator.peers;
            let exchange = if is_on(Mutation::PartTravelsAlone) {
                let exchange = peers.exchange(to, requests.departing(Departure::OnCall));
                peers.send_now();
                exchange
            } else {
                peers.exchange(to, requests)
            };
            self.in_flight.push(InFlightMessage { to, reply_map, exchange });
        }
        for (node, copies) in unsent {
            self.hints().add(node, copies);
        }
    }

    fn hints(&mut self) -> &mut HintCollector {
        self.hints.get_or_insert_default()
    }
}

/// Extends the first and the last stamp of a batch by one more.
fn extend(stamps: &mut Option<(Hlc, Hlc)>, stamp: Option<Hlc>) {
    if let Some(last) = stamp {
        *stamps = Some((stamps.map_or(last, |(first, _)| first), last));
    }
}

impl ConsistentHashingKvStore {
    /// Advances the clock past the version in a peer's reply, so that this node's next write is newer. A version too
    /// far ahead is ignored; a write that is refused for it says so.
    fn advance_clock(&self, reply: &Result<PeerReply, LinkFault>, now: UnixMs) {
        let seen = match reply {
            Ok(
                PeerReply::Stale(version)
                | PeerReply::StaleSyncing(version)
                | PeerReply::Promised(version)
                | PeerReply::Unstable(version)
                | PeerReply::Prior { version, .. },
            ) => *version,
            Ok(PeerReply::Record(record)) => record.version,
            _ => return,
        };
        let _ = self.replica.clock.observe(seen.hlc(), now);
    }

    /// Whether one of the peers that have yet to respond is sending a large value.
    fn are_delivering(&self, in_flight: &InFlightMessages) -> bool {
        in_flight.iter().any(|message| self.peers.is_fetching_value(message.to))
    }

    /// The name of `node`, for messages.
    pub(super) fn name(&self, node: NodeNumber) -> &str {
        self.replica.topology.name(node)
    }
}
