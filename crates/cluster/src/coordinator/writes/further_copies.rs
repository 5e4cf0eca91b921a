//! More copies than an update makes, for a plain write that went as one although its client has chosen a larger W.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use tokio::time::Instant;

use super::deferral::wait_before_asking;
use super::write_group::Waiters;
use crate::coordinator::batch::Batch;
use crate::coordinator::batch::operation_state::OperationState;
use crate::coordinator::batch::replica_plan::ReplicaPlan;
use crate::coordinator::{ConsistentHashingKvStore, Outcome, QuorumError, SpeculativeRetry};

/// Fails as a plain write does before it begins, unless `needed` replicas of the slot can ack.
///
/// # Errors
/// `TooFewForWrite`, with the number of replicas that can.
pub fn check_reachable(coordinator: &ConsistentHashingKvStore, slot: Slot, needed: u16) -> Result<(), QuorumError> {
    let reachable = ReplicaPlan::new(coordinator).eligible_count(slot);
    if reachable < needed { Err(QuorumError::TooFewForWrite { reachable, needed }) } else { Ok(()) }
}

/// Returns when `needed` replicas have the acknowledged updates of these keys, or newer writes. A read of so many replicas
/// sees to that, since it writes back what it finds. It gives up after `request_timeout`.
///
/// # Errors
/// `Indeterminate` if the copies are not confirmed in time.
pub async fn ensure_copies(
    coordinator: &ConsistentHashingKvStore,
    mut keys: Vec<(Slot, Bytes)>,
    needed: u16,
) -> Result<(), QuorumError> {
    let request_timeout = coordinator.replica.config.request_timeout();
    let (deadline, mut asked) = (Instant::now() + request_timeout, 0);
    while Instant::now() < deadline
        && let Ok(permit) = coordinator.permit().await
    {
        let read = |(slot, key): &(Slot, Bytes)| OperationState::confirmation(coordinator, *slot, key.clone(), needed);
        let batch = Batch::start(
            coordinator,
            coordinator.quorum(),
            keys.iter().map(read).collect(),
            coordinator.replica.wall.now(),
        );
        let mut outcomes =
            batch.without_rereads().wait(&mut SpeculativeRetry::default(), &mut Waiters::none()).await.into_iter();
        drop(permit);
        keys.retain(|_| !matches!(outcomes.next(), Some(Outcome::Read(_))));
        if keys.is_empty() {
            return Ok(());
        }
        wait_before_asking(asked, request_timeout).await;
        asked += 1;
    }
    let reason = Some("it has the cluster's quorum, but not that of this connection".to_owned());
    Err(QuorumError::Indeterminate { acks: coordinator.quorum().write, needed, reason })
}
