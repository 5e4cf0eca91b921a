//! Counts the messages for subscribers that this node has had for each other one.

use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::pubsub::Lane;
use ringkv_base::ring::{NodeNumber, NodeTable};

/// How far the messages for each node have come in each lane.
pub(in crate::coordinator) struct SentNumbers {
    lanes: NodeTable<[SentLane; Lane::ALL.len()]>,
    /// Locked while messages are handed to a third node, so that none overtakes those that a link has held.
    pub(super) relaying: Mutex<()>,
}

#[derive(Default)]
struct SentLane {
    last: Mutex<u64>,
    deposited: AtomicU64,
}

impl SentNumbers {
    pub(in crate::coordinator) fn new(nodes: usize) -> Self {
        Self { lanes: NodeTable::new(nodes), relaying: Mutex::default() }
    }

    /// The position of the last message for `node`. Whoever sends in that lane holds the lock meanwhile, so that the
    /// numbers leave in their order.
    #[inline]
    pub(super) fn lock(&self, node: NodeNumber, lane: Lane) -> MutexGuard<'_, u64> {
        self.lanes[node.as_usize()][lane as usize].last.lock()
    }

    /// The highest position that third nodes are known to keep for `node`.
    pub(super) fn deposited(&self, node: NodeNumber, lane: Lane) -> &AtomicU64 {
        &self.lanes[node.as_usize()][lane as usize].deposited
    }
}
