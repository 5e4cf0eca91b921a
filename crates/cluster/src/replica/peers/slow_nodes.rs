//! The nodes that are slow at present, as `node/pace` has found. This is only a preference; no rule depends on it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::SlowCause;
use smallvec::SmallVec;

/// The slow nodes, among which this one may be.
#[derive(Debug, Default)]
pub struct SlowNodes {
    /// So that nothing is locked while no node is slow.
    has_any: AtomicBool,
    causes: Mutex<VecMap<NodeNumber, SlowCause>>,
}

impl SlowNodes {
    /// Why `node` is slow, if it is.
    pub fn cause(&self, node: NodeNumber) -> Option<SlowCause> {
        self.causes.lock().get(&node).copied()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn contains(&self, node: NodeNumber) -> bool {
        !self.is_empty() && self.cause(node).is_some()
    }

    /// All of them, for choices that have to agree with each other.
    #[inline]
    pub(crate) fn all(&self) -> SmallVec<[NodeNumber; 4]> {
        if self.has_any.load(Ordering::Relaxed) {
            self.causes.lock().keys().copied().collect()
        } else {
            SmallVec::new()
        }
    }

    /// The first of `nodes` that is not slow, or else the first.
    pub(crate) fn best_of(&self, nodes: impl Iterator<Item = NodeNumber>) -> Option<NodeNumber> {
        nodes.min_by_key(|&node| self.contains(node))
    }

    /// Notes why `node` is slow, or that it is not. Returns whether that is a change.
    pub(crate) fn set(&self, node: NodeNumber, cause: Option<SlowCause>) -> bool {
        let mut causes = self.causes.lock();
        let before = match cause {
            Some(cause) => causes.insert(node, cause),
            None => causes.remove(&node),
        };
        self.has_any.store(!causes.is_empty(), Ordering::Relaxed);
        before != cause
    }
}
