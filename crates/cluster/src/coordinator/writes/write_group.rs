//! A group of writes from several clients, and who waits for each. `write_coalescer.rs` fills and sends it.

use ringkv_base::util::phases::MainWait;
use tokio::sync::oneshot;

use crate::coordinator::{Operations, Outcome};

/// The next group: its writes, and who waits for each.
#[derive(Default)]
pub(in crate::coordinator) struct WriteGroup {
    pub(in crate::coordinator) operations: Operations,
    pub(in crate::coordinator) waiters: Waiters,
    /// Approximate size of the message with all writes. Once it fills a request, the group leaves.
    pub(in crate::coordinator) bytes: usize,
}

/// The clients that wait for the outcomes of a batch's operations, one for each. Empty if one client waits for all
/// outcomes.
#[derive(Default)]
pub(in crate::coordinator) struct Waiters(pub(in crate::coordinator) Vec<Option<oneshot::Sender<(Outcome, MainWait)>>>);

impl Waiters {
    /// For a batch with one client.
    pub(in crate::coordinator) const fn none() -> Self {
        Self(Vec::new())
    }

    pub(in crate::coordinator) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes the outcome of an operation to its waiter. False if it has none, or has passed the outcome before.
    pub(in crate::coordinator) fn notify(&mut self, operation: usize, outcome: impl FnOnce() -> Outcome) -> bool {
        let Some(waiter) = self.0.get_mut(operation).and_then(Option::take) else { return false };
        // The session may have ended.
        let _ = waiter.send((outcome(), MainWait::so_far()));
        true
    }
}

impl WriteGroup {
    /// Takes the current group. The next one gets as much room at once, since the same clients are likely to join it.
    pub(in crate::coordinator) fn take(&mut self) -> Self {
        let count = self.operations.len();
        let (operations, waiters) = (Operations::with_capacity(count), Waiters(Vec::with_capacity(count)));
        std::mem::replace(self, Self { operations, waiters, bytes: 0 })
    }
}
