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

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;

const ID_BITS: u32 = i32::BITS - 1;
const SMALL_NODE_BITS: u32 = 7;
const INCARNATION_BITS: u32 = 3;
/// How many different ids each process has at least.
pub(super) const IDS_MIN: usize = 1 << (ID_BITS - 1 - u16::BITS - INCARNATION_BITS);

/// The id for this value of the node's counter.
pub(super) fn make(node: NodeNumber, incarnation: Incarnation, counter: u32) -> u64 {
    let is_large = node.0 >> SMALL_NODE_BITS != 0;
    let serial = u64::from(counter) << INCARNATION_BITS | lowest(INCARNATION_BITS, incarnation.get());
    let with_node = serial << node_bits(is_large) | u64::from(node.0);
    lowest(ID_BITS, with_node << 1 | u64::from(is_large))
}

/// The node that keeps a cursor.
pub(super) fn node_of(id: u64) -> Option<NodeNumber> {
    lowest(node_bits(id & 1 == 1), id >> 1).try_into().ok().map(NodeNumber)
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
            let id = make(NodeNumber(node), Incarnation::new(incarnation), counters[0]);
            prop_assert!(i32::try_from(id).is_ok());
            prop_assert_eq!(node_of(id), Some(NodeNumber(node)));
            for counter in counters {
                prop_assert_ne!(id, make(NodeNumber(node), Incarnation::new(incarnation + 1), counter));
            }
        }
    }
}
