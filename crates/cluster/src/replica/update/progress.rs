//! Signs that work which keeps requests waiting goes on. Such requests do not give up meanwhile (`coordinator/deadline.rs`).

use fnv::FnvHashMap;
use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use tokio::time::Instant;

/// When this node has last seen such signs.
#[derive(Default)]
pub(crate) struct Progress {
    last: Mutex<Option<Instant>>,
    renewals: Mutex<FnvHashMap<NodeNumber, Instant>>,
}

impl Progress {
    /// Notes a sign of any kind.
    pub(crate) fn note(&self) {
        *self.last.lock() = Some(Instant::now());
    }

    pub(crate) fn last(&self) -> Option<Instant> {
        *self.last.lock()
    }

    /// Notes that a proposer is still at work on a large transaction or on a long queue.
    pub(super) fn note_renewal(&self, proposer: NodeNumber) {
        self.renewals.lock().insert(proposer, Instant::now());
        self.note();
    }

    pub(crate) fn last_renewal(&self, proposer: NodeNumber) -> Option<Instant> {
        self.renewals.lock().get(&proposer).copied()
    }
}
