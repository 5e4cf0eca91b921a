//! Whether a node can stop without taking the quorum from any key.
//!
//! The node's own view counts, which needs no name to be resolved, and so does that of each other node that answers: one of them
//! may not reach a node that this one does. A stop is not held up where waiting would not help: if all others count, as with W = N, if the keys have lost their quorum already, or if all nodes are being stopped.

use std::collections::BTreeSet;

use super::Survey;
use super::node_report::{NodeReport, NodeState};
use super::ring::{count_slots, ring};

/// With the name of a node, the channel whose subscriber says that this node is about to stop. That can end the wait of the
/// other nodes, so it takes the permission for SHUTDOWN.
pub const STOPPING_CHANNEL_PREFIX: &str = "__ringkv__:stopping:";

/// Whether the other nodes that still run are all `stopping`, so that the whole cluster is being stopped.
#[must_use]
pub fn do_all_stop(own: &NodeReport, stopping: &BTreeSet<String>) -> bool {
    let mut running = own.peers.iter().filter(|(_, peer)| peer.state != NodeState::Down).peekable();
    running.peek().is_some() && running.all(|(id, _)| stopping.contains(id))
}

/// The nodes that do not count, if the node of `own` has to wait for one of them. Empty if it can stop. Among nodes that are
/// `stopping` together, the one whose name sorts last goes first.
#[must_use]
pub fn awaited_before_stop<'a>(own: &'a NodeReport, survey: &Survey, stopping: &BTreeSet<String>) -> Vec<&'a str> {
    let is_impaired = |report: &&NodeReport| report.slots_syncing > 0 || report.disk_trouble.is_some();
    let impaired: BTreeSet<&str> = survey.reports.values().filter(is_impaired).map(|report| &*report.id).collect();
    let ids: BTreeSet<&str> = own.names().collect();
    let goes_first = |id: &str| stopping.contains(id) && id > own.id.as_str();
    let may_stay = |id: &str| id != own.id && !impaired.contains(id) && !goes_first(id);
    let (own_row, ring) = (ids.iter().position(|id| *id == own.id), ring(own, &ids));
    let needed = usize::from(own.write_quorum.max(own.read_quorum));
    let has_quorum = |rows: &[usize], counts: &[bool]| rows.iter().filter(|&&row| counts[row]).count() >= needed;
    let missed_by = |viewer: &NodeReport| {
        // A node that is slow or catching up is expected to count soon, but is not relied on.
        let is_up: Vec<bool> = ids.iter().map(|id| viewer.view_of(id) != Some(NodeState::Down)).collect();
        let stays = |id: &str| may_stay(id) && (id == viewer.id || viewer.view_of(id) == Some(NodeState::Alive));
        let stays_by_row: Vec<bool> = ids.iter().map(|id| stays(id)).collect();
        let loses_quorum = |rows: &[usize]| {
            own_row.is_some_and(|row| rows.contains(&row))
                && has_quorum(rows, &is_up)
                && !has_quorum(rows, &stays_by_row)
        };
        if ring.as_ref().is_some_and(|ring| count_slots(ring, loses_quorum) == 0) {
            return Vec::new();
        }
        ids.iter().copied().filter(|id| *id != own.id && !stays(id)).collect()
    };
    if impaired.contains(&*own.id) {
        return Vec::new();
    }
    let others = survey.reports.values().filter(|report| report.epoch == own.epoch && may_stay(&report.id));
    let awaited: BTreeSet<&str> = others.chain([own]).flat_map(missed_by).collect();
    awaited.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::info;
    use super::*;

    /// What node-1 of three waits for, with this view of the others and more lines in its own and the second one's INFO.
    fn awaited([second, third]: [&str; 2], own_lines: &str, second_lines: &str) -> String {
        let own = NodeReport::parse(&(info(1, &[(2, second), (3, third)]) + own_lines)).unwrap();
        let other = NodeReport::parse(&(info(2, &[(1, "alive"), (3, third)]) + second_lines)).unwrap();
        let survey = Survey {
            reports: [("1".to_owned(), own.clone()), ("2".to_owned(), other)].into_iter().collect(),
            ..Survey::default()
        };
        awaited_before_stop(&own, &survey, &BTreeSet::new()).join(",")
    }

    #[test]
    fn a_node_waits_while_it_is_needed_for_the_quorum() {
        for state in ["down", "syncing", "suspect"] {
            assert_eq!(awaited(["alive", state], "", ""), "node-3", "{state}");
        }
        assert_eq!(awaited(["syncing", "down"], "", ""), "node-2,node-3");
        assert_eq!(awaited(["alive", "alive"], "", "disk_unwell:1\n"), "node-2");
    }

    #[test]
    fn a_node_waits_while_another_one_needs_it_for_its_quorum() {
        let own = NodeReport::parse(&info(1, &[(2, "alive"), (3, "alive")])).unwrap();
        for (third, expected) in [("down", &["node-3"][..]), ("alive", &[])] {
            let other = NodeReport::parse(&info(2, &[(1, "alive"), (3, third)])).unwrap();
            let survey = Survey { reports: [("2".to_owned(), other)].into_iter().collect(), ..Survey::default() };
            assert_eq!(awaited_before_stop(&own, &survey, &BTreeSet::new()), expected);
        }
    }

    #[test]
    fn two_nodes_stop_one_after_the_other_unless_no_other_runs() {
        let stopping = ["node-1", "node-2"].map(String::from).into();
        let report = |own, peers: &[_]| NodeReport::parse(&info(own, peers)).unwrap();
        let first = report(1, &[(2, "alive"), (3, "alive")]);
        let second = report(2, &[(1, "alive"), (3, "alive")]);
        assert_eq!(awaited_before_stop(&first, &Survey::default(), &stopping), ["node-2"]);
        assert_eq!(awaited_before_stop(&second, &Survey::default(), &stopping), [""; 0]);
        assert!(!do_all_stop(&first, &stopping));
        assert!(!do_all_stop(&report(1, &[(2, "alive"), (3, "syncing")]), &stopping));
        assert!(do_all_stop(&report(1, &[(2, "alive"), (3, "down")]), &stopping));
    }

    #[test]
    fn a_node_does_not_wait_where_that_saves_no_quorum() {
        assert_eq!(awaited(["alive", "alive"], "", ""), "");
        assert_eq!(awaited(["down", "down"], "", "slots_syncing:9\n"), "");
        assert_eq!(awaited(["alive", "down"], "slots_syncing:9\n", ""), "");
        assert_eq!(awaited(["alive", "alive"], "write_quorum:3\n", ""), "");
    }
}
