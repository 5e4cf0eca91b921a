//! The memory of a node's subscriptions. They cannot be dropped, and they stay as long as keys do.
//!
//! Ordinary numbers of them count as working memory, so they evict nothing. Beyond that they count as keys do, since they would
//! otherwise take the room of other clients' requests.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::memory::cache::CacheMemory;
use ringkv_base::memory::working::WorkingMemory;

/// The sum of the subscriptions of all clients.
pub struct SubscriptionMemory {
    /// The sum, and the part of it that is working memory.
    state: Mutex<(usize, CacheMemory)>,
    /// The other part.
    stored: AtomicUsize,
}

impl SubscriptionMemory {
    pub(super) fn new(memory: &WorkingMemory) -> Self {
        Self { state: Mutex::new((0, CacheMemory::new(memory))), stored: AtomicUsize::new(0) }
    }

    /// Notes that the subscriptions of one client take `after` bytes in place of `before`.
    pub fn change(&self, before: usize, after: usize) {
        let (total, working) = &mut *self.state.lock();
        *total = *total + after - before;
        let working_bytes = (*total).min(working.bytes_max());
        working.count(working_bytes);
        self.stored.store(*total - working_bytes, Ordering::Relaxed);
    }

    /// What counts as keys do.
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored.load(Ordering::Relaxed)
    }

    /// What would count as keys do, if there were so many bytes more.
    pub(super) fn stored_bytes_after(&self, added: usize) -> usize {
        let (total, working) = &mut *self.state.lock();
        (*total + added).saturating_sub(working.bytes_max())
    }
}
