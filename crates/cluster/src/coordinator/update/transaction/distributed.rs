//! Distributed transactions: those whose keys have different replicas, so that no replica can accept all their writes.
//!
//! Such a transaction has one more key, its *commit record*, which is prepared with the others and is in their intent.
//! Each of these steps begins when the one before is on its quorums:
//!
//! 1. The commit record is written, with all writes as its value (`update/two_rounds/proposal/recording.rs`). This decides the transaction.
//! 2. The keys are written, and their replicas get the entry of the ledger that the record has carried.
//! 3. The commit record is deleted. Only then is the intent resolved, so the record is never applied to keys that later
//!    updates have deleted. Clients do not wait for this step, the *cleanup*.
//!
//! A transaction that settles it reads the commit record, since that is among the keys, and takes the same steps. Its
//! first writes the record again as it was read, or a tombstone, so that all later ones decide alike. Its second gives
//! each key the recorded value, unless the key has a newer one. If it leaves out keys that have no quorum, its third step
//! keeps their writes in the record, and only those.
//!
//! A large transaction (`update/two_rounds/proposal/large.rs`) takes these steps wherever its keys are, and sends the second one in parts.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ledger::Entry;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Hlc;
use ringkv_store::{ascending_slots, is_commit_record};
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::ledger::questions::spread;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::transaction::TransactionKeys;
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::proposal::Proposal;
use crate::coordinator::{
    Completion, ConsistentHashingKvStore, Operation, OperationKind, Outcome, PendingBatch, QuorumError,
};

/// The writes of a distributed transaction, by their steps.
pub(in crate::coordinator::update) struct DistributedWrites {
    settles: bool,
    is_large: bool,
    records: Vec<OperationState>,
    /// The writes of keys that replicas accept together, and those that they accept one by one.
    groups: Vec<OperationState>,
    single: Vec<KeyWrite>,
    /// The entries that the replicas of its keys get beside these writes.
    entries: Vec<Bytes>,
    requesters: SmallVec<[NodeNumber; 4]>,
    /// The plain writes that delete the records, or shorten them.
    deletions: Vec<Operation>,
    transaction: Arc<TransactionKeys>,
}

impl DistributedWrites {
    pub(in crate::coordinator::update) fn new(
        coordinator: &ConsistentHashingKvStore,
        mut single: Vec<KeyWrite>,
        proposal: &Proposal,
    ) -> Self {
        let (remainders, requesters) = (proposal.remainders(), proposal.requesters());
        let entries = if proposal.settles() {
            proposal.entries_of_unwritten(single[0].ballot)
        } else {
            vec![single[0].entry.clone().into()]
        };
        // The writes of a settling transaction take effect one without the other.
        let add_entry = |writes: &mut [KeyWrite]| {
            if proposal.settles() {
                proposal.add_settling_entry(writes);
            }
        };
        let mut records: Vec<_> = single.extract_if(.., |write| is_commit_record(&write.key)).collect();
        records.chunks_mut(1).for_each(add_entry);
        let delete = |record: &KeyWrite| {
            let value = remainders.iter().find(|(key, _)| *key == record.key).map(|(_, value)| value.clone());
            Operation {
                slot: record.slot,
                key: record.key.clone(),
                kind: OperationKind::Write { value, expires_at: None },
            }
        };
        let deletions = records.iter().filter(|record| record.local().record.value.is_some()).map(delete).collect();
        let records = records
            .into_iter()
            .map(|write| OperationState::accept(coordinator, vec![write], false, &requesters))
            .collect();
        let accept_all = |mut writes: Vec<_>| {
            add_entry(&mut writes);
            OperationState::accept(coordinator, writes, true, &requesters)
        };
        // What is settled may have no commit record, and relies on replicas that accept all its writes or none.
        let together: Vec<_> = single.extract_if(.., |write| proposal.settles_together(&write.key)).collect();
        let cluster = ClusterView::of(&coordinator.replica);
        let groups = cluster.group_by_replicas(together, |write| write.slot).into_iter().map(accept_all).collect();
        complete_single(&mut single, proposal);
        let (settles, is_large) = (proposal.settles(), proposal.is_large());
        let transaction = Arc::clone(proposal.transaction().expect("only transactions take steps"));
        Self { settles, is_large, records, groups, single, entries, requesters, deletions, transaction }
    }

