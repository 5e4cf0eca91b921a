//! Starts a client's batch in the cheapest way that fits it, and waits for its outcomes.

use ringkv_base::time::UnixMs;
use ringkv_base::topology::{ClientQuorum, Permit, Quorum};
use smallvec::smallvec;

use super::Batch;
use super::large_values::LargeValueBatch;
use super::single_read::SingleRead;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::batch::paused::{PausedBatch, written_keys};
use crate::coordinator::reads::speculative_retry::SpeculativeRetry;
use crate::coordinator::writes::write_group::Waiters;
use crate::coordinator::{ConsistentHashingKvStore, Operation, Operations, Outcome, Outcomes};

/// A batch in progress; [`PendingBatch::wait`] returns its outcomes.
pub struct PendingBatch<'a>(pub(super) BatchKind<'a>, Option<Permit<'a>>);

pub(super) enum BatchKind<'a> {
    SingleRead(Box<SingleRead<'a>>),
    Any(Box<Batch<'a>>),
    Large(Box<LargeValueBatch<'a>>),
    Paused(Box<PausedBatch<'a>>),
}

impl<'a> PendingBatch<'a> {
    /// Starts the operations of a client with this quorum, whatever is claimed.
    #[inline]
    pub(in crate::coordinator) fn new(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: ClientQuorum,
        operations: Operations,
        now: UnixMs,
    ) -> Self {
        match coordinator.replica.topology.try_permit() {
            Some(permit) => Self::with_permit(coordinator, permit, quorum, operations, now),
            None => Self::paused(coordinator, quorum, operations),
        }
    }

    #[cold]
    fn paused(coordinator: &'a ConsistentHashingKvStore, quorum: ClientQuorum, operations: Operations) -> Self {
        Self(BatchKind::Paused(Box::new(PausedBatch { coordinator, quorum, operations })), None)
    }

    #[inline]
    pub(in crate::coordinator) fn with_permit(
        coordinator: &'a ConsistentHashingKvStore,
        permit: Permit<'a>,
        quorum: ClientQuorum,
        mut operations: Operations,
        now: UnixMs,
    ) -> Self {
        let mut quorum = permit.fit_batch(quorum);
        if coordinator.replica.may_lag() {
            quorum = coordinator.quorum_despite_lag(quorum, &operations);
        }
        match SingleRead::try_start(coordinator, quorum, &mut operations, now) {
            Some(read) => Self(BatchKind::SingleRead(read), Some(permit)),
            None => Self::within_permit(coordinator, quorum, operations, now).holding(Some(permit)),
        }
    }

    /// The same batch, which holds the permit of its client.
    #[inline]
    pub(super) fn holding(mut self, permit: Option<Permit<'a>>) -> Self {
        match &mut self.0 {
            BatchKind::Any(batch) => batch.permit = permit,
            _ => self.1 = permit,
        }
        self
    }

    /// As [`Self::new`], for a caller that holds a permit.
    #[inline]
    pub(in crate::coordinator) fn within_permit(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: Quorum,
        operations: Operations,
        now: UnixMs,
    ) -> Self {
        match operations.iter().any(Operation::is_large) {
            true => Self(BatchKind::Large(Box::new(LargeValueBatch { coordinator, quorum, operations })), None),
            false => Self::after_values(coordinator, quorum, operations, now),
        }
    }

    /// The same for a caller that has sent the replicas any large values.
    pub(super) fn after_values(
        coordinator: &'a ConsistentHashingKvStore,
        quorum: Quorum,
        operations: Operations,
        now: UnixMs,
    ) -> Self {
        let states = OperationState::of_client(coordinator, operations);
        Self(BatchKind::Any(Batch::start(coordinator, quorum, states, now)), None)
    }

    /// Waits until every operation has its outcome, and returns them in order.
    pub async fn wait(self) -> Outcomes {
        self.wait_with(&mut SpeculativeRetry::default()).await
    }

    /// As [`PendingBatch::wait`], with a timer that the caller reuses.
    pub async fn wait_with(self, timer: &mut SpeculativeRetry) -> Outcomes {
        match self.0 {
            BatchKind::SingleRead(read) => smallvec![read.wait(timer).await],
            BatchKind::Any(batch) => batch.wait(timer, &mut Waiters::none()).await,
            BatchKind::Large(batch) => batch.wait(self.1, timer).await,
            BatchKind::Paused(batch) => Box::pin(batch.wait(timer)).await,
        }
    }

    /// As [`PendingBatch::wait_with`], for a batch of one operation.
    pub async fn wait_one(self, timer: &mut SpeculativeRetry) -> Outcome {
        match self.0 {
            BatchKind::SingleRead(read) => read.wait(timer).await,
            other => Self(other, self.1).wait_with(timer).await.pop().expect("each operation has an outcome"),
        }
    }

    /// Waits for the outcomes of a group, and passes each to its waiter as soon as it is known.
    pub(in crate::coordinator) async fn wait_notifying(self, timer: &mut SpeculativeRetry, waiters: &mut Waiters) {
        let outcomes = match self.0 {
            BatchKind::Any(batch) => batch.wait(timer, waiters).await,
            other => Self(other, self.1).wait_with(timer).await,
        };
        for (operation, outcome) in outcomes.into_iter().enumerate() {
            waiters.notify(operation, || outcome);
        }
    }
}

impl ConsistentHashingKvStore {
    /// The quorum with which these operations see the updates that this node's own copies lack.
    #[cold]
    fn quorum_despite_lag(&self, chosen: Quorum, operations: &[Operation]) -> Quorum {
        match operations.iter().any(|operation| operation.is_read() && self.replica.is_lagging(&operation.key)) {
            true => chosen.after_updates(self.quorum()),
            false => chosen,
        }
    }

    /// Starts a client's batch. Before this returns, its writes are stamped and stored here where this node is a
    /// replica, and all requests are queued on the links; with a large value or a claimed key, only `PendingBatch::wait` does that.
    #[must_use]
    pub fn start(&self, operations: impl Into<Operations>, now: UnixMs) -> PendingBatch<'_> {
        let configured = self.quorum();
        self.start_for(ClientQuorum { chosen: configured, configured }, operations.into(), now)
    }

    /// As [`Self::start`], for a client with this quorum.
    #[must_use]
    pub fn start_with(&self, quorum: Quorum, operations: Operations, now: UnixMs) -> PendingBatch<'_> {
        self.start_for(ClientQuorum { chosen: quorum, configured: self.quorum() }, operations, now)
    }

    /// The same for a client that may have waited since its quorum was looked up.
    pub fn start_for(&self, quorum: ClientQuorum, operations: Operations, now: UnixMs) -> PendingBatch<'_> {
        match self.claims.hold_up(written_keys(&operations), None) {
            true => PendingBatch::paused(self, quorum, operations),
            false => PendingBatch::new(self, quorum, operations, now),
        }
    }
}
