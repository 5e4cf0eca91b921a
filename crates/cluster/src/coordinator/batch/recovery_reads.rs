//! Reads of a batch that have a state machine: sends their requests, and speculates if a replica is slow.

use ringkv_base::ledger::Excerpt;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::value::ValueInfo;
use ringkv_base::version::Version;
use ringkv_peer::{Health, PeerRequest, ReadRecord, ReadValue, Summary};
use smallvec::SmallVec;

use super::Batch;
use super::write_backs::{WriteBack, WriteBacks};
use crate::coordinator::batch::convert::copy_record;
use crate::coordinator::batch::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::ledger::marks::{OpenWrite, mark};
use crate::coordinator::reads::read::{ReadAction, ReadReply};
use crate::coordinator::{Completion, ConsistentHashingKvStore, Outcome, QuorumError};

impl Batch<'_> {
    /// Whether a read waits for a replica although it could go on without it.
    pub(super) fn may_speculate(&self) -> bool {
        let may = |state: &OperationState| match &state.progress {
            Progress::CountedRead(_) => self.quorum.replicas > self.quorum.read,
            Progress::Read { progress, .. } => progress.may_speculate(),
            _ => false,
        };
        self.has_reads && self.operations.iter().any(may)
    }

    /// Lets each read that waits for a slow replica go on without it.
    pub(super) fn speculate(&mut self, now: UnixMs) {
        let mut builder = MessageBuilder::default();
        for operation in 0..self.operations.len() {
            self.recover_read(operation);
            if let Progress::Read { progress, .. } = &mut self.operations[operation].progress {
                progress.speculate();
                self.advance_read(operation, &mut builder, now);
            }
        }
        self.send_all(builder);
    }

    /// Requests a value alone that was too large for a reply with others.
    pub(super) fn reread_large(&self, node: NodeNumber, target: ReplyTarget, builder: &mut MessageBuilder) {
        let OperationState { key, progress: stage, .. } = &self.operations[target.operation];
        if matches!(stage, Progress::Read { .. }) {
            builder.push(node, &PeerRequest::Read { key }, target);
        }
    }

    /// Does what a read's state machine says next, until it waits or has ended.
    pub(super) fn advance_read(&mut self, operation: usize, builder: &mut MessageBuilder, now: UnixMs) {
        let coordinator = self.coordinator;
        let OperationState { slot, key, progress: stage } = &mut self.operations[operation];
        let Progress::Read { progress, order } = stage else { return };
        loop {
            let action = progress.next_action();
            // Read only now, because `next_action` may have started a new round.
            let round = progress.round();
            match action {
                ReadAction::Wait => return,
                ReadAction::Done => break,
                ReadAction::Ask(replicas) => {
                    for replica in replicas {
                        if order[replica] == coordinator.replica.number {
                            let summary = |info| Summary::of_unloaded(info, true).filter(|_| progress.is_brief);
                            let reply = coordinator.local_read_reply(progress.quorum(), *slot, key, summary, now);
                            progress.answered(replica, round, reply);
                            continue;
                        }
                        let target = ReplyTarget { operation, kind: RequestKind::Read { round } };
                        let is_brief = progress.asks_briefly();
                        builder.push_read(order[replica], key, is_brief, target);
                    }
                }
                ReadAction::AskProposer(replica) => {
                    let target = ReplyTarget { operation, kind: RequestKind::ReadDecided };
                    builder.push(order[replica], &PeerRequest::ReadDecided { key }, target);
                }
                ReadAction::WriteBack(record, replicas) => {
                    let holder = order[progress.holder_of(record.version)];
                    let targets = replicas.into_iter().map(|replica| order[replica]).collect();
                    let copies = WriteBacks::new(WriteBack { operation, round, record }, holder, targets);
                    return match coordinator.quorum().keeps_ledgers() && !is_on(Mutation::WriteBackHasNoEntry) {
                        true => self.await_entries(copies),
                        false => self.write_back(&copies, Some(&Excerpt::default()), builder, now),
                    };
                }
            }
        }
        coordinator.record_read(progress, *slot, key, now);
        if progress.is_decided_by_proposer() {
            self.decided_reads.push(operation);
        }
        let Progress::Read { progress, .. } = std::mem::replace(stage, Progress::Done(Outcome::Read(None).into()))
        else {
            return;
        };
        self.complete(operation, progress.into_outcome().into());
    }

    /// Writes records back behind these entries, and lets their reads go on.
    pub(super) fn write_back(
        &mut self,
        copies: &WriteBacks<'_>,
        excerpt: Option<&Excerpt>,
        builder: &mut MessageBuilder,
        now: UnixMs,
    ) {
        copies.write(&self.coordinator.replica, &mut self.operations, excerpt, builder, now);
        for operation in copies.operations() {
            self.advance_read(operation, builder, now);
        }
    }

    /// Marks the open plain writes that reads of a quorum have found. A read whose mark fails has to be repeated.
    pub(super) async fn mark_open_writes(&mut self) {
        let open = |(position, OperationState { slot, key, progress }): (usize, &OperationState)| {
            let Progress::Done(Completion::Outcome(Outcome::Read(Some(found)))) = progress else { return None };
            let is_open = self.coordinator.replica.is_open_write(key, found.version)
                && !self.decided_reads.contains(&position)
                && !is_on(Mutation::ReadLeavesNoMark);
            is_open.then(|| (position, OpenWrite { slot: *slot, key: key.clone(), version: found.version }))
        };
        let (positions, writes): (Vec<_>, Vec<_>) = self.operations.iter().enumerate().filter_map(open).unzip();
        if writes.is_empty() {
            return;
        }
        for (position, is_marked) in positions.into_iter().zip(Box::pin(mark(self.coordinator, &writes)).await) {
            if !is_marked {
                self.operations[position].progress =
                    Progress::Done(Outcome::Failed(QuorumError::UndecidedTransaction).into());
                self.is_counted = false;
            }
        }
    }
}

