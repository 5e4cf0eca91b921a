//! The slots in which a plain write of this node has lately been left in doubt.
//!
//! For one `request_timeout` their plain writes go as updates. So they share groups, and do not overtake the ballots that decide them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

/// Until when slots count as contended.
#[derive(Default)]
pub struct ContendedSlots {
    /// The end for the slot that was added last. A clock that is set back only makes more writes updates.
    last_end: AtomicU64,
    ends: OnceLock<Box<[AtomicU64]>>,
}

impl ContendedSlots {
    pub(in crate::coordinator) fn insert(&self, slot: Slot, until: UnixMs) {
        let ends = self.ends.get_or_init(|| Slot::all().map(|_| AtomicU64::new(0)).collect());
        ends[slot.as_usize()].store(until.0, Ordering::Relaxed);
        self.last_end.store(until.0, Ordering::Relaxed);
    }

    #[inline]
    pub fn has_any(&self, now: UnixMs) -> bool {
        now.0 < self.last_end.load(Ordering::Relaxed)
    }

    pub fn contains(&self, slot: Slot, now: UnixMs) -> bool {
        self.ends.get().is_some_and(|ends| now.0 < ends[slot.as_usize()].load(Ordering::Relaxed))
    }
}
