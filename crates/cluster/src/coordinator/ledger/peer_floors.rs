//! The floors that this node's peers have last reported. It passes them on to nodes that have no link to one of these peers.
//!
//! A floor that was passed on is not passed on again, or two nodes would keep that of a dead one for ever.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use ringkv_base::binary::take_all;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Hlc;

/// The answers to this node's last round of questions for floors.
#[derive(Default)]
pub(in crate::coordinator) struct PeerFloors {
    floors: Mutex<Vec<(NodeNumber, Hlc)>>,
    is_wanted: AtomicBool,
}

impl PeerFloors {
    pub(super) fn replace(&self, floors: Vec<(NodeNumber, Hlc)>) {
        *self.floors.lock() = floors;
    }

    /// The reply to a peer that asks for them.
    pub(super) fn pass_on(&self) -> Bytes {
        self.is_wanted.store(true, Ordering::Relaxed);
        let mut reply = Vec::new();
        for (node, floor) in &*self.floors.lock() {
            reply.put_u16(node.0);
            reply.put_u64(floor.0);
        }
        reply.into()
    }

    /// Whether a peer has asked for them since the last call.
    pub(super) fn take_wanted(&self) -> bool {
        self.is_wanted.swap(false, Ordering::Relaxed)
    }

    /// The floors in such a reply; `None` if it is malformed.
    pub(super) fn decode(reply: &[u8]) -> Option<Vec<(NodeNumber, Hlc)>> {
        take_all(reply, |input| Some((NodeNumber(input.try_get_u16().ok()?), Hlc(input.try_get_u64().ok()?))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floors_are_passed_on_and_are_then_wanted_for_one_round() {
        let (peers, floors) = (PeerFloors::default(), vec![(NodeNumber(1), Hlc(7)), (NodeNumber(258), Hlc(9))]);
        peers.replace(floors.clone());
        assert!(!peers.take_wanted());
        let reply = peers.pass_on();
        assert_eq!(reply, [0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 1, 2, 0, 0, 0, 0, 0, 0, 0, 9][..]);
        assert_eq!((PeerFloors::decode(&reply), PeerFloors::decode(&reply[1..])), (Some(floors), None));
        assert_eq!((peers.take_wanted(), peers.take_wanted()), (true, false));
    }
}
