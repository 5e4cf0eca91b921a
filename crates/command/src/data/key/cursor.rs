//! SCAN cursors: positions in the order of all keys, as numbers that every client can represent exactly.
//!
//! JavaScript and Lua keep numbers as doubles. These are rounded beyond 2^53, and a scan would silently miss keys. A
//! cursor is therefore the number of a slot and the upper 32 bits of a hash: 46 bits. The bits above say how often the rules for hash tags have changed.

use ringkv_base::hash_tags::Tagging;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{SLOT_COUNT, ScanPosition, Slot};
use ringkv_cluster::coordinator::ScanRange;

/// The number of cursors per slot.
const PER_SLOT: u64 = ScanPosition::HASHES / ScanRange::HASHES_PER_PLACE;
const POSITIONS: u64 = PER_SLOT * SLOT_COUNT as u64;
/// So many changes of the rules are told apart.
const GENERATIONS: u64 = 128;
const _: () = assert!(POSITIONS * GENERATIONS <= 1 << 53, "a double is exact up to there");

/// The cursor for the position where a SCAN call stopped.
pub(crate) fn cursor_at(position: ScanPosition) -> u64 {
    u64::from(position.slot().number()) * PER_SLOT + position.hash() / ScanRange::HASHES_PER_PLACE
}

/// The position that a cursor stands for; `None` if it is behind all keys.
pub(crate) fn position_of(cursor: u64) -> Option<ScanPosition> {
    let slot = u16::try_from(cursor / PER_SLOT).ok().and_then(Slot::new)?;
    Some(ScanPosition::new(slot, cursor % PER_SLOT * ScanRange::HASHES_PER_PLACE))
}

/// A cursor as clients get it.
pub(crate) fn under_rules(cursor: u64, tagging: &Tagging) -> u64 {
    cursor + u64::from(tagging.changes) % GENERATIONS * POSITIONS
}

/// The inverse of [`under_rules`]. A scan from before a change begins again, since keys may have moved to slots that it has passed.
pub(crate) fn without_rules(cursor: u64, tagging: &Tagging) -> u64 {
    if tagging.changes == 0 || cursor >= GENERATIONS * POSITIONS {
        return cursor;
    }
    let is_current = cursor / POSITIONS == u64::from(tagging.changes) % GENERATIONS;
    if is_current || is_on(Mutation::ScanIgnoresNewRules) { cursor % POSITIONS } else { 0 }
}

/// The COUNT of a SCAN that does not give one, as in Redis.
pub(crate) const COUNT_DEFAULT: usize = 10;

/// Parses a cursor: a whole number that is not negative. As in Redis, it may have a plus sign and leading zeros.
pub(crate) fn parse_cursor(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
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
            assert_eq!(position_of(cursor_at(place)), Some(place));
        }
        assert_eq!((cursor_at(ScanPosition::FIRST), cursor_at(last())), (0, (1 << 46) - 1));
    }
}
