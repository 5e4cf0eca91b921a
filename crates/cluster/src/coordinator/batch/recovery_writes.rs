//! Writes of a batch that have a state machine: sent, stamped again and reverted as that says.

use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{PeerRequest, TransactionRequest};

use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::Weak;

use super::Batch;
use crate::coordinator::batch::convert::revert_reply;
use crate::coordinator::batch::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::deadline::Deadline;
use crate::coordinator::writes::unfinished::UnfinishedWrite;
use crate::coordinator::writes::write::{WriteAction, WriteProgress, WriteReply};
use crate::coordinator::{Completion, ConsistentHashingKvStore, Outcome, QuorumError, ReplacedRecord};

impl Batch<'_> {
    /// Does what the writes' state machines say next, until all of them wait or have ended.
    pub(super) fn advance_writes(&mut self, now: UnixMs) {
        for operation in 0..self.operations.len() {
            while let Some(progress) = self.operations[operation].progress.as_write() {
                match progress.next_action() {
                    WriteAction::Wait => break,
                    WriteAction::Restamp(above) => {
                        self.hints.get_or_insert_default().exclude(progress.stamps());
                        self.restamp(operation, above, now);
                    }
                    WriteAction::Revert => self.revert(operation, now),

                    WriteAction::Done => {
                        let completion = progress.completion();
                        if !matches!(completion, Completion::Outcome(Outcome::Written(_))) {
                            self.hints.get_or_insert_default().exclude(progress.stamps());
                        } else if progress.has_failed_replica() {
                            self.copy_if_refused_here(operation, now);
                        }
                        match completion {
                            Completion::Outcome(Outcome::Failed(error)) => self.fail_write(operation, error, now),
                            completion => self.complete(operation, completion),
                        }
                    }
                }
            }
        }
    }

    /// Whether a write of this key that misses its quorum can be finished as an update.
    fn may_finish_as_update(&self, key: &[u8]) -> bool {
        let replica = &self.coordinator.replica;
        self.permit.is_some()
            && self.quorum.write == self.coordinator.quorum().write
            && replica.decides_doubts()
            && replica.reaches_quorums([key].into_iter())
    }

    /// Ends a write that has missed its quorum. That of a client is finished later, if a quorum can still be reached.
    #[cold]
    fn fail_write(&mut self, operation: usize, error: QuorumError, now: UnixMs) {
        let coordinator = self.coordinator;
        let replica = &coordinator.replica;
        let OperationState { slot, key, progress: Progress::Write { progress, value, expires_at } } =
            &self.operations[operation]
        else {
            return self.complete(operation, Outcome::Failed(error).into());
        };
        let in_doubt = matches!(error, QuorumError::Indeterminate { .. }).then(|| progress.version());
        if in_doubt.is_some() && replica.fast_paths.contended_writes_as_updates {
            coordinator.contended_slots.insert(*slot, UnixMs(now.0 + replica.config.request_timeout_ms));
        }
        if progress.is_given_up || !self.may_finish_as_update(key) {
            if in_doubt.is_some() {
                coordinator.indeterminate_keys.insert(key);
            }
            return self.complete(operation, Outcome::Failed(error).into());
        }
        self.operations[operation].progress = match self.later_write(operation) {
            Some(by) => Progress::Superseded { by, needed: self.quorum.write },
            None => Progress::Unfinished(Box::new(UnfinishedWrite {
                key: key.clone(),
                value: value.clone(),
                expires_at: *expires_at,
                in_doubt,
                error,
            })),
        };
        self.pending -= 1;
    }

    /// Has the update engine finish the writes that were left to it.
    pub(super) async fn finish_writes(&mut self, deadline: Deadline) {
        let coordinator = self.coordinator;
        let unfinished = |(position, state): (usize, &OperationState)| match &state.progress {
            Progress::Unfinished(write) => Some((position, (**write).clone())),
            _ => None,
        };
        let (positions, writes): (Vec<_>, Vec<_>) = self.operations.iter().enumerate().filter_map(unfinished).unzip();
        if writes.is_empty() {
            return;
        }
        // Its rounds take permits of their own, and would wait for a switch that waits for this one.
        self.permit = None;

        let outcomes = match coordinator.write_finisher.get().and_then(Weak::upgrade) {
            Some(finisher) => finisher.finish_writes(writes, deadline).await,
            None => writes.into_iter().map(|write| Outcome::Failed(write.error)).collect(),
        };
        for (position, outcome) in positions.into_iter().zip(outcomes) {
            if let Outcome::Failed(QuorumError::Indeterminate { .. }) = outcome {
                coordinator.indeterminate_keys.insert(&self.operations[position].key);
            }
            self.pending += 1;
            self.complete(position, outcome.into());
        }
    }

    /// Stores the acknowledged writes of an update if this node's own replica has refused them. Other replicas get hints.
    #[cold]
    fn copy_if_refused_here(&self, operation: usize, now: UnixMs) {
        let (replica, OperationState { slot, progress, .. }) = (&self.coordinator.replica, &self.operations[operation]);
        let Some(here) = self.plan.replicas(*slot).iter().position(|&node| node == replica.number) else { return };
        if let Progress::Accept { progress, writes, .. } = progress
            && !progress.may_hold(here)
        {
            for write in writes {
                write.copy_to(replica, now);
            }
        }
    }

    /// Stamps a write again, above `above`, and sends it, unless a later write of the same key in this batch takes its
    /// place: then this one took effect just before that.
    pub(super) fn restamp(&mut self, operation: usize, above: Version, now: UnixMs) {
        let (coordinator, by) = (self.coordinator, self.later_write(operation));
        let may_become_update = self.may_finish_as_update(&self.operations[operation].key);
        let OperationState { slot, key, progress: stage } = &mut self.operations[operation];
        let Progress::Write { progress, value, expires_at } = stage else { return };
        progress.set_may_become_update(may_become_update);
        if let Some(by) = by {
            *stage = Progress::Superseded { by, needed: progress.needed() };
            self.pending -= 1;
            return;
        }
        if let Err(drift) = coordinator.replica.clock.observe(above.hlc(), now) {
            progress.give_up(drift.to_string());
            return self.revert(operation, now);
        }
        let mut stamp_lock = coordinator.stamp_lock.lock();
        let (mut plan, mut builder) = (ReplicaPlan::new(coordinator), MessageBuilder::default());
        let (own, record) = (coordinator.replica.number, Record::new(key, value.as_ref(), *expires_at));
        let (version, is_deferred) = coordinator.stamp_and_store(*slot, record, progress, now);
        stamp_lock.restamped(version.hlc());
        for (position, &node) in plan.replicas(*slot).iter().enumerate().filter(|&(_, &node)| node != own) {
            if let Some(incarnation) = plan.peer(node).incarnation {
                progress.sent(position, incarnation);
            }
        }
        let target = ReplyTarget { operation, kind: RequestKind::Write { attempt: progress.attempt() } };
        builder.push_write(&mut plan, *slot, (record, version), progress.may_insert_below(), target);
        if is_deferred {
            self.await_deferred(operation, (own, coordinator.replica.incarnation()));
        }
        self.send_all(builder);
    }

    /// The next write of the same key in this batch.
    pub(super) fn later_write(&self, operation: usize) -> Option<usize> {
        let OperationState { slot, key, .. } = &self.operations[operation];
        let same = |later: &OperationState| later.slot == *slot && later.key == *key && later.is_write();
        (operation + 1..self.operations.len()).find(|&later| same(&self.operations[later]))
    }

    /// Reverts a write on every replica that may have it.
    pub(super) fn revert(&mut self, operation: usize, now: UnixMs) {
        let coordinator = self.coordinator;
        let OperationState { slot, key, progress: stage } = &mut self.operations[operation];
        let (progress, transaction) = match stage {
            Progress::Accept { progress, writes, are_together: true } => {
                (progress, Some(writes.iter().map(|write| &*write.key)))
            }
            Progress::Write { progress, .. } | Progress::Accept { progress, .. } => (progress, None),
            _ => return,
        };
        let stamps: SmallVec<[Version; 4]> = progress.stamps().into();
        let mut builder = MessageBuilder::default();
        for (replica, &node) in coordinator.replica.topology.replicas(*slot).iter().enumerate() {
            if !progress.may_hold(replica) {
                continue;
            }
            let Some(incarnation) = coordinator.incarnation_of(node) else {
                progress.revert_unsent(format!("{} is down", coordinator.name(node)));
                continue;
            };
            for &version in &stamps {
                progress.revert_sent();
                if node == coordinator.replica.number {
                    let reply = match transaction.clone() {
                        None => coordinator.replica.revert(key, version, now),
                        Some(keys) => coordinator.replica.revert_all(keys, version, now),
                    };
                    progress.revert_answered(replica, incarnation, revert_reply(Ok(reply)));
                    continue;
                }
                let request = match transaction.clone() {
                    None => PeerRequest::Revert { key, version },
                    Some(keys) => {
                        PeerRequest::Transaction(TransactionRequest::Revert { ballot: version, keys: keys.collect() })
                    }
                };
                builder.push(node, &request, ReplyTarget { operation, kind: RequestKind::Revert });
            }
        }
        self.send_all(builder);
    }

    /// Gives superseded writes their outcome: they took effect if the later write did. Otherwise a replica may still
    /// have them.
    pub(super) fn complete_superseded(&mut self) {
        for operation in (0..self.operations.len()).rev() {
            let Progress::Superseded { by, needed } = self.operations[operation].progress else { continue };
            // `by` comes later in the batch, so if it was superseded itself, it has its outcome already.
            let outcome = match &self.operations[by].progress {
                Progress::Written(_) | Progress::Done(Completion::Outcome(Outcome::Written(_))) => {
                    Outcome::Written(ReplacedRecord::default())
                }
                Progress::Done(_) => {
                    self.coordinator.indeterminate_keys.insert(&self.operations[operation].key);
                    let reason = Some("a later write of the same key that left with it failed".to_owned());
                    Outcome::Failed(QuorumError::Indeterminate { acks: 0, needed, reason })
                }
                _ => continue,
            };
            self.operations[operation].progress = Progress::Done(outcome.into());
        }
    }
}

impl ConsistentHashingKvStore {
    /// Draws the next version of a write and, if this node is a replica, stores it here. Also returns whether this
    /// node has deferred its ack.
    fn stamp_and_store(
        &self,
        slot: Slot,
        record: Record<'_, Option<&Bytes>>,
        progress: &mut WriteProgress,
        now: UnixMs,
    ) -> (Version, bool) {
        let replica = &self.replica;
        let Some(here) = replica.topology.replicas(slot).iter().position(|&node| node == replica.number) else {
            let version = replica.next_id_at(now);
            progress.stamp(version);
            return (version, false);
        };
        // Checked before the write: a slot knows the promises of an earlier incarnation only once it is in sync.
        let may_ack = replica.may_ack(slot);
        let (version, replaced) = self.store_bytes_local(slot, record, may_ack, now);
        progress.stamp(version);
        progress.sent(here, replica.incarnation());
        let reply = match may_ack {
            true if replica.defers_ack(record.key, version) => return (version, true),
            true => WriteReply::Acked(replaced),
            false => WriteReply::Uncounted(format!("{} is syncing", self.name(replica.number))),
        };
        progress.answered(here, progress.attempt(), reply);
        (version, false)
    }
}
