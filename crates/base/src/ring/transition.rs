//! From one ring to the next with few moves.
//!
//! The bound on loads makes a join or a leave move some slots between other nodes, the more the larger the ring is. So the
//! computed ring is only the *target*. What must move does, then as much toward the target as a budget allows, and the rest
//! stays where it is, as [`Overrides`] that later changes work off.

use super::zones::Zones;
use super::{HashRing, Layout, NodeNumber, Overrides, Slot};

/// How many copies may move for each hundred that must.
const BUDGET_PERCENT: usize = 105;
/// How many slots a node may keep for each thousand that the fullest one of its zone has in the target.
const LOAD_PER_MILLE: usize = 1005;
/// Overrides travel with each epoch, in about 8 bytes each. More are worked off whatever the budget says.
const OVERRIDES_MAX: usize = 1500;

impl Layout {
    /// The overrides with which this ring follows `before`. The `pinned` slots move only if their nodes leave, or zones require it.
    #[must_use]
    pub fn overrides_after(&self, before: &Self, pinned: &[Slot]) -> Overrides {
        if (self.replicas(), self.virtual_nodes) != (before.replicas(), before.virtual_nodes) {
            return Overrides::default();
        }
        if self.nodes == before.nodes {
            return before.overrides.clone();
        }
        let target = HashRing::of(&Self { overrides: Overrides::default(), ..self.clone() });
        let mut plan = Plan { pinned, ..Plan::new(self, before, &target) };
        let joined = self.numbers().filter(|node| plan.is_new[node.as_usize()]);
        let means = plan.zones.mean_shares(self.replicas());
        let (holes, shares) = (plan.holes(), joined.map(|node| means[plan.zones.of(node)] - 1).sum());
        let budget = holes.max(shares) * BUDGET_PERCENT / 100;
        plan.fill_holes();
        // Without a budget the nodes are the same, and the shares stay as they are.
        if budget > 0 || plan.moves > 0 {
            plan.approach(|plan, from, to| plan.is_overfull(from) && plan.is_new[to.as_usize()] && plan.has_room(to));
            plan.approach(|plan, from, to| plan.is_overfull(from) && plan.has_room(to));
            plan.relieve();
            plan.approach(|plan, _, to| plan.moves < budget && plan.is_new[to.as_usize()] && plan.has_room(to));
            while plan
                .approach(|plan, _, to| (plan.moves < budget || plan.misplaced > OVERRIDES_MAX) && plan.has_room(to))
            {
            }
            plan.approach(|plan, _, _| plan.misplaced > OVERRIDES_MAX);
        }
        plan.overrides()
    }
}

/// A placement on its way to the target.
struct Plan<'a> {
    layout: &'a Layout,
    target: &'a HashRing,
    zones: Zones,
    pinned: &'a [Slot],
    /// By slot, its replicas in any order.
    lists: Vec<Vec<NodeNumber>>,
    /// The slots whose replicas were not those of the target at first. No other slot changes.
    differing: Vec<Slot>,
    /// By node, how many slots it keeps.
    loads: Vec<usize>,
    /// By node, whether it kept none before.
    is_new: Vec<bool>,
    /// By zone, how many slots a node may keep.
    limits: Vec<usize>,
    /// How many copies were moved, and how many are not in the target.
    moves: usize,
    misplaced: usize,
}

impl<'a> Plan<'a> {
    /// The placement of `before` without the nodes that have left. A replacement has the copies of the one with its label.
    fn new(layout: &'a Layout, before: &Layout, target: &'a HashRing) -> Self {
        let mut heirs = vec![None; before.number_limit()];
        for old in &before.nodes {
            heirs[old.number.as_usize()] = layout.nodes.iter().find(|new| new.label == old.label).map(|new| new.number);
        }
        let (ring, zones, shares) = (HashRing::of(before), Zones::new(layout), target.shares());
        let list = |slot| ring.preference_list(slot).iter().filter_map(|node| heirs[node.as_usize()]).collect();
        let lists: Vec<Vec<_>> = Slot::all().map(list).collect();
        let (mut loads, mut limits, mut misplaced) = (vec![0; layout.number_limit()], vec![0; zones.count()], 0);
        let mut differing = Vec::new();
        for (slot, list) in Slot::all().zip(&lists) {
            let misplaced_before = misplaced;
            for &node in list {
                loads[node.as_usize()] += 1;
                misplaced += usize::from(!target.preference_list(slot).contains(node));
            }
            if misplaced > misplaced_before || list.len() < target.replicas() {
                differing.push(slot);
            }
        }
        for node in layout.numbers() {
            let (share, limit) = (shares[node.as_usize()], &mut limits[zones.of(node)]);
            *limit = (usize::from(share.primary_slots + share.replica_slots) * LOAD_PER_MILLE / 1000).max(*limit);
        }
        let mut is_new = vec![true; loads.len()];
        heirs.iter().flatten().for_each(|node| is_new[node.as_usize()] = false);
        Self { layout, target, zones, pinned: &[], lists, differing, loads, is_new, limits, moves: 0, misplaced }
    }

