//! Which of a key's replicas a read asks if any of them will do: one that is about to get a message anyway.
//!
//! A message costs its sender and its receiver a system call each, and the receiver a wake-up: many times the cost of
//! one more read in it. So reads that start at the same time, in one session or in several, go to few nodes. The first
//! of these reads determines to which, as it asks the first replica of its key. So in the long run all nodes get the
//! same share, and a node that does not reply is asked no more often than otherwise.

use ringkv_base::ring::NodeNumber;

/// A set of replicas: one bit for each position in the preference list.
pub(super) type ReplicaMask = u64;

/// The replicas that are about to get a message anyway.
pub(in crate::coordinator) fn piggyback_mask(
    replicas: &[NodeNumber],
    has_message: impl Fn(NodeNumber) -> bool,
) -> ReplicaMask {
    replicas.iter().rev().fold(0, |mask, &node| mask << 1 | ReplicaMask::from(has_message(node)))
}

/// The positions of so many replicas in the order in which a read should ask them: the `preferred` ones first.
pub(in crate::coordinator) fn asking_order(replicas: usize, preferred: ReplicaMask) -> impl Iterator<Item = usize> {
    let is_preferred = move |position: &usize| preferred & 1 << position != 0;
    (0..replicas).filter(is_preferred).chain((0..replicas).filter(move |position| !is_preferred(position)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(with_message: &[u16]) -> Vec<usize> {
        let replicas = [7, 3, 5].map(NodeNumber);
        asking_order(replicas.len(), piggyback_mask(&replicas, |node| with_message.contains(&node.0))).collect()
    }

    #[test]
    fn replicas_that_get_a_message_anyway_are_asked_first_and_the_others_in_ring_order() {
        assert_eq!(order(&[]), [0, 1, 2]);
        assert_eq!(order(&[5]), [2, 0, 1]);
        assert_eq!(order(&[5, 3, 9]), [1, 2, 0]);
        assert_eq!(order(&[3, 5, 7]), [0, 1, 2]);
    }
}
