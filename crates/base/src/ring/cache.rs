//! The rings that this process has computed last.
//!
//! A ring takes milliseconds to compute. During a change of members a node needs the next one for its own copies, for each peer
//! that copies from it, and for the switch, while clients wait.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::{HashRing, Layout};

/// How many rings are kept. With three replicas each takes about 100 KiB, and 4 KiB for each node.
const RINGS_MAX: usize = 8;

/// The newest comes first.
static RINGS: Mutex<VecDeque<(Layout, HashRing)>> = Mutex::new(VecDeque::new());

/// As [`HashRing::of`], but a ring that was computed lately is only copied.
pub fn cached_ring(layout: Layout) -> HashRing {
    if let Some((_, ring)) = RINGS.lock().iter().find(|(known, _)| *known == layout) {
        return ring.clone();
    }
    let ring = HashRing::of(&layout);
    let mut rings = RINGS.lock();
    rings.truncate(RINGS_MAX - 1);
    rings.push_front((layout, ring.clone()));
    ring
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{NodeId, RingFingerprint};

    #[test]
    fn each_layout_gets_its_own_ring_and_few_are_kept() {
        for virtual_nodes in (1..=10).chain([9, 1]) {
            let layout = Layout::new(&[NodeId::from("a")], virtual_nodes, 1);
            assert_eq!(RingFingerprint::of(&layout), cached_ring(layout).fingerprint());
        }
        assert_eq!(RINGS.lock().len(), RINGS_MAX);
    }
}
