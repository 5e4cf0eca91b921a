//! The position of a key in the order in which a SCAN visits the keys of the whole cluster.
//!
//! A SCAN may continue on another node, since the one that began it may have died, and no node remembers how far it has
//! come. So the order must be the same on every node: by slot, and within a slot by a hash without a seed. (The hash of
//! a store's tables has a seed, because clients choose the keys and must not choose which keys collide. Here a
//! collision costs nothing but a larger page: keys with the same position are never split over two pages.)

use std::hash::Hasher;

use fnv::FnvHasher;

use super::token::avalanche;
use super::{SLOT_COUNT, Slot};

/// The bits of a cursor that hold the hash; the slot is above them.
const HASH_BITS: u32 = 49;
const _: () = assert!((SLOT_COUNT as u64) << HASH_BITS == 1 << 63, "a cursor fits into a positive i64");

/// A position in the order of all keys: a slot, then a hash within it.
///
/// ```
/// # use ringkv_base as ringkv;
/// use ringkv::ring::{ScanPosition, Slot};
/// let position = ScanPosition::of_key(b"foo");
/// assert_eq!(position.slot(), Slot::of_key(b"foo"));
/// assert_eq!(ScanPosition::from_cursor(position.cursor()), Some(position));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ScanPosition(u64);

impl ScanPosition {
    /// Before all keys.
    pub const FIRST: Self = Self(0);
    /// How many hashes a slot has.
    pub const HASHES: u64 = 1 << HASH_BITS;

    /// The position of `key`.
    #[must_use]
    pub fn of_key(key: &[u8]) -> Self {
        Self::new(Slot::of_key(key), Self::hash_of(key))
    }

    /// The position of `hash`, which has to be below [`Self::HASHES`], in `slot`.
    #[must_use]
    pub fn new(slot: Slot, hash: u64) -> Self {
        debug_assert!(hash < Self::HASHES);
        Self(u64::from(slot.number()) << HASH_BITS | hash)
    }

    /// The hash that orders `key` within its slot.
    #[must_use]
    pub fn hash_of(key: &[u8]) -> u64 {
        let mut hasher = FnvHasher::default();
        hasher.write(key);
        avalanche(hasher.finish()) >> (u64::BITS - HASH_BITS)
    }

    /// The position that a number below 2^63 stands for.
    #[must_use]
    pub fn from_cursor(cursor: u64) -> Option<Self> {
        (cursor < 1 << 63).then_some(Self(cursor))
    }

    /// The position as a number, 0 for the first.
    #[must_use]
    pub fn cursor(self) -> u64 {
        self.0
    }

    /// The slot.
    #[must_use]
    pub fn slot(self) -> Slot {
        let number = u16::try_from(self.0 >> HASH_BITS).unwrap_or_default();
        Slot::new(number).unwrap_or(Slot::FIRST)
    }

    /// The hash within the slot.
    #[must_use]
    pub fn hash(self) -> u64 {
        self.0 % Self::HASHES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_never_change_between_builds() {
        // A SCAN may continue on a node of another build.
        assert_eq!(ScanPosition::hash_of(b"foobar"), avalanche(0x8594_4171_f739_67e8) >> 15);
        assert_eq!(ScanPosition::of_key(b"foo").cursor() >> 49, 12182);
    }

    #[test]
    fn positions_are_ordered_by_slot_first() {
        let last = Slot::all().next_back().unwrap_or(Slot::FIRST);
        let end = ScanPosition::new(last, ScanPosition::HASHES - 1);
        assert_eq!((end.cursor(), end.slot(), end.hash()), ((1 << 63) - 1, last, ScanPosition::HASHES - 1));
        assert_eq!(ScanPosition::from_cursor(1 << 63), None);
        assert!(ScanPosition::FIRST < ScanPosition::new(Slot::FIRST, 1));
        assert!(ScanPosition::new(Slot::FIRST, ScanPosition::HASHES - 1) < ScanPosition::new(last, 0));
    }

    #[test]
    fn keys_of_one_slot_spread_over_its_positions() {
        let mut per_sixteenth = [0; 16];
        for number in 0..1600 {
            let position = ScanPosition::of_key(format!("{{tag}}{number}").as_bytes());
            per_sixteenth[usize::try_from(position.hash() >> (HASH_BITS - 4)).unwrap_or_default()] += 1;
        }
        assert!(per_sixteenth.iter().all(|count| (50..=150).contains(count)), "{per_sixteenth:?}");
    }
}
