//! The links that are down although both their nodes run, as behind a wrong firewall rule or with a stale address.
//!
//! A wait queue or a proposer has to hear from all nodes and to answer all. So among the replicas of a key, all nodes prefer
//! one with the fewest *broken* links. With three copies and one such link, there is always one without any.
//! This is only a preference; no rule of consistency depends on it. The table of slow nodes cannot hold it, since it is about pairs.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_peer::{Health, LinkReport};

/// Links, each by the node that dials and its peer.
type Links = BTreeSet<(NodeNumber, NodeNumber)>;

/// The broken links of the cluster, as far as the reports of this node's peers show them.
#[derive(Debug, Default)]
pub struct BrokenLinks {
    /// So that nothing is locked while no link is broken.
    has_any: AtomicBool,
    /// Those of the last two rounds of reports. The links of a node that starts or dies change one by one, so one round proves nothing.
    confirmed: Mutex<Links>,
    last_round: Mutex<Links>,
}

/// How well another node is linked, as one node sees it. The least is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct LinkRank {
    cannot_answer: bool,
    /// The number of nodes with which it has a broken link, in either direction.
    separated_from: usize,
}

impl BrokenLinks {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Whether `from` cannot dial `to`. Then it sends that node no writes, results or wake-ups.
    #[inline]
    pub(crate) fn contains(&self, from: NodeNumber, to: NodeNumber) -> bool {
        !self.is_empty() && self.confirmed.lock().contains(&(from, to))
    }

    /// Whether some node cannot dial `node`.
    pub fn has_any_to(&self, node: NodeNumber) -> bool {
        !self.is_empty() && self.confirmed.lock().iter().any(|&(_, to)| to == node)
    }

    /// The rank of `node` for the requests of the node `own`.
    #[inline]
    pub(crate) fn rank(&self, node: NodeNumber, own: NodeNumber) -> LinkRank {
        if self.is_empty() { LinkRank::default() } else { rank(&self.confirmed.lock(), node, own) }
    }

    /// Takes one round of reports, among which is this node's own. Returns whether the broken links have changed.
    pub(crate) fn take_reports(&self, reports: &[(NodeNumber, LinkReport)]) -> bool {
        let found = find(reports);
        let confirmed = &std::mem::replace(&mut *self.last_round.lock(), found.clone()) & &found;
        let mut known = self.confirmed.lock();
        self.has_any.store(!confirmed.is_empty(), Ordering::Relaxed);
        std::mem::replace(&mut *known, confirmed) != *known
    }
}

/// The links that are down, and lead to a node that has reported or that another one finds alive.
fn find(reports: &[(NodeNumber, LinkReport)]) -> Links {
    let entries = reports.iter().flat_map(|(from, report)| report.0.iter().map(|&(to, health)| (*from, to, health)));
    let down = entries.filter(|&(.., health)| health == Health::Down).map(|(from, to, _)| (from, to));
    let mut running: BTreeSet<NodeNumber> = down.clone().map(|(_, to)| to).collect();
    running.retain(|node| reports.iter().any(|(_, report)| report.0.iter().all(|(listed, _)| listed != node)));
    down.filter(|(_, to)| running.contains(to)).collect()
}

#[cold]
fn rank(links: &Links, node: NodeNumber, own: NodeNumber) -> LinkRank {
    let counts = |&&(from, to): &&(NodeNumber, NodeNumber)| from == node || to == node && !links.contains(&(to, from));
    LinkRank { cannot_answer: links.contains(&(node, own)), separated_from: links.iter().filter(counts).count() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeNumber = NodeNumber(0);
    const B: NodeNumber = NodeNumber(1);
    const C: NodeNumber = NodeNumber(2);

    fn down(from: NodeNumber, to: &[NodeNumber]) -> (NodeNumber, LinkReport) {
        (from, LinkReport(to.iter().map(|&node| (node, Health::Down)).collect()))
    }

    /// The node that `own` prefers after these reports.
    fn choice(own: NodeNumber, reports: &[(NodeNumber, LinkReport)]) -> Option<NodeNumber> {
        [A, B, C].into_iter().min_by_key(|&node| rank(&find(reports), node, own))
    }

    #[test]
    fn all_nodes_prefer_the_third_one_whether_a_link_is_down_one_way_or_both() {
        assert_eq!(choice(A, &[down(A, &[B]), down(C, &[])]), Some(C));
        assert_eq!(choice(B, &[down(B, &[A]), down(C, &[])]), Some(C));
        for own in [B, C] {
            assert_eq!(choice(own, &[down(A, &[B]), down(B, &[]), down(C, &[])]), Some(C));
        }
        assert_eq!(choice(C, &[down(A, &[B]), down(B, &[A]), down(C, &[])]), Some(C));
    }

    #[test]
    fn a_node_that_none_can_dial_prefers_itself() {
        assert_eq!(choice(B, &[down(A, &[B]), down(B, &[]), down(C, &[B])]), Some(B));
    }

    #[test]
    fn the_links_to_a_node_that_is_dead_or_hangs_are_not_broken() {
        assert!(find(&[down(A, &[B]), down(C, &[B])]).is_empty());
        assert!(find(&[down(A, &[B]), (C, LinkReport(vec![(B, Health::Suspect)]))]).is_empty());
    }

    #[test]
    fn a_link_is_broken_after_two_rounds_and_whole_after_one() {
        let links = BrokenLinks::default();
        let round = |to: &[NodeNumber]| (links.take_reports(&[down(A, to), down(C, &[])]), links.contains(A, B));
        assert_eq!(
            [&[B][..], &[B], &[B], &[]].map(round),
            [(false, false), (true, true), (false, true), (true, false)]
        );
    }
}
