//! The largest timestamp in each slot, so that a flush need not check the records.
//!
//! A flush marker is newer than nearly all records, but checking millions of them takes 40 ns each, in which the thread
//! serves no request. A slot's own cache line is full, so the timestamps are stored separately.

use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::version::{Hlc, Version};

use crate::LocalKvStore;

/// One [`MaxHlc`] per slot.
pub(crate) struct MaxHlcs(Box<[MaxHlc; SLOT_COUNT as usize]>);

impl MaxHlcs {
    pub(crate) fn new() -> Self {
        let max_hlcs: Box<[MaxHlc]> = Slot::all().map(|_| MaxHlc::default()).collect();
        Self(max_hlcs.try_into().unwrap_or_else(|_| unreachable!("each slot has one")))
    }

    #[inline]
    pub(crate) fn of(&self, slot: Slot) -> &MaxHlc {
        &self.0[slot.as_usize()]
    }
}

impl LocalKvStore {
    /// Whether a slot has had no record since the start or since a flush emptied it, and has no pending writes. It takes no
    /// lock, so it may miss a write that is under way.
    #[inline]
    #[must_use]
    pub fn is_unused(&self, slot: Slot) -> bool {
        self.max_hlcs.of(slot).is_reset() && !self.dirty.contains(slot)
    }

    /// The time of the newest write that no flush has dropped; 0 if there is none. It takes no lock, so it may miss
    /// writes that are under way.
    pub fn newest_hlc(&self) -> Hlc {
        Hlc(self.max_hlcs.0.iter().fold(0, |newest, max_hlc| max_hlc.0.load(Ordering::Relaxed).max(newest)))
    }
}

/// A time that none of a slot's newest records exceeds. It is changed only under the slot's lock, so relaxed access
/// suffices.
#[derive(Default)]
pub(crate) struct MaxHlc(AtomicU64);

impl MaxHlc {
    /// Raises the time to that of a new record or tombstone.
    #[inline]
    pub(crate) fn raise(&self, version: Version) {
        if version.hlc().0 > self.0.load(Ordering::Relaxed) {
            self.0.store(version.hlc().0, Ordering::Relaxed);
        }
    }

    /// Resets the time, because the slot has become empty.
    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Whether no record has been noted since the start or the last reset.
    #[inline]
    pub(super) fn is_reset(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    /// Whether all records of the slot are certainly older than a flush marker.
    pub(super) fn is_before(&self, marker: Version) -> bool {
        self.0.load(Ordering::Relaxed) < marker.hlc().0
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::Incarnation;

    use super::*;

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(0), Incarnation::FIRST)
    }

    #[test]
    fn only_certainly_older_records_count_as_older() {
        let max_hlcs = MaxHlcs::new();
        let max_hlc = max_hlcs.of(Slot::FIRST);
        assert!(max_hlc.is_before(version(1)));
        [5, 9, 7].map(version).into_iter().for_each(|version| max_hlc.raise(version));
        assert!(!max_hlc.is_before(version(8)));
        assert!(!max_hlc.is_before(version(9)), "of the same time it may be newer by its node");
        assert!(max_hlc.is_before(version(10)));
        assert!(max_hlcs.of(Slot::new(1).unwrap()).is_before(version(1)), "each slot has its own");
        max_hlc.reset();
        assert!(max_hlc.is_before(version(1)));
    }
}
