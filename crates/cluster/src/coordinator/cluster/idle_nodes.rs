//! The nodes that have promised to have no subscribers, and so get no messages.

use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::pubsub::IDLE_PROMISE;
use ringkv_base::ring::{NodeNumber, NodeTable};
use tokio::time::Instant;

/// Which nodes have promised to have no subscribers, and until when.
#[derive(Debug)]
pub(in crate::coordinator) struct IdleNodes {
    /// The times below are in microseconds after this one.
    origin: Instant,
    /// Until when each node is spared.
    until: NodeTable<AtomicU64>,
}

impl IdleNodes {
    pub(in crate::coordinator) fn new(nodes: usize) -> Self {
        Self { origin: Instant::now(), until: NodeTable::new(nodes) }
    }

    fn micros(&self, time: Instant) -> u64 {
        u64::try_from(time.saturating_duration_since(self.origin).as_micros()).unwrap_or(u64::MAX)
    }

    /// Whether `node` has no subscribers at `now`.
    pub(in crate::coordinator) fn contains(&self, node: NodeNumber, now: Instant) -> bool {
        self.until[node.as_usize()].load(Ordering::Relaxed) > self.micros(now)
    }

    /// Records the promise that `node` has made in reply to a message sent at `sent_at`.
    pub(in crate::coordinator) fn insert(&self, node: NodeNumber, sent_at: Instant) {
        self.until[node.as_usize()].fetch_max(self.micros(sent_at + IDLE_PROMISE), Ordering::Relaxed);
    }
}
