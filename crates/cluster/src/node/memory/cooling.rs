//! *Cooling* moves unused values to the disk when the memory is nearly full. This decides when, and who has to wait for it.
//!
//! What can move does not count toward the limit. So `OOM` and eviction begin when nothing more can move, however late cooling is.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::memory::working::{PATIENCE, POLL_INTERVAL};
use ringkv_base::util::task::spawn_blocking;
use ringkv_store::{Footprint, Sweep, SweepGoal};
use tokio::time::{Instant, sleep, timeout};

use super::Memory;
use super::budget::Budget;
use crate::node::Node;

/// Sessions wake the task. Repairs and indexes take memory, too, so it also looks by itself.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a full node looks whether the disk works again, or an index has let go of its documents.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// After a round in vain, the task rests for so many times as long as its last step has taken.
const REST_FACTOR: u32 = 4;
/// A peer waits for this fraction of `request_timeout` at most, so that its link stays up.
const PEER_WAIT_DIVISOR: u32 = 8;

/// Runs until it is dropped.
pub async fn run_cooling(node: Arc<Node>) {
    let (memory, cold) = (&node.memory, node.replica.store.cold());
    let (mut sweep, mut retry_at) = (Sweep::default(), Instant::now());
    loop {
        let began = Instant::now();
        let retries = began >= retry_at;
        if retries {
            retry_at = began + RETRY_INTERVAL;
        }
        // No value may be about to move, as when `cold_bytes_max` is reached. So the disk is tried without one.
        if retries && cold.has_failed() {
            let replica = Arc::clone(&node.replica);
            let Some(()) = run_blocking(move || replica.store.cold().probe_disk()).await else { return };
        }
        let bytes @ 1.. = memory.bytes_to_cool(retries) else {
            match cold.is_in_use() && memory.limit() > 0 {
                true => _ = timeout(CHECK_INTERVAL, memory.cooling_is_due.notified()).await,
                false => memory.cooling_is_due.notified().await,
            }
            continue;
        };
        let has_indexes = memory.indexes.bytes() + memory.indexes.tentative_bytes() > 0;
        let goal = SweepGoal { bytes, may_write: !cold.has_failed(), has_indexes, now: node.replica.wall.now() };
        let replica = Arc::clone(&node.replica);
        let Some((goes_on, next)) = run_blocking(move || (sweep.step(&replica.store, goal), sweep)).await else {
            return;
        };
        sweep = next;
        if !goes_on {
            sleep((began.elapsed() * REST_FACTOR).clamp(POLL_INTERVAL, CHECK_INTERVAL)).await;
        }
    }
}

/// `None` if the runtime is stopping.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match spawn_blocking(work).await {
        Ok(result) => Some(result),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

impl Memory {
    /// The budget of a node that has cold values. While its disk fails, no further value can move.
    #[inline(never)]
    pub(super) fn with_cold_values(&self, budget: Budget) -> Budget {
        let cold = self.replica.store.cold();
        let movable = if cold.has_failed() { 0 } else { self.replica.store.footprint().movable };
        let stored = Footprint { memory: budget.stored, movable, cold: cold.bytes() };
        let coolable = self.replica.store.coolable_bytes();
        Budget { stored: stored.counted(cold.bytes_max()), coolable, loaded: cold.loaded_bytes(), ..budget }
    }

    /// How much has to be freed now. If it `retries`, values count that could not move at the last attempt.
    fn bytes_to_cool(&self, retries: bool) -> usize {
        let (store, cold) = (&self.replica.store, self.replica.store.cold());
        let Some(mut budget) = self.budget().filter(|_| cold.is_in_use()) else { return 0 };
        if retries && cold.bytes() < cold.bytes_max() {
            budget.stored = self.stored_bytes().saturating_sub(store.movable_bytes());
            budget.coolable = store.movable_bytes() + cold.loaded_bytes();
        }
        budget.stored += self.indexes.tentative_bytes();
        // The further room during a change of rules is for the moves, and not for values that could go.
        budget.limit = self.key_limit();
        budget.bytes_to_cool()
    }

    /// Begins the cooling if it is due. Returns whether it is so far behind that whoever takes more memory has to wait.
    pub fn wake_cooling(&self) -> bool {
        let Some(budget) = self.budget().filter(|budget| budget.bytes_to_cool() > 0) else { return false };
        self.cooling_is_due.notify_one();
        // To wait is of no use against a stalled client or transaction that holds values.
        Budget { coolable: budget.coolable.saturating_sub(self.replica.store.cold().held_bytes()), ..budget }
            .is_cooling_behind()
    }

    /// Waits while it is that far behind, for a limited time.
    pub(crate) async fn wait_for_cooling(&self, is_for_peer: bool) {
        let limit = if is_for_peer { self.replica.config.request_timeout() / PEER_WAIT_DIVISOR } else { PATIENCE };
        let began = Instant::now();
        while self.wake_cooling() && began.elapsed() < limit {
            sleep(POLL_INTERVAL).await;
        }
    }
}
