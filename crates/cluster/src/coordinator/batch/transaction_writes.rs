//! Transactions as operations of a batch: their keys are announced before they are prepared, and reads that meet them are repeated.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::PAUSED_REREAD_TIMEOUTS;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::version::Version;
use ringkv_peer::{PeerReply, PeerRequest, TransactionRequest};
use ringkv_store::IntentPart;

use super::Batch;
use crate::coordinator::batch::message_builder::{MessageBuilder, ReplyTarget, RequestKind};
use crate::coordinator::batch::operation_state::{OperationState, Progress};
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::claims::{Claim, QUICK_LOSSES_MAX};
use crate::coordinator::deadline::Deadline;
use crate::coordinator::reads::speculative_retry::SpeculativeRetry;
use crate::coordinator::update::transaction::TransactionKeys;
use crate::coordinator::writes::write_group::Waiters;
use crate::coordinator::{Completion, ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError};

/// How long a read waits for the decision of a transaction before it starts again for the second time.
const DECISION_PAUSE: Duration = Duration::from_millis(1);
/// Later pauses are this fraction of the time that it has waited.
const PAUSE_DIVISOR: u32 = 16;

/// Has all replicas note the keys of a transaction, in the message in which they are prepared. Returns the ballot.
pub(super) fn begin_transaction(
    coordinator: &ConsistentHashingKvStore,
    operation: usize,
    transaction: &TransactionKeys,
    ballot: Version,
    (plan, builder): (&mut ReplicaPlan<'_>, &mut MessageBuilder),
    now: UnixMs,
) -> Version {
    let (replica, settles) = (&coordinator.replica, transaction.settles);
    let keys = transaction.keys.iter().map(|key| &**key).collect();
    let request = PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles, keys });
    // Also if this node keeps none of the keys: it may have the intent that is to be settled from a catch-up.
    replica.begin_transaction(ballot, transaction.keys.iter(), settles, now);
    for &node in &transaction.participants {
        if node != replica.number && plan.peer(node).incarnation.is_some() {
            builder.push(node, &request, ReplyTarget { operation, kind: RequestKind::Preliminary });
        }
    }
    *transaction.ballot.get_or_init(|| ballot)
}

