//! Batches with large values, which are sent before the batch: see `peer/values`.
//!
//! Nothing is stamped, stored or promised before the values have arrived. So no other write waits for them, and nothing
//! has to be reverted if they do not arrive. Then the batch is sent like any other, and is as quick.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Permit, Quorum};
use ringkv_peer::{LinkState, RemoteValueGuard, ValueTransfer};
use tokio::time::{Instant, sleep, timeout_at};

use super::PendingBatch;
use crate::coordinator::reads::speculative_retry::SpeculativeRetry;
use crate::coordinator::{ConsistentHashingKvStore, Operation, Operations, Outcomes};

/// How often a value is sent at most.
const ATTEMPTS_MAX: usize = 3;
/// The pause in between, as a fraction of `request_timeout`: a broken link may be up again then.
const PAUSE_DIVISOR: u32 = 4;

/// A batch with at least one large value.
pub(super) struct LargeValueBatch<'a> {
    pub(super) coordinator: &'a ConsistentHashingKvStore,
    pub(super) quorum: Quorum,
    pub(super) operations: Operations,
}

/// The transfer of a value to a replica.
struct ReplicaTransfer<'a> {
    value: &'a Bytes,
    /// The index of the value.
    number: usize,
    to: NodeNumber,
    transfer: ValueTransfer,
}

/// The transfers of all large values of a batch.
struct ReplicaTransfers<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    transfers: Vec<ReplicaTransfer<'a>>,
    arrived: Vec<RemoteValueGuard>,
    /// For each value, how many replicas have it.
    held_by: Vec<u16>,
    needed: u16,
}

impl<'a> LargeValueBatch<'a> {
    /// Sends the values and then the batch, and waits for its outcomes.
    pub(super) async fn wait(self, permit: Option<Permit<'a>>, timer: &mut SpeculativeRetry) -> Outcomes {
        let Self { coordinator, quorum, operations } = self;
        let arrived = coordinator.transfer_values(quorum, &operations).await;
        timer.set_start(Instant::now());
        let pending = PendingBatch::after_values(coordinator, quorum, operations, coordinator.replica.wall.now());
        let outcomes = Box::pin(pending.holding(permit).wait_with(timer)).await;
        drop(arrived);
        outcomes
    }
}

impl Operation {
    /// Whether its value is sent before the batch.
    #[inline]
    pub(super) fn is_large(&self) -> bool {
        self.value().is_some_and(|value| value.len() >= LARGE_BULK_BYTES)
    }
}

impl ConsistentHashingKvStore {
    /// Sends the large values to the replicas and waits until all have them; once a write quorum has them, only as long
    /// again. A replica that is so much slower gets the value by anti-entropy.
    async fn transfer_values(&self, quorum: Quorum, operations: &[Operation]) -> Vec<RemoteValueGuard> {
        let (began, request_timeout) = (Instant::now(), self.replica.config.request_timeout());
        let mut values = ReplicaTransfers {
            coordinator: self,
            transfers: Vec::new(),
            arrived: Vec::new(),
            held_by: Vec::new(),
            needed: quorum.write,
        };
        for operation in operations.iter().filter(|operation| operation.is_large()) {
            let Some(value) = operation.value() else { continue };
            let number = values.held_by.len();
            values.held_by.push(u16::from(self.is_replica(operation.slot)));
            for &to in self.replica.topology.replicas(operation.slot).as_slice() {
                if to != self.replica.number {
                    values.send(value, number, to);
                }
            }
        }
        if !values.may_reach_quorum() {
            // The batch is refused at once.
            return Vec::new();
        }
        for attempt in 1..=ATTEMPTS_MAX {
            let failed = values.wait(began, request_timeout).await;
            if values.has_quorum() || failed.is_empty() || attempt == ATTEMPTS_MAX {
                break;
            }
            sleep(request_timeout / PAUSE_DIVISOR).await;
            for (value, number, to) in failed {
                values.send(value, number, to);
            }
        }
        values.arrived
    }
}

impl<'a> ReplicaTransfers<'a> {
    fn send(&mut self, value: &'a Bytes, number: usize, to: NodeNumber) {
        let peers = &self.coordinator.peers;
        if peers.link_state(to) == LinkState::Up {
            self.transfers.push(ReplicaTransfer { value, number, to, transfer: peers.transfer_value(to, value) });
        }
    }

    /// Whether every value can reach a write quorum.
    fn may_reach_quorum(&self) -> bool {
        let sent = |number| self.transfers.iter().filter(|sending| sending.number == number).count();
        self.held_by
            .iter()
            .enumerate()
            .all(|(number, &held_by)| usize::from(held_by) + sent(number) >= usize::from(self.needed))
    }

    fn has_quorum(&self) -> bool {
        self.held_by.iter().all(|&held_by| held_by >= self.needed)
    }

    /// Waits until all transfers have ended; once every value has its write quorum, only as long again as since
    /// `began`, but at least `request_timeout`. Returns the failed ones.
    async fn wait(&mut self, began: Instant, request_timeout: Duration) -> Vec<(&'a Bytes, usize, NodeNumber)> {
        let (mut failed, mut ends_at) = (Vec::new(), None);
        while !self.transfers.is_empty() {
            // With W = 1 this node's own copy is enough, but says nothing about how long the others take.
            if ends_at.is_none() && self.has_quorum() && !self.arrived.is_empty() {
                ends_at = Some(Instant::now() + began.elapsed().max(request_timeout));
            }
            let next = next_finished(&mut self.transfers);
            let ended = match ends_at {
                None => next.await,
                Some(ends_at) => match timeout_at(ends_at, next).await {
                    Ok(ended) => ended,
                    Err(_) => break,
                },
            };
            match ended {
                (ReplicaTransfer { number, .. }, Some(arrived)) => {
                    self.held_by[number] += 1;
                    self.arrived.push(arrived);
                }
                (ReplicaTransfer { value, number, to, .. }, None) => failed.push((value, number, to)),
            }
        }
        self.transfers.clear();
        failed
    }
}

/// The next transfer that ends; without a guard if the value did not arrive.
async fn next_finished<'a>(
    transfers: &mut Vec<ReplicaTransfer<'a>>,
) -> (ReplicaTransfer<'a>, Option<RemoteValueGuard>) {
    poll_fn(|context| {
        for position in 0..transfers.len() {
            if let Poll::Ready(arrived) = Pin::new(&mut transfers[position].transfer).poll(context) {
                return Poll::Ready((transfers.swap_remove(position), arrived));
            }
        }
        Poll::Pending
    })
    .await
}
