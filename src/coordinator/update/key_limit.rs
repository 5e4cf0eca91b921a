//! A limit on the keys that a proposer has in flight for work which the throttle cannot estimate.
//!
//! The throttle sees only the keys that a request names. A script may find a thousand more, and nobody has asked for the work of
//! settling. Such work begins in the order of its arrival while there is room, and is counted once its keys are known.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

use super::queued_update::QueuedUpdate;

/// Work begins while fewer keys are in flight.
const KEYS_MAX: usize = 1024;
/// The throttle's estimate for an update covers so many keys.
const COVERED_KEYS: usize = 8;

#[derive(Default)]
pub(super) struct KeyLimit {
    in_flight: AtomicUsize,
    /// Held by the first of those that wait. It is fair, so it is their queue.
    turn: Arc<Mutex<()>>,
    freed: Notify,
}

/// Lets its holder begin before all others that wait.
pub(super) type Turn = OwnedMutexGuard<()>;

/// Counts keys as in flight until it is dropped.
pub(super) struct KeyCharge {
    limit: Arc<KeyLimit>,
    keys: usize,
}

/// Whether some of these updates may use keys that they do not name.
#[inline]
pub(super) fn has_open(updates: &[QueuedUpdate]) -> bool {
    updates.iter().any(|update| update.command.is_open())
}

/// How many of the keys of a group the throttle has not covered.
pub(super) fn uncovered_keys(keys: usize, updates: &[QueuedUpdate]) -> usize {
    let members: usize = updates.iter().map(|update| update.command.members().len()).sum();
    keys.saturating_sub(members * COVERED_KEYS)
}

impl KeyLimit {
    /// Whether work may begin now.
    pub(super) fn admits(&self, turn: Option<&Turn>) -> bool {
        // Each waiter holds a reference to the queue.
        let is_next = turn.is_some() || Arc::strong_count(&self.turn) == 1;
        is_next && self.in_flight.load(Ordering::Acquire) < KEYS_MAX
    }

    /// Waits until work may begin, behind the others unless it has the turn already.
    pub(super) async fn wait(&self, turn: Option<Turn>) -> Turn {
        let turn = match turn {
            Some(turn) => turn,
            None => Arc::clone(&self.turn).lock_owned().await,
        };
        while !self.admits(Some(&turn)) {
            self.freed.notified().await;
        }
        turn
    }

    pub(super) fn charge(self: &Arc<Self>, keys: usize) -> KeyCharge {
        self.in_flight.fetch_add(keys, Ordering::AcqRel);
        KeyCharge { limit: Arc::clone(self), keys }
    }
}

impl KeyCharge {
    pub(super) fn keys(&self) -> usize {
        self.keys
    }
}

impl Drop for KeyCharge {
    fn drop(&mut self) {
        if self.keys > 0 {
            self.limit.in_flight.fetch_sub(self.keys, Ordering::AcqRel);
            self.limit.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_begins_in_its_order_while_there_is_room() {
        let limit = Arc::new(KeyLimit::default());
        let began = Instant::now();
        let work = async |keys| {
            let turn = limit.wait(None).await;
            let _charge = limit.charge(keys);
            drop(turn);
            let waited = began.elapsed().as_secs();
            sleep(Duration::from_secs(1)).await;
            waited
        };
        let waited = tokio::join!(biased; work(1), work(KEYS_MAX), work(10 * KEYS_MAX), work(1), work(1));
        assert_eq!(waited, (0, 0, 1, 2, 2));
        assert!(limit.admits(None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_leaves_holds_nobody_up() {
        let limit = Arc::new(KeyLimit::default());
        let charge = limit.charge(KEYS_MAX);
        let mut waiter = Box::pin(limit.wait(None));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut waiter).await.is_err());
        drop(charge);
        assert!(!limit.admits(None), "nobody overtakes it");
        drop(waiter);
        assert!(limit.admits(None));
    }
}