    /// Takes the steps. Returns itself if [`Self::clean_up`] has to follow, or in a large transaction [`Self::write_part`].
    /// Unless the error is INDETERMINATE, nothing was written.
    pub(in crate::coordinator::update) async fn write(
        mut self: Box<Self>,
        coordinator: &ConsistentHashingKvStore,
    ) -> Result<Option<Box<Self>>, Completion> {
        if self.settles && is_on(Mutation::DecisionIsNotWritten) {
            self.records.clear();
        }
        let cleans_up_later = !self.settles && !self.is_large;
        let is_written = match accept_all(coordinator, std::mem::take(&mut self.records), self.is_large).await {
            Ok(()) => {
                cleans_up_later && is_on(Mutation::ReplyOvertakesKeys) || self.write_keys_and_entries(coordinator).await
            }
            Err(_) if self.settles => false,
            Err(failure) => return Err(failure),
        };
        match is_written {
            true if cleans_up_later || self.is_large => Ok(Some(self)),
            true => self.delete_records(coordinator).await,
            false => Err(unfinished(coordinator)),
        }
    }

    /// Goes on with these writes of a large transaction, and returns itself for the next ones. Without any, it takes the last step.
    pub(in crate::coordinator::update) fn write_part<'a>(
        mut self: Box<Self>,
        coordinator: &'a ConsistentHashingKvStore,
        mut writes: Vec<KeyWrite>,
        proposal: &Proposal,
    ) -> impl Future<Output = Result<Option<Box<Self>>, Completion>> + use<'a> {
        complete_single(&mut writes, proposal);
        self.single = writes;
        async move {
            if self.single.is_empty() {
                return self.delete_records(coordinator).await;
            }
            // The values of earlier parts may have to make room.
            coordinator.node.memory.wait_for_cooling(true).await;
            if self.write_keys(coordinator).await { Ok(Some(self)) } else { Err(unfinished(coordinator)) }
        }
    }

    /// Takes the third step, after which nothing has to follow.
    async fn delete_records(
        self: Box<Self>,
        coordinator: &ConsistentHashingKvStore,
    ) -> Result<Option<Box<Self>>, Completion> {
        if delete_all(coordinator, self.deletions).await { Ok(None) } else { Err(unfinished(coordinator)) }
    }

    /// Deletes the commit record and resolves the intent, or else has the transaction settled.
    pub(in crate::coordinator::update) async fn clean_up(mut self: Box<Self>, coordinator: &ConsistentHashingKvStore) {
        let is_written = !is_on(Mutation::ReplyOvertakesKeys) || self.write_keys_and_entries(coordinator).await;
        let TransactionKeys { keys, participants, ballot, .. } = &*self.transaction;
        if is_written && delete_all(coordinator, self.deletions).await {
            coordinator.resolve_transaction(participants, *ballot.get().expect("it was prepared"), false);
        } else {
            coordinator.replica.forwarded.refresh(keys.to_vec());
        }
    }

    /// Takes the second step, and returns whether it is on its quorums.
    async fn write_keys_and_entries(&mut self, coordinator: &ConsistentHashingKvStore) -> bool {
        let entries = std::mem::take(&mut self.entries);
        let keys = entries.iter().filter_map(|entry| Entry::decode(entry)).flat_map(|entry| entry.keys);
        let mut slots = ascending_slots(keys.map(|key| Slot::of_key(key.name)));
        if !self.settles && coordinator.have_same_replicas(slots.iter().copied())
            || is_on(Mutation::EntryStaysWithRecord)
        {
            slots.clear();
        }
        let is_spread = spread(coordinator, (entries, Hlc::default()), &slots);
        self.write_keys(coordinator).await && is_spread.await
    }

    /// Returns whether all keys are written.
    async fn write_keys(&mut self, coordinator: &ConsistentHashingKvStore) -> bool {
        let (mut part, mut single) = (std::mem::take(&mut self.groups), std::mem::take(&mut self.single).into_iter());
        let cluster = ClusterView::of(&coordinator.replica);
        loop {
            let len = match self.is_large {
                true => cluster.part_len(single.as_slice().iter().map(KeyWrite::sent_bytes)),
                false => single.len(),
            };
            let accept = |write| OperationState::accept(coordinator, vec![write], false, &self.requesters);
            part.extend(single.by_ref().take(len).map(accept));
            if accept_all(coordinator, std::mem::take(&mut part), self.is_large).await.is_err() {
                return false;
            } else if single.len() == 0 {
                return true;
            }
        }
    }
}

/// Gives writes that are accepted one by one their entries, and leaves out the replicas that take no part.
fn complete_single(writes: &mut [KeyWrite], proposal: &Proposal) {
    for write in writes {
        if proposal.settles() {
            proposal.add_settling_entry(std::slice::from_mut(write));
        }
        if let Some(participants) = proposal.large_participants() {
            write.restrict_to(participants);
        }
    }
}

/// Carries out the writes of one step, or of a part of it. The error is how one of them has failed.
async fn accept_all(
    coordinator: &ConsistentHashingKvStore,
    writes: Vec<OperationState>,
    is_large: bool,
) -> Result<(), Completion> {
    let began = Instant::now();
    let mut completions = Batch::run_step(coordinator, writes, is_large).await.into_iter();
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
