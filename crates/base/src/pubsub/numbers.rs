//! The numbers of the messages that one node sends to another, by which the receiver finds repetitions and gaps.

use bytes::{Buf, BufMut};

use crate::mutation::{Mutation, is_on};
use crate::ring::NodeNumber;
use crate::util::vec_map::VecMap;
use crate::version::Incarnation;

/// The length of an encoded [`MessageNumber`].
const NUMBER_BYTES: usize = 19;

/// One of the two series in which a node numbers its messages. Those that leave at once overtake those that wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// The messages wait until the sender's disk has the writes before them.
    AfterDisk,
    /// The messages follow no write, and leave at once.
    AtOnce,
}

impl Lane {
    /// Both lanes, in the order of declaration.
    pub const ALL: [Self; 2] = [Self::AfterDisk, Self::AtOnce];
}

/// The place of a message among those that one process has had for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageNumber {
    /// The node that has published the message. A third one may have passed it on.
    pub sender: NodeNumber,
    /// The process of the sender.
    pub incarnation: Incarnation,
    /// The series that the message belongs to.
    pub lane: Lane,
    /// The position in that series, from 1 on. A message that could not be sent has one, too.
    pub position: u64,
}

impl MessageNumber {
    /// The fields in their order, big-endian.
    #[must_use]
    #[inline]
    pub fn to_bytes(self) -> [u8; NUMBER_BYTES] {
        let mut bytes = [0; NUMBER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u16(self.sender.0);
        out.put_u64(self.incarnation.get());
        out.put_u8(self.lane as u8);
        out.put_u64(self.position);
        bytes
    }

    /// Reads the bytes of [`Self::to_bytes`].
    #[must_use]
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut input = &<&[u8; NUMBER_BYTES]>::try_from(bytes).ok()?[..];
        Some(Self {
            sender: NodeNumber(input.get_u16()),
            incarnation: Incarnation::new(input.get_u64()),
            lane: *Lane::ALL.get(usize::from(input.get_u8()))?,
            position: input.get_u64(),
        })
    }
}

/// What the number of a message says about it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Arrival {
    /// It is the next one of its lane.
    InOrder,
    /// It has been delivered, or was given up with a gap.
    Repeated,
    /// Messages before it are missing.
    AfterGap,
}

/// How far each lane of each sender has arrived: that of its latest process, and that of the one before.
#[derive(Debug, Default)]
pub(super) struct ReceivedNumbers(VecMap<(NodeNumber, Lane), [Progress; 2]>);

/// A process of a sender, and the last position that it is known to have used.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    incarnation: Incarnation,
    last: u64,
}

impl ReceivedNumbers {
    /// Notes the arrival of the message with this number.
    #[inline]
    pub(super) fn note(&mut self, number: MessageNumber) -> Arrival {
        let [latest, former] = self.0.get_or_insert_default((number.sender, number.lane));
        if number.incarnation > latest.incarnation {
            *former = std::mem::replace(latest, Progress { incarnation: number.incarnation, last: 0 });
        }
        let last = if number.incarnation == latest.incarnation {
            &mut latest.last
        } else if number.incarnation == former.incarnation {
            &mut former.last
        } else {
            return Arrival::InOrder;
        };
        if number.position <= *last && !is_on(Mutation::RepeatedMessageIsDelivered) {
            return Arrival::Repeated;
        }
        let before = std::mem::replace(last, number.position);
        if number.position.saturating_sub(before) > 1 { Arrival::AfterGap } else { Arrival::InOrder }
    }
}

#[cfg(test)]
mod tests {
    use super::Arrival::{AfterGap, InOrder, Repeated};
    use super::Lane::{AfterDisk, AtOnce};
    use super::*;

    fn number(sender: u16, incarnation: u64, lane: Lane, position: u64) -> MessageNumber {
        MessageNumber { sender: NodeNumber(sender), incarnation: Incarnation::new(incarnation), lane, position }
    }

    #[test]
    fn each_lane_of_each_process_is_counted_on_its_own() {
        let mut received = ReceivedNumbers::default();
        for (number, expected) in [
            (number(1, 5, AtOnce, 1), InOrder),
            (number(1, 5, AtOnce, 1), Repeated),
            (number(1, 5, AfterDisk, 1), InOrder),
            (number(2, 5, AtOnce, 2), AfterGap),
            (number(1, 5, AtOnce, 4), AfterGap),
            (number(1, 5, AtOnce, 3), Repeated),
            (number(1, 6, AtOnce, 1), InOrder),
            (number(1, 5, AtOnce, 4), Repeated),
            (number(1, 5, AtOnce, 5), InOrder),
            (number(1, 4, AtOnce, 1), InOrder),
            (number(1, 6, AtOnce, 2), InOrder),
            (number(1, 7, AtOnce, u64::MAX), AfterGap),
        ] {
            assert_eq!(received.note(number), expected, "{number:?}");
        }
    }

    #[test]
    fn only_whole_numbers_of_known_lanes_are_read() {
        let number = number(258, 7, AtOnce, 9);
        let mut bytes = number.to_bytes();
        assert_eq!(MessageNumber::from_bytes(&bytes), Some(number));
        assert_eq!(MessageNumber::from_bytes(&bytes[1..]), None);
        bytes[10] = 2;
        assert_eq!(MessageNumber::from_bytes(&bytes), None);
    }
}
