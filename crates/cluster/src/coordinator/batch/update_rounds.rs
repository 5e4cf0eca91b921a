//! The rounds of updates as operations of a batch: prepares, and writes under a promised ballot.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{OmittedValues, PeerRequest, ReadValue, Summary, UpdateRequest};

use super::Batch;
use super::transaction_writes::begin_transaction;
use crate::coordinator::batch::convert::{prepare_reply, write_reply};
use crate::coordinator::batch::in_flight_messages::InFlightMessage;
use crate::coordinator::batch::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{PrepareFlags, PrepareOptions, PrepareReply};
use crate::coordinator::writes::hint_collector::HintCollector;
use crate::coordinator::{Completion, ConsistentHashingKvStore, Outcome, QuorumError};

impl Batch<'_> {
    /// Draws the ballot of an update and adds its prepare to the messages for all replicas, to be sent under the same
    /// stamp lock. Returns the time of the ballot, unless that is of a large transaction, which guards the watermark itself.
    pub(super) fn send_prepare(
        &mut self,
        operation: usize,
        plan: &mut ReplicaPlan<'_>,
        builder: &mut MessageBuilder,
        now: UnixMs,
    ) -> Option<Hlc> {
        let coordinator = self.coordinator;
        let replica = &coordinator.replica;
        let OperationState { slot, key, progress: stage } = &mut self.operations[operation];
        let Progress::Prepare { progress, transaction } = stage else { return None };
        let large = transaction.as_ref().filter(|keys| keys.is_large);
        let ballot = match &*transaction {
            None => replica.next_id_at(now),
            Some(keys) => match keys.ballot.get() {
                Some(&ballot) => ballot,
                None => begin_transaction(coordinator, operation, keys, replica.next_id_at(now), (plan, builder), now),
            },
        };
        progress.stamp(ballot);
        let PrepareOptions { flags, oldest_id, .. } = progress.options();
        let PrepareFlags { force, needs_value, needs_tree, is_cached, .. } = flags;
        let replicas = plan.replicas(*slot);
        if let Some(here) = replicas.iter().position(|&node| node == replica.number) {
            progress.sent(here);
            progress.answered(here, coordinator.prepare_local(*slot, key, (ballot, force, oldest_id), flags, now));
        }
        let known = progress.select_known();
        for (position, &node) in replicas.iter().enumerate() {
            let lacks_intent = large.is_some_and(|keys| !keys.participants.contains(&node));
            if node == replica.number || plan.peer(node).incarnation.is_none() || lacks_intent {
                continue;
            }
            progress.sent(position);
            let omitted = match known {
                _ if needs_tree => OmittedValues::Nothing,
                Some(known) => OmittedValues::Known(known),
                None if needs_value && !is_cached => OmittedValues::Trees,
                None => OmittedValues::Long,
            };
            let request = UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id };
            let target = ReplyTarget { operation, kind: RequestKind::Prepare };
            builder.push(node, &PeerRequest::Update(request), target);
        }
        large.is_none().then(|| ballot.hlc())
    }

    /// Handles the responses to a round that have arrived. Ready if there was one.
    pub(in crate::coordinator) fn poll_round(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let (mut next, mut place) = (Poll::Pending, 0);
        while place < self.in_flight.len() {
            let Poll::Ready(response) = Pin::new(&mut self.in_flight[place].exchange).poll(context) else {
                place += 1;
                continue;
            };
            let InFlightMessage { to, reply_map, .. } = self.in_flight.swap_remove(place);
            self.handle_response(to, reply_map, response, self.coordinator.replica.wall.now());
            next = Poll::Ready(());
        }
        if !self.follow_ups.is_empty() && self.poll_follow_ups(context).is_ready() {
            return Poll::Ready(());
        }
        if next.is_pending() { self.poll_silence(context) } else { next }
    }

    /// Sends the operations of one step of a transaction, and returns how they have ended. If `awaits_all`, that is after every
    /// replica has responded, so that the next step does not queue up before a slow one.
    pub(in crate::coordinator) async fn run_step(
        coordinator: &ConsistentHashingKvStore,
        operations: Vec<OperationState>,
        awaits_all: bool,
    ) -> Vec<Completion> {
        let mut batch =
            Batch::start(coordinator, coordinator.quorum(), operations.into(), coordinator.replica.wall.now());
        batch.is_patient = awaits_all;
        let is_done = |operation: &OperationState| matches!(operation.progress, Progress::Done(_));
        while !batch.operations.iter().all(is_done) || awaits_all && !batch.in_flight.is_empty() {
            poll_fn(|context| batch.poll_round(context)).await;
        }
        HintCollector::finish(batch.hints.take(), &coordinator.replica, batch.in_flight.drain(..));
        batch.operations.iter_mut().filter_map(OperationState::take_completion).collect()
    }

    /// Completes the prepares among these operations that have enough replies.
    pub(super) fn advance_prepares(&mut self, operations: impl Iterator<Item = usize>) {
        for operation in operations {
            if let Progress::Prepare { progress, .. } = &mut self.operations[operation].progress
                && let Some(completion) = progress.completion()
            {
                self.complete(operation, completion);
            }
        }
    }

    /// Stores an update's writes here, if this node is a replica, and adds them to the messages for the others. If too few
    /// replicas are reachable, nothing is written anywhere.
    pub(super) fn send_accept(
        &mut self,
        operation: usize,
        plan: &mut ReplicaPlan<'_>,
        builder: &mut MessageBuilder,
        now: UnixMs,
    ) {
        let replica = &self.coordinator.replica;
        let OperationState { slot, progress: stage, .. } = &mut self.operations[operation];
        let &mut Progress::Accept { ref mut progress, ref writes, are_together } = stage else { return };
        let reachable = writes.iter().map(|write| plan.eligible_count(write.slot)).min().unwrap_or_default();
        let needed = progress.needed();
        if reachable < needed {
            return self.complete(operation, Outcome::Failed(QuorumError::TooFewForWrite { reachable, needed }).into());
        }
        progress.stamp(writes[0].ballot);
        let attempt = progress.attempt();
        let target = ReplyTarget { operation, kind: RequestKind::Write { attempt } };
        for (position, &node) in plan.replicas(*slot).iter().enumerate() {
            if node == replica.number {
                progress.sent(position, replica.incarnation());
                let reply = KeyWrite::accept_at(writes, are_together, replica, now);
                progress.answered(position, attempt, write_reply(Ok(reply)));
            } else if let Some(incarnation) = plan.peer(node).incarnation.filter(|_| !writes[0].leaves_out(node)) {
                progress.sent(position, incarnation);
                let (is_large, mut values) = (writes.iter().any(|write| write.is_large_for(node)), Vec::new());
                let accept = KeyWrite::accept_request(writes, are_together, node, is_large, &mut values);
                let bases = writes.iter().filter_map(|write| write.base_request(node, is_large));
                builder.push_accept(node, bases, (accept, &values), is_large, target);
            } else if replica.hints.is_enabled() {
                for write in writes {
                    write.add_hint(builder.unsent(node));
                }
            }
        }
    }
}

impl ConsistentHashingKvStore {
    fn prepare_local(
        &self,
        slot: Slot,
        key: &[u8],
        terms: (Version, bool, Option<Hlc>),
        flags: PrepareFlags,
        now: UnixMs,
    ) -> PrepareReply {
        // A value on disk is left out, in the same ways as a peer leaves one out.
        let left_out = |info| match flags {
            PrepareFlags { needs_tree: true, .. } => None,
            PrepareFlags { needs_value: true, .. } => Some(ReadValue::Summary(Summary::from(info))),
            _ => Some(Vec::new().into()),
        };
        match self.replica.prepare(slot, key, terms, now, |lookup| super::convert::copy_record(lookup, left_out)) {
            Ok(found) => PrepareReply::Granted(found),
            Err(refusal) => prepare_reply(Ok(refusal)),
        }
    }
}
