//! The memory that a node holds for work in progress. Whoever holds much of it keeps a [`Charge`] for as long.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The sum of a node's charges.
#[derive(Clone, Debug, Default)]
pub struct WorkingMemory(Arc<AtomicUsize>);

impl WorkingMemory {
    /// Counts `bytes` until the result is dropped.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Charge { total: Arc::clone(&self.0), bytes }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Bytes that count as working memory.
#[derive(Debug)]
pub struct Charge {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Charge {
    /// Counts `bytes` in place of the present ones.
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.total.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
