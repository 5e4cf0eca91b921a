//! Group commit: writes that clients without pipelines send at the same time leave as one batch.
//!
//! A batch costs its coordinator and each replica much more than a write in it, and a client that sends one request at
//! a time has one write in each. So the writes of all clients that are ready share one batch. The first write of a
//! group starts a task that sends the group once all ready clients have added theirs. Clients that become ready in the
//! meantime may join as well, but the task yields [`GATHERING_ROUNDS_MAX`] times at most.
//!
//! A group has only writes with the same replicas, and each client gets its outcome as soon as that is known. So no
//! write waits for the replicas of another client's key.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;

use ringkv_base::topology::ClientQuorum;
use ringkv_base::util::phases::{MainWait, PhaseTimer};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::write_group::WriteGroup;
use crate::coordinator::batch::message_builder::{SHARED_BYTES_MAX, SHARING_VALUE_BYTES_MAX, message_bytes};
use crate::coordinator::{ConsistentHashingKvStore, Operation, Outcome, PendingBatch, QuorumError, SpeculativeRetry};

/// How often a growing group waits for more writes.
const GATHERING_ROUNDS_MAX: usize = 3;

impl ConsistentHashingKvStore {
    /// Whether a client's only operation may join a group: a write that other nodes have to store, with the same
    /// replicas as all others, and neither so long nor claimed that these would wait for it.
    #[must_use]
    pub fn may_coalesce(&self, operation: &Operation) -> bool {
        let is_short = || operation.value().is_some_and(|value| value.len() <= SHARING_VALUE_BYTES_MAX);
        self.replica.topology.is_fully_replicated()
            && self.quorum().write > 1
            && is_short()
            && !self.claims.hold_up(std::iter::once(&operation.key[..]), None)
    }

    /// Adds a write that [may join a group](Self::may_coalesce) to the next one at once. Returns its outcome, and what the group has
    /// waited for. For clients with the configured quorum. Must be called within a Tokio runtime.
    #[inline]
    pub fn submit(self: &Arc<Self>, operation: Operation) -> impl Future<Output = (Outcome, MainWait)> {
        let (waiter, mut outcome) = oneshot::channel();
        let (count, full) = {
            let mut group = self.next_group.lock();
            group.bytes += message_bytes(&operation.key, operation.value());
            group.operations.push(operation);
            group.waiters.0.push(Some(waiter));
            let is_full = group.bytes >= SHARED_BYTES_MAX;
            (group.operations.len(), is_full.then(|| group.take()))
        };
        if let Some(full) = full {
            tokio::spawn(run_group(Arc::clone(self), full));
        } else if count == 1 {
            tokio::spawn(flush(Arc::clone(self)));
        }
        poll_fn(move |context| Pin::new(&mut outcome).poll(context).map(|sent| sent.unwrap_or_else(|_| lost(self))))
    }
}

/// The outcome of a write whose group has panicked.
#[cold]
fn lost(coordinator: &ConsistentHashingKvStore) -> (Outcome, MainWait) {
    let reason = Some("an internal error at this node; see its log".to_owned());
    let error = QuorumError::Indeterminate { acks: 0, needed: coordinator.quorum().write, reason };
    (Outcome::Failed(error), MainWait::NOTHING)
}

/// Waits until all ready clients have joined a group of this `size`, and further ones as long as some do, but not for ever.
pub(in crate::coordinator) async fn gather(size: impl Fn() -> usize) {
    let mut joined = size();
    for _ in 0..GATHERING_ROUNDS_MAX {
        tokio::task::yield_now().await;
        if std::mem::replace(&mut joined, size()) == joined {
            return;
        }
    }
}

/// Sends the next group once no more writes join it.
async fn flush(coordinator: Arc<ConsistentHashingKvStore>) {
    gather(|| coordinator.next_group.lock().operations.len()).await;
    let group = coordinator.next_group.lock().take();
    // A group that was full has left already.
    if !group.waiters.is_empty() {
        run_group(coordinator, group).await;
    }
}

async fn run_group(coordinator: Arc<ConsistentHashingKvStore>, WriteGroup { operations, mut waiters, .. }: WriteGroup) {
    // A claim that has come since a write joined must not hold up the others.
    let quorum = ClientQuorum { chosen: coordinator.quorum(), configured: coordinator.quorum() };
    let mut timer = PhaseTimer::new(Instant::now(), None);
    let pending = PendingBatch::new(&coordinator, quorum, operations, coordinator.replica.wall.now_at(timer.began));
    coordinator.peers.send_now();
    let mut retry = SpeculativeRetry::default();
    timer.measure(pin!(pending.wait_notifying(&mut retry, &mut waiters))).await;
}
