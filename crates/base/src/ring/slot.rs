//! Slots: the 16384 Redis Cluster hash slots, the unit of placement, locking and repair.
//!
//! The rule from key to slot is Redis' own to the bit, so that a client that knows Redis Cluster can go straight to a
//! node that holds the key.

use super::crc16::{crc16, crc16_preimage};

/// How many slots there are: the number that every cluster-aware Redis client knows.
pub const SLOT_COUNT: u16 = 16384;

/// One of the 16384 slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Slot(u16);

impl Slot {
    /// The first slot.
    pub const FIRST: Self = Self(0);

    /// The slot with this number, if there is one.
    #[must_use]
    #[inline]
    pub fn new(number: u16) -> Option<Self> {
        (number < SLOT_COUNT).then_some(Self(number))
    }

    /// The two bytes that bring `name` into this slot when they are appended to it. It must have no brace.
    #[must_use]
    pub fn suffix_for(self, name: &[u8]) -> [u8; 2] {
        (u16::from_be_bytes(crc16_preimage(self.0)) ^ crc16(name)).to_be_bytes()
    }

    /// The slot of `key`: of its `{hash tag}` if it has one, else of all of it. Keys with the same tag share a slot.
    ///
    /// ```
    /// # use ringkv_base as ringkv;
    /// use ringkv::ring::Slot;
    /// assert_eq!(Slot::of_key(b"foo").number(), 12182);
    /// assert_eq!(Slot::of_key(b"{user1000}.following"), Slot::of_key(b"{user1000}.followers"));
    /// ```
    #[must_use]
    #[inline]
    pub fn of_key(key: &[u8]) -> Self {
        Self(crc16(hashed_part(key)) % SLOT_COUNT)
    }

    /// Every slot, in order.
    pub fn all() -> impl ExactSizeIterator<Item = Self> + DoubleEndedIterator {
        (0..SLOT_COUNT).map(Self)
    }

    /// The slot's number.
    #[must_use]
    #[inline]
    pub fn number(self) -> u16 {
        self.0
    }

    /// The number as an index into a list with an entry per slot. `%` only tells the compiler that it is in range.
    #[must_use]
    #[inline]
    pub fn as_usize(self) -> usize {
        usize::from(self.0 % SLOT_COUNT)
    }
}

/// Whether a name has a `{hash tag}`.
#[inline]
#[must_use]
pub fn has_hash_tag(name: &[u8]) -> bool {
    hashed_part(name).len() < name.len()
}

/// The position of the first `wanted` byte. It looks at eight bytes at a time, which is quicker than `memchr` for keys of usual length.
#[inline]
fn find(wanted: u8, bytes: &[u8]) -> Option<usize> {
    const LOWEST: u64 = u64::from_ne_bytes([0x01; 8]);
    const HIGHEST: u64 = u64::from_ne_bytes([0x80; 8]);
    let find_in_block = |block: &[u8; 8]| {
        let difference = u64::from_le_bytes(*block) ^ u64::from_ne_bytes([wanted; 8]);
        // A byte that is zero sets its highest bit when it borrows. The borrow may mark later bytes too, but no earlier one.
        let marks = difference.wrapping_sub(LOWEST) & !difference & HIGHEST;
        (marks != 0).then(|| marks.trailing_zeros() as usize / 8)
    };
    let Some(last) = bytes.last_chunk() else { return bytes.iter().position(|&byte| byte == wanted) };
    // The last block may overlap the one before it.
    for (number, block) in bytes[..bytes.len() - 1].as_chunks().0.iter().enumerate() {
        if let Some(at) = find_in_block(block) {
            return Some(8 * number + at);
        }
    }
    find_in_block(last).map(|at| bytes.len() - 8 + at)
}

/// What lies between the first `{` and the first `}` after it; the whole key if there is no such pair or nothing in it.
#[inline(always)]
#[allow(clippy::inline_always, reason = "each request calls it, and it does little for a key without a tag")]
fn hashed_part(key: &[u8]) -> &[u8] {
    let Some(open) = find(b'{', key) else { return key };
    let tagged = &key[open + 1..];
    match find(b'}', tagged) {
        None | Some(0) => key,
        Some(close) => &tagged[..close],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_slots_that_redis_gives_them() {
        for (key, slot) in [("", 0), ("foo", 12182), ("bar", 5061), ("hello", 866), ("123456789", 12739)] {
            assert_eq!(Slot::of_key(key.as_bytes()).number(), slot, "{key}");
        }
    }

    #[test]
    fn only_the_first_non_empty_tag_is_hashed() {
        for (key, hashed) in [
            ("{user1000}.following", "user1000"),
            ("foo{bar}", "bar"),
            ("foo{}{bar}", "foo{}{bar}"),
            ("foo{{bar}}zap", "{bar"),
            ("foo{bar}{zap}", "bar"),
            ("}foo{bar}", "bar"),
            ("foo{bar", "foo{bar"),
            ("foo}bar{", "foo}bar{"),
            ("{}", "{}"),
            ("{", "{"),
        ] {
            assert_eq!(hashed_part(key.as_bytes()), hashed.as_bytes(), "{key}");
        }
    }

    #[test]
    fn a_tag_is_noticed_wherever_it_stands() {
        for before in 0..20 {
            for behind in 0..20 {
                let key = format!("{}{{tag}}{}", "z".repeat(before), "|".repeat(behind));
                assert_eq!(Slot::of_key(key.as_bytes()), Slot::of_key(b"tag"), "{key}");
            }
        }
    }

    #[test]
    fn the_first_brace_is_found_among_any_bytes() {
        for (other, len) in (0..=u8::MAX).flat_map(|other| (0..26).map(move |len| (other, len))) {
            for brace in 0..=len {
                let bytes: Vec<u8> = (0..len).map(|at| if at == brace { b'{' } else { other }).collect();
                assert_eq!(find(b'{', &bytes), memchr::memchr(b'{', &bytes), "{bytes:?}");
            }
        }
    }

    #[test]
    fn numbers_beyond_the_last_slot_are_none() {
        assert_eq!(Slot::new(SLOT_COUNT - 1), Slot::all().next_back());
        assert_eq!(Slot::new(SLOT_COUNT), None);
    }
}
