//! The two formats of streams, which differ only for strings of three lengths.
//!
//! Each element of a listpack ends with its size in groups of seven bits, and a server computes the number of groups from the
//! size. For 2^14 - 1, 2^21 - 1 and 2^28 - 1, older servers expect one group more than newer ones. No bytes satisfy both, such a
//! string has no other encoding, and no version number tells the two apart. A server that gets the wrong format loads the
//! stream, and aborts when it reads the entry. ringkv reads both.

/// What a long string takes in a listpack before its bytes: a tag, and its length in four bytes.
const LONG_STRING_HEADER_BYTES: usize = 5;

/// How a server expects the strings of a stream to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StreamFormat {
    /// That of Redis before 8.8 and of Valkey before 9.1.
    #[default]
    Old,
    /// That of Redis 8.8 and Valkey 9.1.
    New,
}

impl StreamFormat {
    /// The lengths of the strings for which the formats differ.
    pub const DIFFERING_LENGTHS: [usize; 3] = [(1 << 14) - 6, (1 << 21) - 6, (1 << 28) - 6];

    /// The number of groups that hold the size of an element.
    pub(in crate::rdb) fn size_groups(self, size: usize) -> u32 {
        let differs = Self::DIFFERING_LENGTHS.iter().any(|len| LONG_STRING_HEADER_BYTES + len == size);
        size.ilog2() / 7 + 1 + u32::from(differs && self == Self::Old)
    }
}
