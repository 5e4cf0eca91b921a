//! Zones: the replicas of a slot are spread over them as evenly as their sizes allow.
//!
//! That outranks equal shares. With three zones and N = 3 each zone has all keys, however few nodes it has.

use super::layout::Layout;
use super::{NodeNumber, SLOT_COUNT};
use crate::util::sort;

/// The zones of a ring, by index. Nodes without one are in the same.
pub(super) struct Zones {
    /// By node number.
    of_node: Vec<usize>,
    /// How many nodes each has.
    sizes: Vec<usize>,
}

impl Zones {
    pub(super) fn new(layout: &Layout) -> Self {
        let mut names: Vec<_> = layout.nodes.iter().map(|node| &node.zone).collect();
        sort::ascending(&mut names);
        names.dedup();
        let mut zones = Self { of_node: vec![0; layout.number_limit()], sizes: vec![0; names.len()] };
        for node in &layout.nodes {
            let zone = names.partition_point(|&name| *name < node.zone);
            zones.of_node[node.number.as_usize()] = zone;
            zones.sizes[zone] += 1;
        }
        zones
    }

    pub(super) fn count(&self) -> usize {
        self.sizes.len()
    }

    pub(super) fn size(&self, zone: usize) -> usize {
        self.sizes[zone]
    }

    pub(super) fn of(&self, node: NodeNumber) -> usize {
        self.of_node[node.as_usize()]
    }

    /// Whether `node` may be added to `list`: it is new there, and no zone with nodes left has fewer in it.
    #[inline]
    pub(super) fn admits(&self, list: &[NodeNumber], node: NodeNumber) -> bool {
        let listed = |zone| list.iter().filter(|&&other| self.of(other) == zone).count();
        let own = listed(self.of(node));
        own == 0
            || !list.contains(&node) && self.sizes.iter().enumerate().all(|(zone, &size)| listed(zone) >= own.min(size))
    }

    /// How many pairs of `list` share a zone. Lists that are spread evenly have the fewest.
    pub(super) fn crowding(&self, list: &[NodeNumber]) -> usize {
        let before =
            |place: usize| list[..place].iter().filter(|&&other| self.of(other) == self.of(list[place])).count();
        (1..list.len()).map(before).sum()
    }

    /// By zone, how many slots each of its nodes keeps if the shares are as equal as the zones allow.
    pub(super) fn mean_shares(&self, replicas: usize) -> Vec<usize> {
        let slots = usize::from(SLOT_COUNT);
        // Each zone has so many replicas of each slot, or one more.
        let fits = |&level: &usize| self.sizes.iter().map(|&size| size.min(level)).sum::<usize>() <= replicas;
        let level = (0..=replicas).rfind(fits).unwrap_or(0);
        let copies =
            |share: usize, size: usize| (share * size).clamp(size.min(level) * slots, size.min(level + 1) * slots);
        let is_enough =
            |&share: &usize| self.sizes.iter().map(|&size| copies(share, size)).sum::<usize>() >= replicas * slots;
        let share = (0..slots).find(is_enough).unwrap_or(slots);
        self.sizes.iter().map(|&size| copies(share, size).div_ceil(size)).collect()
    }
}
