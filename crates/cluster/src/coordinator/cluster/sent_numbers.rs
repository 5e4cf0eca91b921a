//! Counts the messages for subscribers that this node has had for each other one.

use parking_lot::{Mutex, MutexGuard};
use ringkv_base::pubsub::Lane;
use ringkv_base::ring::{NodeNumber, NodeTable};

/// For each node and lane, the position of the last message.
pub(in crate::coordinator) struct SentNumbers(NodeTable<[Mutex<u64>; Lane::ALL.len()]>);

impl SentNumbers {
    pub(in crate::coordinator) fn new(nodes: usize) -> Self {
        Self(NodeTable::new(nodes))
    }

    /// The position of the last message for `node`. Whoever sends in that lane holds the lock meanwhile, so that the
    /// numbers leave in their order.
    #[inline]
    pub(super) fn lock(&self, node: NodeNumber, lane: Lane) -> MutexGuard<'_, u64> {
        self.0[node.as_usize()][lane as usize].lock()
    }
}
