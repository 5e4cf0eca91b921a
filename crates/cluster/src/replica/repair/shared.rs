//! The slots that this node shares with each peer, in the groups by which the two compare them.

use ringkv_base::ring::{HashRing, NodeNumber, Slot};
use ringkv_peer::DigestScope;

/// The slots that this node shares with each other node, in order. Both nodes compute the same from the ring.
#[derive(Debug)]
pub(in crate::replica) struct SharedSlots(Box<[Box<[Slot]>]>);

impl SharedSlots {
    pub(in crate::replica) fn new(ring: &HashRing, own: NodeNumber) -> Self {
        let mut shared = vec![Vec::new(); ring.shares().len()];
        for slot in Slot::all() {
            let replicas = ring.preference_list(slot);
            if replicas.contains(own) {
                replicas.iter().filter(|&&node| node != own).for_each(|node| shared[node.as_usize()].push(slot));
            }
        }
        Self(shared.into_iter().map(Vec::into_boxed_slice).collect())
    }

    /// The slots shared with `peer`; none if `peer` is this node.
    pub(in crate::replica) fn with(&self, peer: NodeNumber) -> &[Slot] {
        self.0.get(peer.as_usize()).map_or(&[], |slots| slots)
    }

    /// The shared slots in one group.
    pub(super) fn group(&self, peer: NodeNumber, group: u8) -> &[Slot] {
        let slots = self.with(peer);
        let begin = slots.partition_point(|&slot| DigestScope::group_of(slot) < group);
        let end = slots.partition_point(|&slot| DigestScope::group_of(slot) <= group);
        &slots[begin..end]
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeId;

    use super::*;

    #[test]
    fn two_nodes_name_the_same_slots_in_the_same_groups() {
        let ids = ["a", "b", "c", "d", "e"].map(NodeId::from);
        let ring = HashRing::new(&ids, 16, 3);
        let of = |own| SharedSlots::new(&ring, NodeNumber(own));
        let (one, other) = (of(1), of(4));
        assert_eq!(one.with(NodeNumber(4)), other.with(NodeNumber(1)));
        assert!(!one.with(NodeNumber(4)).is_empty() && one.with(NodeNumber(1)).is_empty());
        let groups = (0..DigestScope::GROUPS).flat_map(|group| one.group(NodeNumber(4), group));
        assert!(groups.eq(one.with(NodeNumber(4))));
        assert!(one.group(NodeNumber(4), 3).iter().all(|slot| (384..512).contains(&slot.number())));
    }
}