impl Batch<'_> {
    /// Has all participants note a part of a large transaction, in the message in which its keys are prepared. If a promise
    /// came first, another update could take the key before the intent protects it.
    pub(super) fn send_part(&mut self, operation: usize, builder: &mut MessageBuilder, now: UnixMs) {
        let replica = &self.coordinator.replica;
        let Progress::Part(progress) = &mut self.operations[operation].progress else { return };
        let IntentPart { ballot, settles, before, total } = progress.part;
        let names = std::mem::take(&mut progress.keys);
        let keys = names.iter().map(|name| &name[..]);
        let request = TransactionRequest::Part { ballot, settles, before, total, keys: keys.clone().collect() };
        let request = PeerRequest::Transaction(request);
        let target = ReplyTarget { operation, kind: RequestKind::Part };
        for node in progress.transaction.participants.clone().into_iter().filter(|&node| node != replica.number) {
            progress.sent();
            if is_on(Mutation::PartTravelsAlone) {
                builder.push_after_values(node, [(request.clone(), &[][..], target)]);
            } else {
                builder.push(node, &request, target);
            }
        }
        progress.sent();
        let own_reply = replica.note_part(progress.part, keys, now);
        self.count_part(operation, Some(own_reply));
    }

    /// Takes a participant's reply to a part, or `None` if the participant is lost.
    pub(super) fn count_part(&mut self, operation: usize, reply: Option<PeerReply>) {
        if let Progress::Part(progress) = &mut self.operations[operation].progress
            && let Some(confirmation) = progress.answered(reply)
        {
            self.complete(operation, Completion::Noted(confirmation));
        }
    }

    fn error_of(&self, operation: usize) -> Option<&QuorumError> {
        match &self.operations[operation].progress {
            Progress::Done(Completion::Outcome(Outcome::Failed(error))) => Some(error),
            _ => None,
        }
    }

    /// Whether an operation is a read that has failed for a reason that passes.
    fn may_reread(&self, operation: usize) -> bool {
        match self.error_of(operation) {
            Some(QuorumError::UndecidedTransaction) => true,
            Some(QuorumError::NotWrittenBack { needed, .. } | QuorumError::TooFewForRead { needed, .. }) => {
                ReplicaPlan::new(self.coordinator).eligible_count(self.operations[operation].slot) >= *needed
            }
            _ => false,
        }
    }

    /// Repeats such reads. Mostly a transaction of the key was not decided, and nearly always it is by then. If not,
    /// one transaction may follow the other without a gap, so the keys are claimed.
    pub(super) async fn reread(&mut self, deadline: &mut Deadline) {
        let coordinator = self.coordinator;
        let request_timeout = coordinator.replica.config.request_timeout();
        let began = deadline.set();
        let mut attempts = 0;
        let mut claim = None;
        loop {
            let undecided: Vec<usize> = (0..self.operations.len()).filter(|&at| self.may_reread(at)).collect();
            if undecided.is_empty() || self.earlier_attempts > 0 {
                return;
            }
            let holds_up_pause = !coordinator.replica.topology.gives_permits()
                && began.elapsed() >= request_timeout * PAUSED_REREAD_TIMEOUTS;
            if holds_up_pause || deadline.has_passed(coordinator, undecided.iter().map(|&at| &self.operations[at].key))
            {
                return;
            }
            if began.elapsed() >= request_timeout
                && let reason @ Some(_) = coordinator.blocked_by_dead_nodes()
            {
                let error = QuorumError::TooFewForRead { answers: 0, needed: self.quorum.read, reason };
                for at in undecided {
                    self.operations[at].progress = Progress::Done(Outcome::Failed(error.clone()).into());
                }
                return;
            }
            // An intent mostly ends within the round trip that the last attempt has taken.
            if attempts > 0 {
                tokio::time::sleep(DECISION_PAUSE.max(began.elapsed() / PAUSE_DIVISOR)).await;
                let keys = undecided.iter().map(|&at| &self.operations[at].key[..]);
                coordinator.replica.activity.note_wait(keys, phases::spent(Phase::Conflicts));
            }
            // Such a read has started over several times within its attempt.
            let was_overtaken = |&at: &usize| matches!(self.error_of(at), Some(QuorumError::NotWrittenBack { .. }));
            if (attempts >= QUICK_LOSSES_MAX || undecided.iter().any(was_overtaken))
                && !is_on(Mutation::ReadDoesNotClaim)
            {
                let claim = claim.get_or_insert_with(|| Claim::new(coordinator, coordinator.replica.next_id()));
                claim.set_keys(&mut undecided.iter().map(|&at| &self.operations[at].key[..]));
                claim.announce();
            }
            let read = |&at: &usize| {
                let OperationState { slot, key, .. } = &self.operations[at];
                Operation { slot: *slot, key: key.clone(), kind: OperationKind::Read }
            };
            let reads = undecided.iter().map(read).collect();
            let now = coordinator.replica.wall.now();
            let mut batch = Batch::start(coordinator, self.quorum, OperationState::of_client(coordinator, reads), now);
            attempts += 1;
            batch.earlier_attempts = attempts;
            let (mut timer, mut waiters) = (SpeculativeRetry::default(), Waiters::none());
            let attempt = Box::pin(batch.wait(&mut timer, &mut waiters));
            let again = match &claim {
                Some(claim) if !is_on(Mutation::ClaimOfReadExpires) => claim.renew_during(attempt).await,
                _ => attempt.await,
            };
            for (at, outcome) in undecided.into_iter().zip(again) {
                self.operations[at].progress = Progress::Done(outcome.into());
            }
        }
    }
}
