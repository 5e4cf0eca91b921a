//! Remembers that this replica may lack records, until anti-entropy has shown that it has them.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Records that may be missing here, and that nobody has listed.
#[derive(Default)]
pub(crate) struct Gap {
    /// So that a read locks nothing.
    is_open: AtomicBool,
    /// Only comparisons that begin after this time can close it.
    since: Mutex<Option<Instant>>,
}

impl Gap {
    /// Notes that records may be missing which the other replicas have from this time on.
    pub(crate) fn open(&self, since: Instant) {
        let mut latest = self.since.lock();
        *latest = (*latest).max(Some(since));
        self.is_open.store(true, Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Closes it if the slots of this node have been found equal on enough replicas after its time.
    pub(crate) fn close_if(&self, has_agreed_after: impl FnOnce(Instant) -> bool) {
        let mut since = self.since.lock();
        if since.take_if(|since| has_agreed_after(*since)).is_some() {
            self.is_open.store(false, Ordering::Release);
        }
    }
}
