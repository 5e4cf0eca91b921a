//! Operations that arrive while this node is paused for a switch of the topology, or while a key that they write is claimed.
//! They begin when that is over.

use ringkv_base::timeouts::PAUSE_WAIT_TIMEOUTS;
use ringkv_base::topology::{ClientQuorum, Permit};
use ringkv_base::util::phases::{self, Phase};
use tokio::time::Instant;

use crate::coordinator::{
    ConsistentHashingKvStore, Operation, Operations, Outcome, Outcomes, PendingBatch, QuorumError, SpeculativeRetry,
};

/// A batch of which nothing was stamped or sent.
pub(super) struct PausedBatch<'a> {
    pub(in crate::coordinator) coordinator: &'a ConsistentHashingKvStore,
    pub(in crate::coordinator) quorum: ClientQuorum,
    pub(in crate::coordinator) operations: Operations,
}

impl PausedBatch<'_> {
    pub(in crate::coordinator) async fn wait(self, timer: &mut SpeculativeRetry) -> Outcomes {
        let Self { coordinator, quorum, operations } = self;
        let age = coordinator.replica.next_id();
        let is_claimed = |key: &&[u8]| coordinator.claims.hold_up(std::iter::once(*key), Some(age));
        let claimed = written_keys(&operations).find(is_claimed);
        loop {
            let Some(change) = coordinator.claims.next_change(&mut written_keys(&operations), age) else { break };
            change.await;
        }
        coordinator.replica.activity.note_wait(claimed.into_iter(), phases::spent(Phase::Conflicts));
        match coordinator.permit().await {
            Ok(permit) => {
                timer.set_start(Instant::now());
                let now = coordinator.replica.wall.now();
                PendingBatch::with_permit(coordinator, permit, quorum, operations, now).wait_with(timer).await
            }
            Err(error) => operations.iter().map(|_| Outcome::Failed(error.clone())).collect(),
        }
    }
}

/// The keys that these operations write.
#[inline]
pub(super) fn written_keys(operations: &[Operation]) -> impl Iterator<Item = &[u8]> {
    operations.iter().filter(|operation| !operation.is_read()).map(|operation| &operation.key[..])
}

impl ConsistentHashingKvStore {
    /// Waits until this node may begin an operation.
    pub(in crate::coordinator) async fn permit(&self) -> Result<Permit<'_>, QuorumError> {
        if let Some(permit) = self.replica.topology.try_permit() {
            return Ok(permit);
        }
        let limit = self.replica.config.request_timeout() * PAUSE_WAIT_TIMEOUTS;
        let permit = Box::pin(self.replica.topology.permit(limit)).await;
        phases::spent(Phase::Throttle);
        permit.ok_or(QuorumError::Paused)
    }
}
