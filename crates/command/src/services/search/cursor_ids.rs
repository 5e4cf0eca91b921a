//! The ids of cursors. An id names the node that keeps the cursor, and fits into the signed 32 bits in which some libraries keep it.
//!
//! From the lowest bit on, an id has:
//!
//! | bits | what |
//! |---|---|
//! | 1 | whether the number of the node needs 16 bits |
//! | 7 or 16 | that number |
//! | 3 | the end of the node's incarnation, so that an id from before a restart is not that of a new cursor |
//! | 20 or 11 | a counter, so that an id is given again as late as possible |
//!
//! A node of 0.5.0 looks for the number of the node above bit 36. So while the cluster has one, ids are *long*, and have it there, too.

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;
use ringkv_cluster::replica::Replica;
use ringkv_peer::Release;

const ID_BITS: u32 = i32::BITS - 1;
const SMALL_NODE_BITS: u32 = 7;
const INCARNATION_BITS: u32 = 3;
/// Where the number of the node begins in a long id.
const LONG_NODE_SHIFT: u32 = 37;
/// How many different ids each process has at least.
pub(super) const IDS_MIN: usize = 1 << (ID_BITS - 1 - u16::BITS - INCARNATION_BITS);

/// The id for this value of the node's counter.
pub(super) fn make(replica: &Replica, counter: u32) -> u64 {
    let id = short_id(replica.number, replica.incarnation(), counter);
    match replica.all_have(Release::V0_6) {
        true => id,
        false => u64::from(replica.number.0) << LONG_NODE_SHIFT | 1 << ID_BITS | id,
    }
}

/// The node that keeps a cursor.
pub(super) fn node_of(replica: &Replica, id: u64) -> Option<NodeNumber> {
    // The random ids of 0.5.0 may be small at the first node.
    let first = NodeNumber(0);
    let may_be_random = replica.number != first
        && replica.topology.member(first).is_some()
        && replica.has_met(first)
        && !replica.peer_has(first, Release::V0_6);
    let number = if id >> ID_BITS != 0 || may_be_random { id >> LONG_NODE_SHIFT } else { node_in_short_id(id) };
    number.try_into().ok().map(NodeNumber)
}

fn short_id(node: NodeNumber, incarnation: Incarnation, counter: u32) -> u64 {
    let is_large = node.0 >> SMALL_NODE_BITS != 0;
    let serial = u64::from(counter) << INCARNATION_BITS | lowest(INCARNATION_BITS, incarnation.get());
    let with_node = serial << node_bits(is_large) | u64::from(node.0);
    lowest(ID_BITS, with_node << 1 | u64::from(is_large))
}

fn node_in_short_id(id: u64) -> u64 {
    lowest(node_bits(id & 1 == 1), id >> 1)
}

fn node_bits(is_large: bool) -> u32 {
    if is_large { u16::BITS } else { SMALL_NODE_BITS }
}

fn lowest(bits: u32, number: u64) -> u64 {
    number & ((1 << bits) - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_id_fits_names_its_node_and_is_none_of_the_next_process(
            node in prop_oneof![0..200_u16, any::<u16>()],
            incarnation in 1..1000_u64,
            counters in any::<[u32; 2]>(),
        ) {
            let id = short_id(NodeNumber(node), Incarnation::new(incarnation), counters[0]);
            prop_assert!(i32::try_from(id).is_ok());
            prop_assert_eq!(node_in_short_id(id), u64::from(node));
            for counter in counters {
                prop_assert_ne!(id, short_id(NodeNumber(node), Incarnation::new(incarnation + 1), counter));
            }
        }
    }
}
