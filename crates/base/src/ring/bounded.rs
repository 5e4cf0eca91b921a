//! Which nodes keep a slot: the first ones clockwise that have room for it.
//!
//! Virtual nodes alone leave the shares uneven, more so the more nodes there are: of 100 with 256 positions each, one is
//! primary for 1.23 times the mean of the slots. So a node takes no more than 1.05 times the mean, and what does not fit
//! goes to the next node clockwise (Mirrokni, Thorup and Zadimoghaddam: "Consistent Hashing with Bounded Loads", 2018).
//! Two things are bounded: for how many slots a node is primary, which decides how much clients send to it, and how many
//! it keeps in all, which decides its memory. All primaries are chosen first. A node that is passed over as primary
//! mostly stays further back in the same list, and then no data lies elsewhere than it would without a bound.
//!
//! The price is that a node that joins or leaves also moves some of what had not fitted: with 256 positions and N = 3 up
//! to 1.2 times the least possible for 200 nodes. With N = 1 there is no list to stay in: up to 1.25 times for 50 nodes,
//! 1.45 times for 100 (`ringkv ring --simulate`). A running cluster puts such moves off (`transition.rs`).

use super::hash_ring::VirtualNode;
use super::layout::Layout;
use super::zones::Zones;
use super::{NodeNumber, SLOT_COUNT, Slot, Token};

/// The name of this rule in a ring's fingerprint: nodes that place keys by another rule have another fingerprint.
pub(super) const RULE: &[u8] = b"bounded loads 21/20";
/// The largest share that a node takes, relative to the mean, as a fraction.
const BOUND: (usize, usize) = (21, 20);
/// A zone lags if it has less than was due so many slots before.
const ZONE_LAG_SLOTS: usize = 400;

/// The most slots that a node may keep if each slot is kept by `replicas` of `node_count` nodes.
pub(super) fn capacity(replicas: usize, node_count: usize) -> usize {
    (usize::from(SLOT_COUNT) * replicas * BOUND.0).div_ceil(node_count * BOUND.1)
}

/// The preference lists of all slots, one behind the other.
pub(super) fn preference_lists(positions: &[VirtualNode], layout: &Layout) -> Box<[NodeNumber]> {
    match Zones::new(layout) {
        zones if zones.count() > 1 => lists_across_zones(positions, layout, &zones),
        _ => lists_in_one_zone(positions, layout.nodes.len(), layout.replicas()),
    }
}

/// Each further replica is the first node clockwise that the zones admit and that has room, or else the least overfull.
/// A zone that lags behind its share goes first: it gets few replicas of a slot, so it could not make up for that at the end.
fn lists_across_zones(positions: &[VirtualNode], layout: &Layout, zones: &Zones) -> Box<[NodeNumber]> {
    let means = zones.mean_shares(layout.replicas());
    let capacity = |node| (means[zones.of(node)] * BOUND.0).div_ceil(BOUND.1);
    let primaries: Vec<NodeNumber> = primaries(positions, layout.nodes.len()).collect();
    let (mut lists, mut kept) = (Vec::new(), vec![0; layout.number_limit()]);
    let mut listed = vec![0; zones.count()];
    for primary in &primaries {
        kept[primary.as_usize()] += 1;
    }
    for ((slot, clockwise), primary) in walks(positions).zip(primaries) {
        let start = lists.len();
        lists.push(primary);
        let due = slot.as_usize().saturating_sub(ZONE_LAG_SLOTS);
        let lags = |zone: usize| listed[zone] < means[zone] * due / usize::from(SLOT_COUNT) * zones.size(zone);
        let any_lags = (0..zones.count()).any(lags);
        for _ in 1..layout.replicas() {
            let admits = |node| zones.admits(&lists[start..], node);
            let is_urgent = |node| lags(zones.of(node)) && admits(node);
            let has_urgent = any_lags && layout.numbers().any(is_urgent);
            let is_admitted = |&node: &NodeNumber| if has_urgent { is_urgent(node) } else { admits(node) };
            let excess = |node: NodeNumber| (kept[node.as_usize()] + 1_usize).saturating_sub(capacity(node));
            let excesses = || layout.numbers().filter(is_admitted).map(excess);
            let least = excesses().find(|&excess| excess == 0).or_else(|| excesses().min());
            let next = clockwise.clone().filter(is_admitted).find(|&node| Some(excess(node)) == least);
            let next = next.expect("there are at least as many nodes as replicas");
            kept[next.as_usize()] += 1;
            lists.push(next);
        }
        lists[start..].iter().for_each(|&node| listed[zones.of(node)] += 1);
    }
    lists.into_boxed_slice()
}

