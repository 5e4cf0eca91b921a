//! Minimum ballots: what is left of promises that have ended without their write (`promise.rs`).
//!
//! One number for each slot is enough for updates that are prepared at once. A large transaction prepares its last keys
//! seconds after it has drawn its ballot, and by then some other key of their slots would have raised that number. So while one
//! is under way, minimum ballots are kept by key.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::version::Hlc;

use super::FixedMap;

/// How many keys have a minimum ballot of their own at most. Further ones raise that of their slot.
const KEYS_MAX: usize = 1 << 20;

/// The times of the largest ballots whose updates may have failed.
pub(super) struct MinBallots {
    by_slot: Box<[AtomicU64]>,
    /// By the hash of the key. It is empty unless `is_by_key`, which changes only under its lock.
    by_key: Mutex<FixedMap<u64, (Slot, Hlc)>>,
    is_by_key: AtomicBool,
}

impl MinBallots {
    pub(super) fn new() -> Self {
        let by_slot = (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect();
        Self { by_slot, by_key: Mutex::default(), is_by_key: AtomicBool::new(false) }
    }

    /// The minimum ballot of a key; 0 if it has none.
    pub(super) fn get(&self, slot: Slot, hash: u64) -> Hlc {
        // In this order, because an entry is removed only after it has raised its slot.
        let own = match self.is_by_key.load(Ordering::Acquire) {
            true => self.by_key.lock().get(&hash).map(|&(_, time)| time),
            false => None,
        };
        own.unwrap_or_default().max(Hlc(self.by_slot[slot.as_usize()].load(Ordering::Acquire)))
    }

    /// Raises the minimum ballot of a key, and perhaps of all others in its slot.
    pub(super) fn raise(&self, slot: Slot, hash: u64, time: Hlc) {
        if self.is_by_key.load(Ordering::Acquire) {
            let mut by_key = self.by_key.lock();
            if self.is_by_key.load(Ordering::Acquire) && by_key.len() < KEYS_MAX {
                let (known_slot, known) = by_key.entry(hash).or_insert((slot, time));
                if *known_slot == slot {
                    *known = time.max(*known);
                    return;
                }
            }
        }
        self.by_slot[slot.as_usize()].fetch_max(time.0, Ordering::AcqRel);
    }

    pub(super) fn clear(&self) {
        self.by_key.lock().clear();
        self.by_slot.iter().for_each(|time| time.store(0, Ordering::Release));
    }

    /// From now on keeps minimum ballots by key, or gives those of keys to their slots.
    pub(super) fn keep_by_key(&self, is_by_key: bool) {
        let mut by_key = self.by_key.lock();
        if !is_by_key {
            for (slot, time) in std::mem::take(&mut *by_key).into_values() {
                self.by_slot[slot.as_usize()].fetch_max(time.0, Ordering::AcqRel);
            }
        }
        self.is_by_key.store(is_by_key, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minimum_ballot_spares_other_keys_only_for_a_while_and_never_falls() {
        let (ballots, slot) = (MinBallots::new(), Slot::FIRST);
        let of_two_keys = || [1, 2].map(|hash| ballots.get(slot, hash).0);
        ballots.raise(slot, 1, Hlc(5));
        assert_eq!(of_two_keys(), [5, 5]);
        ballots.keep_by_key(true);
        ballots.raise(slot, 1, Hlc(9));
        ballots.raise(slot, 1, Hlc(7));
        assert_eq!(of_two_keys(), [9, 5]);
        ballots.keep_by_key(false);
        assert_eq!(of_two_keys(), [9, 9]);
    }
}
