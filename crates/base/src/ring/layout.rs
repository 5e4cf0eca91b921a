//! Everything that a ring is computed from. It is small enough to travel whole.

use serde::{Deserialize, Serialize};

use super::{NodeId, NodeNumber};

/// The description of a ring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// Sorted by number.
    pub nodes: Vec<RingNode>,
    /// The positions of each node.
    pub virtual_nodes: u32,
    /// How many nodes keep each slot; all if there are fewer.
    pub replication_factor: u16,
    /// The copies that lie elsewhere than the positions say.
    pub overrides: Overrides,
}

/// A node that keeps slots.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RingNode {
    /// Its number.
    pub number: NodeNumber,
    /// What its positions are hashed from.
    pub label: String,
    /// The nodes of one zone may fail together.
    pub zone: Option<String>,
}

/// Entries of the preference lists that name another node than the computed one. With all lists one behind the other, each
/// is the distance from the entry before, and the node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Overrides(pub(super) Vec<(usize, NodeNumber)>);

impl Layout {
    /// The ring of nodes without zones, numbered in this order.
    #[must_use]
    pub fn new(ids: &[NodeId], virtual_nodes: u32, replication_factor: u16) -> Self {
        let node =
            |(id, number): (&NodeId, u16)| RingNode { number: NodeNumber(number), label: id.to_string(), zone: None };
        let nodes = ids.iter().zip(0..).map(node).collect();
        Self { nodes, virtual_nodes, replication_factor, overrides: Overrides::default() }
    }

    /// Whether there is such a ring.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.nodes.is_sorted_by(|a, b| a.number < b.number) && self.replicas() > 0 && self.virtual_nodes > 0
    }

    /// The length of each preference list.
    pub(super) fn replicas(&self) -> usize {
        self.nodes.len().min(self.replication_factor.into())
    }

    /// One more than the largest number of a node.
    pub(super) fn number_limit(&self) -> usize {
        self.nodes.last().map_or(0, |node| node.number.as_usize() + 1)
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = NodeNumber> + Clone {
        self.nodes.iter().map(|node| node.number)
    }

    pub(super) fn has_node(&self, number: NodeNumber) -> bool {
        self.nodes.binary_search_by_key(&number, |node| node.number).is_ok()
    }

    /// Enters the overrides into the computed `lists`. One that would make a list invalid has no effect.
    pub(super) fn apply_overrides(&self, lists: &mut [NodeNumber]) {
        let (replicas, mut entry) = (self.replicas(), 0_usize);
        for &(distance, node) in &self.overrides.0 {
            entry = entry.saturating_add(distance);
            let list = lists.chunks_exact_mut(replicas).nth(entry / replicas);
            if let Some(list) = list.filter(|list| self.has_node(node) && !list.contains(&node)) {
                list[entry % replicas] = node;
            }
        }
    }
}

impl Overrides {
    /// Whether all copies lie where the positions say.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