fn lists_in_one_zone(positions: &[VirtualNode], node_count: usize, replicas: usize) -> Box<[NodeNumber]> {
    let mut room = FreeCapacity::new(positions, replicas, node_count);
    let primaries: Vec<NodeNumber> = primaries(positions, node_count).collect();
    for &primary in &primaries {
        room.assign(primary);
    }
    let mut lists = Vec::with_capacity(primaries.len() * replicas);
    // For each node, the last slot that it was chosen for. Saves a search through the list at every step.
    let mut taken_for = vec![None; number_limit(positions)];
    for ((slot, clockwise), primary) in walks(positions).zip(primaries) {
        lists.push(primary);
        taken_for[primary.as_usize()] = Some(slot);
        // Towards the end too few nodes may have room for any bound to hold (where N is near the number of nodes).
        let bounded = room.free_nodes >= replicas;
        let others = clockwise
            .filter(|&node| !bounded || room.of(node) > 0)
            .filter(|node| taken_for[node.as_usize()].replace(slot) != Some(slot))
            .take(replicas - 1);
        let start = lists.len();
        lists.extend(others);
        for &node in &lists[start..] {
            room.assign(node);
        }
    }
    assert_eq!(lists.len(), usize::from(SLOT_COUNT) * replicas, "every slot found its replicas");
    lists.into_boxed_slice()
}

/// The primary of each slot. There always is one, because together the nodes have room for more than all slots.
fn primaries(positions: &[VirtualNode], node_count: usize) -> impl Iterator<Item = NodeNumber> {
    let mut room = FreeCapacity::new(positions, 1, node_count);
    walks(positions).filter_map(move |(_, mut clockwise)| {
        let primary = clockwise.find(|&node| room.of(node) > 0)?;
        room.assign(primary);
        Some(primary)
    })
}

/// Each slot, with the nodes of all positions from there once around the ring. The tokens of the slots ascend, so none is searched for.
fn walks(positions: &[VirtualNode]) -> impl Iterator<Item = (Slot, impl Iterator<Item = NodeNumber> + Clone)> {
    let mut passed = 0;
    Slot::all().map(move |slot| {
        let token = Token::of_slot(slot);
        while passed < positions.len() && positions[passed].token < token {
            passed += 1;
        }
        let (before, after) = positions.split_at(passed);
        (slot, after.iter().chain(before).map(|position| position.node))
    })
}

/// One more than the largest number of a node.
fn number_limit(positions: &[VirtualNode]) -> usize {
    positions.iter().map(|position| position.node.as_usize() + 1).max().unwrap_or_default()
}

/// How many more slots each node takes.
struct FreeCapacity {
    left: Vec<usize>,
    /// How many nodes have room left.
    free_nodes: usize,
}

impl FreeCapacity {
    fn new(positions: &[VirtualNode], replicas: usize, node_count: usize) -> Self {
        Self { left: vec![capacity(replicas, node_count); number_limit(positions)], free_nodes: node_count }
    }

    fn of(&self, node: NodeNumber) -> usize {
        self.left[node.as_usize()]
    }

    fn assign(&mut self, node: NodeNumber) {
        let left = &mut self.left[node.as_usize()];
        if *left == 1 {
            self.free_nodes -= 1;
        }
        *left = left.saturating_sub(1);
    }
}