impl ConsistentHashingKvStore {
    /// The replicas of `slot` in the order in which to ask them: this node first if it is a replica, suspects and slow nodes last.
    /// So are those that are behind on a large value.
    pub(in crate::coordinator) fn reading_order(&self, slot: Slot) -> SmallVec<[NodeNumber; 5]> {
        let mut order: SmallVec<[NodeNumber; 5]> = self.replica.topology.replicas(slot).iter().copied().collect();
        if let Some(here) = order.iter().position(|&node| node == self.replica.number) {
            order[..=here].rotate_right(1);
        }
        let is_quick = |node: &NodeNumber| {
            let is_prompt = *node == self.replica.number
                || self.peers.health(*node) != Health::Suspect && !self.replica.slow_nodes.contains(*node);
            is_prompt && !self.replica.behind.contains(slot, *node)
        };
        if order.iter().all(is_quick) {
            return order;
        }
        let (mut order, suspects): (SmallVec<[NodeNumber; 5]>, SmallVec<[NodeNumber; 5]>) =
            order.into_iter().partition(is_quick);
        order.extend(suspects);
        order
    }

    /// This node's own reply to a read with this quorum. A record that is compared with others, and so may be copied to
    /// them, must not be of a transaction that is not decided. A `summary` may stand for a value that is on disk.
    pub(super) fn local_read_reply(
        &self,
        quorum: Quorum,
        slot: Slot,
        key: &[u8],
        summary: impl FnOnce(ValueInfo) -> Option<Summary>,
        now: UnixMs,
    ) -> ReadReply {
        let summary = |info| summary(info).map(ReadValue::Summary);
        let store = &self.replica.store;
        let found = match quorum.read {
            // The only replica has to keep the order of one Redis, so it hides a write that follows an open transaction.
            1 if quorum.replicas == 1 => store
                .read_accepted(slot, key, true, now, |lookup| copy_record(lookup, summary))
                .ok_or_else(Version::default),
            1 => Ok(store.read(slot, key, now, |lookup| copy_record(lookup, summary))),
            _ => store.read_decided(slot, key, true, now, |lookup| copy_record(lookup, summary)),
        };
        match found {
            Ok(found @ (None | Some(ReadRecord { value: None, .. })))
                if quorum.read == 1 && !self.replica.may_deny_keys() =>
            {
                ReadReply::Unsure(found.map(|tombstone| tombstone.version).unwrap_or_default())
            }
            Ok(found) => found.map_or(ReadReply::Missing, ReadReply::Found),
            Err(_) => self.replica.accepted_version(slot, key, now).map_or(ReadReply::Undecided, ReadReply::Accepted),
        }
    }
}
