//! The IDs of stream entries.

use std::fmt;
use std::ops::RangeInclusive;

use super::layout::numbers;

/// Identifies an entry and gives it its place. It is displayed as `ms-sequence`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// Usually the time at which the entry was added, in milliseconds since 1970.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub sequence: u64,
}

impl StreamId {
    /// 0-0, which no entry has.
    pub const MIN: Self = Self::new(0, 0);
    /// The highest ID.
    pub const MAX: Self = Self::new(u64::MAX, u64::MAX);
    /// All IDs.
    pub const ALL: RangeInclusive<Self> = Self::MIN..=Self::MAX;

    /// The ID `ms-sequence`.
    #[must_use]
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self { ms, sequence }
    }

    /// The next higher ID.
    #[must_use]
    pub fn successor(self) -> Option<Self> {
        self.to_number().checked_add(1).map(u128::to_be_bytes).map(Self::from_bytes)
    }

    /// The next lower ID.
    #[must_use]
    pub fn predecessor(self) -> Option<Self> {
        self.to_number().checked_sub(1).map(u128::to_be_bytes).map(Self::from_bytes)
    }

    /// Both parts in big-endian order, so that the bytes sort as the IDs do.
    #[must_use]
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.to_number().to_be_bytes()
    }

    /// The inverse of [`Self::to_bytes`].
    #[must_use]
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let [ms, sequence] = numbers(&bytes);
        Self { ms, sequence }
    }

    fn to_number(self) -> u128 {
        (u128::from(self.ms) << 64) | u128::from(self.sequence)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.sequence)
    }
}
