//! SCAN cursors: positions in the order of all keys, as numbers that every client can represent exactly.
//!
//! JavaScript and Lua keep numbers as doubles. These are rounded beyond 2^53, and a scan would silently miss keys. A
//! cursor is therefore the number of a slot and the upper 32 bits of a hash: 46 bits. Nodes of the first release have
//! cursors of 63 bits. Such a cursor is understood too, and its scan continues where it was; nearly all of them are
//! above 2^46 and cannot be mistaken for short ones.
//!
//! While a node of the first release is reachable, a client may send its next cursor there, so all nodes return long
//! cursors. A node of that release takes a short cursor for a position near the beginning, and its client would scan
//! the same keys again and again.

use crate::coordinator::{ConsistentHashingKvStore, ScanRange};
use crate::ring::{SLOT_COUNT, ScanPosition, Slot};

/// The number of short cursors per slot.
const PER_SLOT: u64 = ScanPosition::HASHES / ScanRange::HASHES_PER_PLACE;
/// The first number that is no short cursor.
const SHORT_END: u64 = PER_SLOT * SLOT_COUNT as u64;
const _: () = assert!(SHORT_END <= 1 << 53, "a double is exact up to there");

/// The formats of cursors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CursorFormat {
    /// Below 2^46.
    Short,
    /// Those of the first release, below 2^63.
    Long,
}

impl CursorFormat {
    /// The format that all reachable nodes understand.
    pub(crate) fn negotiated(coordinator: &ConsistentHashingKvStore) -> Self {
        if coordinator.has_early_peers() { Self::Long } else { Self::Short }
    }

    /// The cursor for the position where a SCAN call stopped.
    pub(crate) fn encode(self, position: ScanPosition) -> u64 {
        match self {
            Self::Short => {
                u64::from(position.slot().number()) * PER_SLOT + position.hash() / ScanRange::HASHES_PER_PLACE
            }
            Self::Long => position.cursor(),
        }
    }

    /// The position that a cursor stands for; `None` if it is behind all keys.
    pub(crate) fn decode(self, cursor: u64) -> Option<ScanPosition> {
        if self == Self::Long || cursor >= SHORT_END {
            return ScanPosition::from_cursor(cursor);
        }
        let slot = u16::try_from(cursor / PER_SLOT).ok().and_then(Slot::new)?;
        Some(ScanPosition::new(slot, cursor % PER_SLOT * ScanRange::HASHES_PER_PLACE))
    }
}

/// The COUNT of a SCAN that does not give one, as in Redis.
pub(crate) const COUNT_DEFAULT: usize = 10;

/// Parses a cursor with C's `strtoul` rules, as Redis does: an empty cursor is 0, and a negative one is far behind the
/// last key.
pub(crate) fn parse_cursor(text: &[u8]) -> Option<u64> {
    let (is_negative, digits) = match text {
        [] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] | digits => (false, digits),
    };
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    let number: u64 = std::str::from_utf8(digits).ok().filter(|_| is_number)?.parse().ok()?;
    Some(if is_negative { number.wrapping_neg() } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last() -> ScanPosition {
        ScanPosition::new(Slot::all().next_back().unwrap(), ScanPosition::HASHES - ScanRange::HASHES_PER_PLACE)
    }

    #[test]
    fn a_position_survives_the_round_trip_through_a_cursor() {
        let places =
            ["a", "b", "{tag}1", "{tag}2"].map(|key| ScanRange::stop_before(ScanPosition::of_key(key.as_bytes())));
        for place in places.into_iter().chain([ScanPosition::FIRST, last()]) {
            for cursors in [CursorFormat::Short, CursorFormat::Long] {
                assert_eq!(cursors.decode(cursors.encode(place)), Some(place), "{cursors:?}");
            }
        }
        assert_eq!(
            (CursorFormat::Short.encode(ScanPosition::FIRST), CursorFormat::Short.encode(last())),
            (0, (1 << 46) - 1)
        );
    }

    #[test]
    fn a_scan_that_an_early_node_began_continues_where_it_was() {
        let place = ScanPosition::of_key(b"some key");
        assert_eq!(CursorFormat::Short.decode(place.cursor()), Some(place));
        assert_eq!((CursorFormat::Short.decode(1 << 63), CursorFormat::Long.decode(u64::MAX)), (None, None));
    }

    #[test]
    fn an_early_node_takes_a_short_cursor_for_an_earlier_position() {
        for key in ["a", "b", "c", "d"] {
            let place = ScanRange::stop_before(ScanPosition::of_key(key.as_bytes()));
            assert!(
                CursorFormat::Long.decode(CursorFormat::Short.encode(place)).unwrap() <= place,
                "no key is skipped"
            );
        }
    }
}
