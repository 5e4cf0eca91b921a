//! Watermarks: below which version a coordinator has committed everything.
//!
//! With each batch a coordinator sends its lowest uncommitted version. Everything of that incarnation below it is
//! committed, and so is everything of the node's earlier incarnations: a process that is gone reverts nothing.
//!
//! Every write checks a watermark, so that takes no lock. A watermark is two numbers, which must be of the same
//! incarnation. The order of the stores ensures that a reader which catches an update half-way finds *uncommitted*,
//! which is always safe: the record stays uncommitted a little longer.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, NodeTable};
use ringkv_base::version::{Hlc, Incarnation, Version};

/// One watermark per node of the cluster.
pub(crate) struct Watermarks {
    by_node: NodeTable<AtomicWatermark>,
}

/// Invariant: `incarnation` never falls, `lowest_uncommitted` never falls within one `incarnation`, and it is 0 from
/// before a new `incarnation` appears until that one's first value is there. Hence a value read between two equal
/// readings of `incarnation` belongs to that incarnation, or is 0.
#[derive(Default)]
struct AtomicWatermark {
    incarnation: AtomicU64,
    lowest_uncommitted: AtomicU64,
    /// Serialises writers.
    write_lock: Mutex<()>,
}

impl Watermarks {
    /// Watermarks of `nodes` nodes, which commit nothing yet.
    pub(crate) fn new(nodes: usize) -> Self {
        Self { by_node: NodeTable::new(nodes) }
    }

    /// Raises the watermark of a node. An older one changes nothing.
    pub(crate) fn advance(&self, node: NodeNumber, incarnation: Incarnation, lowest_uncommitted: Hlc) {
        self.by_node[node.as_usize()].advance(incarnation.get(), lowest_uncommitted.0);
    }

    /// Whether the watermark of its coordinator has committed `version`.
    pub(crate) fn is_committed(&self, version: Version) -> bool {
        self.by_node[version.node().as_usize()].is_committed(version.incarnation().get(), version.hlc().0)
    }
}

impl AtomicWatermark {
    fn advance(&self, incarnation: u64, lowest_uncommitted: u64) {
        let _guard = self.write_lock.lock();
        let known = self.incarnation.load(Ordering::Relaxed);
        if incarnation < known {
            return;
        }
        if incarnation > known {
            self.lowest_uncommitted.store(0, Ordering::Release);
            self.incarnation.store(incarnation, Ordering::Release);
        }
        if lowest_uncommitted > self.lowest_uncommitted.load(Ordering::Relaxed) {
            self.lowest_uncommitted.store(lowest_uncommitted, Ordering::Release);
        }
    }

    fn is_committed(&self, incarnation: u64, hlc: u64) -> bool {
        let before = self.incarnation.load(Ordering::Acquire);
        if incarnation != before {
            return incarnation < before;
        }
        let lowest_uncommitted = self.lowest_uncommitted.load(Ordering::Acquire);
        hlc < lowest_uncommitted && self.incarnation.load(Ordering::Relaxed) == before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(hlc: u64, node: u16, incarnation: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation))
    }

    fn advance(watermarks: &Watermarks, node: u16, incarnation: u64, lowest_uncommitted: u64) {
        watermarks.advance(NodeNumber(node), Incarnation::new(incarnation), Hlc(lowest_uncommitted));
    }

    #[test]
    fn a_watermark_commits_what_lies_below_it_of_its_node_and_incarnation() {
        let watermarks = Watermarks::new(2);
        advance(&watermarks, 1, 5, 10);
        assert!(watermarks.is_committed(version(9, 1, 5)));
        assert!(!watermarks.is_committed(version(10, 1, 5)));
        assert!(!watermarks.is_committed(version(9, 0, 5)));
        assert!(!watermarks.is_committed(version(9, 1, 6)));
    }

    #[test]
    fn a_newer_incarnation_commits_the_older_ones_and_begins_at_nothing() {
        let watermarks = Watermarks::new(1);
        advance(&watermarks, 0, 5, 1000);
        advance(&watermarks, 0, 6, 0);
        assert!(watermarks.is_committed(version(u64::MAX, 0, 5)));
        assert!(!watermarks.is_committed(version(1, 0, 6)));
    }

    #[test]
    fn older_watermarks_are_ignored() {
        let watermarks = Watermarks::new(1);
        advance(&watermarks, 0, 5, 10);
        advance(&watermarks, 0, 4, 1000);
        advance(&watermarks, 0, 5, 3);
        assert!(watermarks.is_committed(version(9, 0, 5)));
        assert!(!watermarks.is_committed(version(11, 0, 5)));
    }

    #[test]
    fn a_node_that_joins_later_has_a_watermark() {
        let watermarks = Watermarks::new(1);
        assert!(!watermarks.is_committed(version(1, 700, 5)));
        advance(&watermarks, 700, 5, 10);
        assert!(watermarks.is_committed(version(1, 700, 5)));
    }
}
