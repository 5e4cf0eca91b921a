//! What fits into a node: the one rule by which keys count toward `maxmemory` when their values may move to the disk.
//!
//! The budget of a running node goes by it, and so do the checks before a change of settings, members or rules, and before a restore.

use std::iter::Sum;
use std::ops::Add;

use crate::StoredRecord;
use crate::cold::stub::Stub;
use crate::records::memory::{movable_bytes, used_bytes};

/// The bytes that some keys take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Footprint {
    /// Those in memory.
    pub memory: usize,
    /// The part of `memory` that is freed if all values move to the disk that can.
    pub movable: usize,
    /// Those of the values that are on the disk.
    pub cold: usize,
}

impl Footprint {
    /// That of one record, without what its stub has loaded.
    #[must_use]
    pub fn of(record: &StoredRecord) -> Self {
        let memory = used_bytes(record);
        Self { memory, movable: movable_bytes(record, memory), cold: record.stub().map_or(0, Stub::encoded_bytes) }
    }

    /// What the keys would take in memory without cold values.
    #[must_use]
    pub fn total(self) -> usize {
        self.memory.saturating_add(self.cold)
    }

    /// The memory that the keys take however large the disk is.
    #[must_use]
    pub fn unmovable(self) -> usize {
        self.memory.saturating_sub(self.movable)
    }

    /// The part of `movable` for which this limit of the cold values has room.
    #[must_use]
    pub fn movable_within(self, cold_bytes_max: usize) -> usize {
        self.movable.min(cold_bytes_max.saturating_sub(self.cold))
    }

    /// What counts toward `maxmemory`: all that cannot move, and all that exceeds this limit of the cold values.
    #[must_use]
    pub fn counted(self, cold_bytes_max: usize) -> usize {
        self.unmovable().max(self.total().saturating_sub(cold_bytes_max))
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            memory: self.memory.saturating_add(other.memory),
            movable: self.movable.saturating_add(other.movable),
            cold: self.cold.saturating_add(other.cold),
        }
    }
}

impl Sum for Footprint {
    fn sum<I: Iterator<Item = Self>>(footprints: I) -> Self {
        footprints.fold(Self::default(), Add::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_move_counts_and_so_does_what_the_disk_has_no_room_for() {
        let keys = Footprint { memory: 100, movable: 70, cold: 200 };
        for (cold_bytes_max, counted, movable) in
            [(usize::MAX, 30, 70), (270, 30, 70), (250, 50, 50), (200, 100, 0), (150, 150, 0), (0, 300, 0)]
        {
            assert_eq!(keys.counted(cold_bytes_max), counted, "{cold_bytes_max}");
            assert_eq!(keys.movable_within(cold_bytes_max), movable, "{cold_bytes_max}");
        }
    }
}
