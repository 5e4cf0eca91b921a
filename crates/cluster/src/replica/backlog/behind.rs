//! The replicas that have said that they are *behind* on a large value. They are the last choice for the requests of its slot.
//! No rule of consistency depends on that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, Slot};
use tokio::time::Instant;

/// These replicas, this node included.
#[derive(Default)]
pub(crate) struct BehindReplicas {
    may_exist: AtomicBool,
    /// Until when each statement counts.
    leases: Mutex<BTreeMap<(Slot, NodeNumber), Instant>>,
}

impl BehindReplicas {
    pub(crate) fn note(&self, slot: Slot, node: NodeNumber, until: Instant) {
        let mut leases = self.leases.lock();
        leases.insert((slot, node), until);
        self.may_exist.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn contains(&self, slot: Slot, node: NodeNumber) -> bool {
        self.may_exist.load(Ordering::Relaxed) && self.current().contains(&(slot, node))
    }

    #[inline]
    pub(crate) fn all(&self) -> Vec<(Slot, NodeNumber)> {
        if self.may_exist.load(Ordering::Relaxed) { self.current() } else { Vec::new() }
    }

    /// Drops the leases that have run out, and returns the others.
    #[cold]
    fn current(&self) -> Vec<(Slot, NodeNumber)> {
        let now = Instant::now();
        let mut leases = self.leases.lock();
        leases.retain(|_, until| now < *until);
        self.may_exist.store(!leases.is_empty(), Ordering::Relaxed);
        leases.keys().copied().collect()
    }
}