    fn holes(&self) -> usize {
        self.lists.iter().map(|list| self.layout.replicas() - list.len()).sum()
    }

    fn has_room(&self, node: NodeNumber) -> bool {
        self.loads[node.as_usize()] < self.limits[self.zones.of(node)]
    }

    fn is_overfull(&self, node: NodeNumber) -> bool {
        self.loads[node.as_usize()] > self.limits[self.zones.of(node)]
    }

    fn list(&self, slot: Slot) -> &[NodeNumber] {
        &self.lists[slot.as_usize()]
    }

    fn wanted(&self, slot: Slot) -> &'a [NodeNumber] {
        self.target.preference_list(slot).as_slice()
    }

    fn add(&mut self, slot: Slot, node: NodeNumber) {
        self.lists[slot.as_usize()].push(node);
        self.loads[node.as_usize()] += 1;
        self.misplaced += usize::from(!self.wanted(slot).contains(&node));
        self.moves += 1;
    }

    fn remove(&mut self, slot: Slot, node: NodeNumber) {
        self.lists[slot.as_usize()].retain(|&other| other != node);
        self.loads[node.as_usize()] -= 1;
        self.misplaced -= usize::from(!self.wanted(slot).contains(&node));
    }

    /// Whether `to` may take the place of `from` among the replicas of `slot`.
    fn may_move(&self, slot: Slot, from: NodeNumber, to: NodeNumber) -> bool {
        let others: Vec<_> = self.list(slot).iter().copied().filter(|&node| node != from).collect();
        from != to && !self.pinned.contains(&slot) && self.zones.admits(&others, to)
    }

    /// Gives each slot all its replicas, and spreads them over the zones.
    fn fill_holes(&mut self) {
        for slot in self.differing.clone() {
            let wanted = self.wanted(slot);
            while self.list(slot).len() < wanted.len() {
                let admitted = self.layout.numbers().filter(|&node| self.zones.admits(self.list(slot), node));
                let rank =
                    |&node: &NodeNumber| (!self.has_room(node), !wanted.contains(&node), self.loads[node.as_usize()]);
                self.add(slot, admitted.min_by_key(rank).expect("there are at least as many nodes as replicas"));
            }
            if self.zones.crowding(self.list(slot)) > self.zones.crowding(wanted) {
                let list = self.list(slot).to_vec();
                missing(&list, wanted).for_each(|node| self.remove(slot, node));
                missing(wanted, &list).for_each(|node| self.add(slot, node));
            }
        }
    }

    /// Makes the moves toward the target that are wanted, given the nodes from and to which. Returns whether there were any.
    fn approach(&mut self, is_wanted: impl Fn(&Self, NodeNumber, NodeNumber) -> bool) -> bool {
        let before = self.moves;
        for slot in self.differing.clone() {
            loop {
                let (list, wanted) = (self.list(slot), self.wanted(slot));
                let next = (missing(list, wanted).flat_map(|from| missing(wanted, list).map(move |to| (from, to))))
                    .find(|&(from, to)| is_wanted(self, from, to) && self.may_move(slot, from, to));
                let Some((from, to)) = next else { break };
                self.remove(slot, from);
                self.add(slot, to);
            }
        }
        self.moves > before
    }

    /// Moves what overfull nodes have too much to the emptiest ones. They have more than in the target, so some of it is
    /// misplaced anyway.
    fn relieve(&mut self) {
        for slot in self.differing.clone() {
            let Some(from) = missing(self.list(slot), self.wanted(slot)).find(|&node| self.is_overfull(node)) else {
                continue;
            };
            let takers = self.layout.numbers().filter(|&to| self.has_room(to) && self.may_move(slot, from, to));
            if let Some(to) = takers.min_by_key(|node| self.loads[node.as_usize()]) {
                self.remove(slot, from);
                self.add(slot, to);
            }
        }
    }

    fn overrides(&self) -> Overrides {
        let (mut overrides, mut last) = (Vec::new(), 0);
        for &slot in &self.differing {
            let (list, wanted) = (self.list(slot), self.wanted(slot));
            let places = (0..wanted.len()).filter(|&place| !list.contains(&wanted[place]));
            for (place, node) in places.zip(missing(list, wanted)) {
                let entry = slot.as_usize() * wanted.len() + place;
                overrides.push((entry - std::mem::replace(&mut last, entry), node));
            }
        }
        Overrides(overrides)
    }
}

/// Those of `nodes` that are not among `others`.
fn missing(nodes: &[NodeNumber], others: &[NodeNumber]) -> impl Iterator<Item = NodeNumber> {
    nodes.iter().copied().filter(|node| !others.contains(node))
}

#[cfg(test)]
#[path = "transition_tests.rs"]
mod tests;
