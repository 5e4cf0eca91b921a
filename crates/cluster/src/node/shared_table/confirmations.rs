//! Which peers have to be offered which changes of a shared table: a plain state machine without links or clocks.

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Incarnation;

/// What the peers have confirmed.
#[derive(Debug, Default)]
pub(super) struct Confirmations(VecMap<NodeNumber, Confirmed>);

/// The process of a peer that was last seen, and the generation of this node's table up to which it has all changes.
#[derive(Debug, Default)]
struct Confirmed {
    incarnation: Incarnation,
    generation: u64,
}

impl Confirmations {
    /// Those of the `linked` peers that lack changes up to `generation`, each with the generation that it has confirmed. A
    /// new process has confirmed nothing, since it may have started without the table.
    pub(super) fn due(
        &mut self,
        generation: u64,
        linked: impl IntoIterator<Item = (NodeNumber, Incarnation)>,
    ) -> Vec<(NodeNumber, u64)> {
        let mut due = Vec::new();
        for (node, incarnation) in linked {
            let confirmed = self.0.get_or_insert_default(node);
            if confirmed.incarnation != incarnation {
                *confirmed = Confirmed { incarnation, generation: 0 };
            }
            if confirmed.generation < generation {
                due.push((node, confirmed.generation));
            }
        }
        due
    }

    /// Notes that `node` has stored the offer that was due for `generation`. This counts for the process that the offer was
    /// made for, even if a later one has replied.
    pub(super) fn confirm(&mut self, node: NodeNumber, generation: u64) {
        let confirmed = self.0.get_mut(&node).expect("an offer was due");
        debug_assert!(confirmed.generation < generation, "an offer was due");
        confirmed.generation = generation;
    }

    /// Whether the process of `node` that was last seen has confirmed this `generation`.
    pub(super) fn has(&self, node: NodeNumber, generation: u64) -> bool {
        self.0.get(&node).is_some_and(|confirmed| confirmed.generation >= generation)
    }

    /// Forgets the nodes that have left the cluster.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeNumber) -> bool) {
        self.0.retain(|&node, _| is_member(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeNumber = NodeNumber(1);
    const B: NodeNumber = NodeNumber(2);
    const BOTH: [(NodeNumber, Incarnation); 2] = [(A, Incarnation::FIRST), (B, Incarnation::FIRST)];

    fn confirmed_by_both(generation: u64) -> Confirmations {
        let mut confirmations = Confirmations::default();
        for (node, _) in confirmations.due(generation, BOTH) {
            confirmations.confirm(node, generation);
        }
        confirmations
    }

    #[test]
    fn nothing_is_offered_while_nothing_changes() {
        assert_eq!(Confirmations::default().due(0, BOTH), []);
        assert_eq!(confirmed_by_both(3).due(3, BOTH), []);
    }

    #[test]
    fn each_peer_is_offered_what_it_lacks_until_it_confirms() {
        let mut confirmations = confirmed_by_both(3);
        assert_eq!(confirmations.due(5, BOTH), [(A, 3), (B, 3)]);
        confirmations.confirm(A, 5);
        assert_eq!(confirmations.due(5, BOTH), [(B, 3)]);
        assert_eq!(confirmations.due(6, BOTH), [(A, 5), (B, 3)]);
    }

    #[test]
    fn a_peer_that_was_cut_off_is_offered_only_what_it_has_missed() {
        let mut confirmations = confirmed_by_both(3);
        assert_eq!(confirmations.due(4, [(A, Incarnation::FIRST)]), [(A, 3)]);
        confirmations.confirm(A, 4);
        assert_eq!(confirmations.due(4, BOTH), [(B, 3)]);
    }

    #[test]
    fn a_new_process_is_offered_everything_even_if_it_has_confirmed_a_part() {
        let mut confirmations = confirmed_by_both(3);
        assert_eq!(confirmations.due(4, [(A, Incarnation::FIRST)]), [(A, 3)]);
        // The peer restarts, and its new process gets this offer.
        confirmations.confirm(A, 4);
        assert_eq!(confirmations.due(4, [(A, Incarnation::new(9))]), [(A, 0)]);
    }

    #[test]
    fn a_node_that_has_left_is_forgotten() {
        let mut confirmations = confirmed_by_both(3);
        confirmations.retain(|node| node == A);
        assert_eq!(confirmations.due(3, BOTH), [(B, 0)]);
    }
}
