//! Distributed transactions: those whose keys have different replicas, so that no replica can accept all their writes.
//!
//! Such a transaction has one more key, its *commit record*, which is prepared with the others and is in their intent.
//! Each of these steps begins when the one before is on its quorums:
//!
//! 1. The commit record is written, with all writes as its value (`proposal/recording.rs`). This decides the transaction.
//! 2. The keys are written.
//! 3. The commit record is deleted. Only then is the intent resolved, so the record is never applied to keys that later
//!    updates have deleted.
//!
//! A transaction that settles it reads the commit record, since that is among the keys, and takes the same steps. Its
//! first writes the record again as it was read, or a tombstone, so that all later ones decide alike. Its second gives
//! each key the recorded value, unless the key has a newer one. If it leaves out keys that have no quorum, its third step
//! keeps their writes in the record, and only those.

use std::future::poll_fn;

use bytes::Bytes;
use tokio::time::Instant;

use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::{Completion, OperationState, Progress};
use crate::coordinator::update::key_write::KeyWrite;
use crate::coordinator::update::transaction::TransactionWrites;
use crate::coordinator::writes::hint_collector::HintCollector;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, PendingBatch, QuorumError};
use crate::mutation::{Mutation, is_on};
use crate::ring::NodeNumber;
use crate::store::is_commit_record;

/// The writes of a distributed transaction, by their steps.
pub(super) struct DistributedWrites {
    settles: bool,
    records: Vec<OperationState>,
    keys: Vec<OperationState>,
    /// The plain writes that delete the records, or shorten them.
    deletions: Vec<Operation>,
}

impl DistributedWrites {
    /// `remainders` are the commit records that are not deleted, with what is left of them.
    pub(super) fn new(
        coordinator: &ConsistentHashingKvStore,
        TransactionWrites { ballot, writes }: TransactionWrites,
        settles: bool,
        remainders: &[(Bytes, Bytes)],
        requesters: &[NodeNumber],
    ) -> Self {
        let (records, writes): (Vec<_>, Vec<_>) = writes.into_iter().partition(|write| is_commit_record(&write.key));
        let delete = |record: &KeyWrite| {
            let value = remainders.iter().find(|(key, _)| *key == record.key).map(|(_, value)| value.clone());
            Operation {
                slot: record.slot,
                key: record.key.clone(),
                kind: OperationKind::Write { value, expires_at: None },
            }
        };
        let deletions = records.iter().filter(|record| record.local().record.value.is_some()).map(delete).collect();
        let accept = |write| OperationState::accept(coordinator, write, requesters);
        let accept_all =
            |writes| OperationState::accept_all(coordinator, TransactionWrites { ballot, writes }, requesters);
        // What is settled may have no commit record, and relies on replicas that accept all its writes or none.
        let keys = match settles {
            true => coordinator.group_by_replicas(writes, |write| write.slot).into_iter().map(accept_all).collect(),
            false => writes.into_iter().map(accept).collect(),
        };
        Self { settles, records: records.into_iter().map(accept).collect(), keys, deletions }
    }

    /// Takes the steps. Unless the error is INDETERMINATE, nothing was written.
    pub(super) async fn write(mut self, coordinator: &ConsistentHashingKvStore) -> Result<(), Completion> {
        if self.settles && is_on(Mutation::DecisionIsNotWritten) {
            self.records.clear();
        }
        let is_done = match accept_all(coordinator, self.records).await {
            Ok(()) => accept_all(coordinator, self.keys).await.is_ok() && delete_all(coordinator, self.deletions).await,
            Err(_) if self.settles => false,
            Err(failure) => return Err(failure),
        };
        if is_done { Ok(()) } else { Err(unfinished(coordinator)) }
    }
}

/// Carries out the writes of one step. The error is how one of them has failed.
async fn accept_all(coordinator: &ConsistentHashingKvStore, writes: Vec<OperationState>) -> Result<(), Completion> {
    let began = Instant::now();
    let mut batch = Batch::start(coordinator, coordinator.quorum(), writes.into(), coordinator.replica.wall.now());
    while !batch.operations.iter().all(|write| matches!(write.progress, Progress::Done(_))) {
        poll_fn(|context| batch.poll_round(context)).await;
    }
    HintCollector::finish(batch.hints.take(), &coordinator.replica, batch.in_flight.drain(..));
    let mut completions = batch.operations.iter_mut().filter_map(OperationState::take_completion);
    match completions.find(|completion| !matches!(completion, Completion::Outcome(Outcome::Written(_)))) {
        _ if !is_durable(coordinator, began).await => Err(unfinished(coordinator)),
        failure => failure.map_or(Ok(()), Err),
    }
}

async fn delete_all(coordinator: &ConsistentHashingKvStore, deletions: Vec<Operation>) -> bool {
    let began = Instant::now();
    let outcomes = PendingBatch::within_permit(
        coordinator,
        coordinator.quorum(),
        deletions.into(),
        coordinator.replica.wall.now(),
    )
    .wait()
    .await;
    outcomes.iter().all(|outcome| matches!(outcome, Outcome::Written(_))) && is_durable(coordinator, began).await
}

/// Waits until this node's own acks since `began` are on disk, as far as they have to be.
async fn is_durable(coordinator: &ConsistentHashingKvStore, began: Instant) -> bool {
    match coordinator.node.persistence.hold_replies(began) {
        Some(hold) => hold.await,
        None => true,
    }
}

fn unfinished(coordinator: &ConsistentHashingKvStore) -> Completion {
    let reason = Some("the transaction was interrupted, and takes effect whole or not at all".to_owned());
    Outcome::Failed(QuorumError::Indeterminate { acks: 0, needed: coordinator.quorum().write, reason }).into()
}
