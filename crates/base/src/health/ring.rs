//! The ring of a running cluster, computed again from what a node reports.

use std::collections::BTreeSet;

use super::node_report::NodeReport;
use super::placement::Placement;
use crate::config::{NODES_MAX, VIRTUAL_NODES};
use crate::hash_tags::HashTags;
use crate::ring::{HashRing, Layout, NodeId, NodeNumber};
use crate::util::vec_map::VecMap;

/// The ranges of slots that have the same replicas: how many slots, and the rows of the replicas.
pub(super) type Ring = Vec<(u16, Vec<usize>)>;

/// The ring of the nodes `ids` and their places on it; `None` if this program computes another one than they do.
#[must_use]
pub fn reported_ring(report: &NodeReport, ids: &BTreeSet<&str>) -> Option<(HashRing, Placement)> {
    let by_names = || {
        let ids: Vec<NodeId> = ids.iter().take(NODES_MAX).map(|id| NodeId::from(*id)).collect();
        let layout = Layout::new(&ids, report.virtual_nodes, report.replication_factor);
        Placement {
            numbers: layout.nodes.iter().map(|node| (node.label.clone(), node.number)).collect(),
            layout,
            hash_tags: HashTags::default(),
        }
    };
    let placement = report.placement.clone().unwrap_or_else(by_names);
    let layout = &placement.layout;
    if !layout.is_valid() || layout.nodes.len() > NODES_MAX || u64::from(layout.virtual_nodes) > VIRTUAL_NODES.max {
        return None;
    }
    let ring = HashRing::of(layout);
    (ring.fingerprint().to_string() == report.ring_fingerprint).then_some((ring, placement))
}

/// The [`reported_ring`], with a row for each of `ids` in their order.
pub(super) fn ring(report: &NodeReport, ids: &BTreeSet<&str>) -> Option<Ring> {
    let (ring, Placement { numbers, .. }) = reported_ring(report, ids)?;
    let rows: VecMap<NodeNumber, usize> =
        ids.iter().zip(0..).filter_map(|(&id, row)| Some((*numbers.get(id)?, row))).collect();
    let rows_of = |nodes: &[NodeNumber]| nodes.iter().filter_map(|node| rows.get(node).copied()).collect();
    Some(ring.ranges().map(|(first, last, list)| (last.number() - first.number() + 1, rows_of(&list))).collect())
}

/// How many slots have such replicas.
pub(super) fn count_slots(ring: &Ring, is_counted: impl Fn(&[usize]) -> bool) -> u16 {
    ring.iter().filter(|(_, rows)| is_counted(rows)).map(|(slots, _)| slots).sum()
}
