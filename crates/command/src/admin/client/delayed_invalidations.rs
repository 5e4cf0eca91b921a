//! Reads the keys whose invalidations are delayed (`pubsub/delayed.rs`), and releases each once a quorum shows its change.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::pubsub::StoredChange;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::util::task;
use ringkv_cluster::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, StrictReads};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

const CHANGES_AT_ONCE: usize = 256;

/// After so many `request_timeout`s a write has been reverted, or its key has no quorum. The clients are told all the same.
const TIMEOUTS_MAX: u32 = 4;

/// For this fraction of `request_timeout` at most, the messages and replies of its clients wait for an invalidation.
const HOLD_DIVISOR: u32 = 4;

/// The pause between two reads is this fraction of the time so far, within these bounds.
const PAUSE_DIVISOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Runs until the future is dropped.
pub(super) async fn release_when_readable(coordinator: &Arc<ConsistentHashingKvStore>) {
    let mut tasks = JoinSet::new();
    loop {
        for changes in coordinator.replica.store.observers().tracking.next_delayed().await.chunks(CHANGES_AT_ONCE) {
            tasks.spawn(task::boxed(release(Arc::clone(coordinator), changes.to_vec())));
        }
        while tasks.try_join_next().is_some() {}
    }
}

async fn release(coordinator: Arc<ConsistentHashingKvStore>, mut changes: Vec<StoredChange>) {
    let tracking = &coordinator.replica.store.observers().tracking;
    let request_timeout = coordinator.replica.config.request_timeout();
    release_within(&coordinator, &mut changes, request_timeout / HOLD_DIVISOR).await;
    for change in &changes {
        tracking.end_holds(change);
    }
    release_within(&coordinator, &mut changes, request_timeout * TIMEOUTS_MAX).await;
    for change in &changes {
        tracking.release(change, false);
    }
}

/// Releases the changes that become readable in this time, and leaves the others.
async fn release_within(coordinator: &Arc<ConsistentHashingKvStore>, changes: &mut Vec<StoredChange>, time: Duration) {
    let replica = &coordinator.replica;
    let tracking = &replica.store.observers().tracking;
    let began = Instant::now();
    let deadline = began + time;
    let read = |(key, _): &StoredChange| Operation {
        slot: Slot::of_key(key),
        key: key.clone(),
        kind: OperationKind::ReadBrief,
    };
    while !changes.is_empty() && Instant::now() < deadline {
        let configured = coordinator.quorum();
        let quorum = Quorum { read: configured.update_quorum(), ..configured };
        let reads: Vec<_> = changes.iter().map(read).collect();
        let mut reads = StrictReads::new(coordinator, quorum, &reads);
        let Ok(outcomes) = timeout_at(deadline, reads.read(false, replica.wall.now())).await else { break };
        for (change, outcome) in std::mem::take(changes).into_iter().zip(outcomes) {
            match outcome {
                Outcome::Read(found) if found.as_ref().map(|found| found.version).unwrap_or_default() >= change.1 => {
                    tracking.release(&change, true);
                }
                _ => changes.push(change),
            }
        }
        if changes.is_empty() {
            return;
        }
        sleep((began.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}
