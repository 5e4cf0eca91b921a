//! The earliest expiry of each group of slots, so that the sweep visits only slots where something may have expired.
//!
//! Where few keys expire, checking each of 16384 slots twice a second would load a megabyte into the cache for nothing.
//! The times of all groups take as much memory as 64 slots.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use crate::ring::{SLOT_COUNT, Slot};
use crate::store::LocalKvStore;
use crate::store::records::stats::{NEVER, SlotStats, unix_second};
use crate::time::UnixMs;

/// Slots per group.
const GROUP_SLOTS: u16 = 16;
const GROUPS: usize = (SLOT_COUNT / GROUP_SLOTS) as usize;

/// The second in which the first record of each group expires, or an earlier one. It is lowered under the lock of a
/// slot, and reset only before all slots of the group are locked one after another, so relaxed access suffices.
pub(in crate::store) struct ExpiryIndex {
    earliest_expiries: [AtomicU32; GROUPS],
    /// Records that the sweep found expired since the start.
    expired: AtomicU64,
}

impl Default for ExpiryIndex {
    fn default() -> Self {
        Self { earliest_expiries: [const { AtomicU32::new(NEVER) }; GROUPS], expired: AtomicU64::new(0) }
    }
}

impl ExpiryIndex {
    /// Lowers the time of a slot's group to the slot's earliest expiry.
    #[inline]
    pub(in crate::store) fn update(&self, slot: Slot, stats: &SlotStats) {
        if stats.has_expiries() {
            self.lower(group_of(slot), stats.earliest_expiry());
        }
    }

    #[inline]
    fn lower(&self, group: usize, to: u32) {
        if to < self.earliest_expiries[group].load(Ordering::Relaxed) {
            self.earliest_expiries[group].fetch_min(to, Ordering::Relaxed);
        }
    }

    fn clear(&self, group: usize) {
        self.earliest_expiries[group].store(NEVER, Ordering::Relaxed);
    }

    fn may_have_expired(&self, group: usize, now: UnixMs) -> bool {
        self.earliest_expiries[group].load(Ordering::Relaxed) <= unix_second(now)
    }
}

fn group_of(slot: Slot) -> usize {
    usize::from(slot.number() / GROUP_SLOTS)
}

/// The slots of a group from `begin` on.
fn rest_of_group(begin: Slot) -> impl Iterator<Item = Slot> {
    let end = (begin.number() / GROUP_SLOTS + 1) * GROUP_SLOTS;
    (begin.number()..end).filter_map(Slot::new)
}

impl LocalKvStore {
    /// Frees the values of expired records, slot by slot from `from` on, and stops after the slot in which it has
    /// visited `budget` records and slots. Groups in which nothing is due do not count. Returns the slot to continue
    /// with.
    #[must_use = "the next call goes on from there"]
    pub fn sweep_expired(&self, from: Slot, budget: usize, now: UnixMs) -> Slot {
        let (first, mut visited) = (group_of(from), 0);
        let starts = (0..SLOT_COUNT).step_by(GROUP_SLOTS.into()).filter_map(Slot::new);
        // The slots before `from` in its group come last.
        let others = starts.clone().skip(first + 1).chain(starts.take(first + 1));
        for begin in std::iter::once(from).chain(others) {
            let group = group_of(begin);
            if !self.expiry_index.may_have_expired(group, now) {
                let is_indexed =
                    |slot| !self.may_have_expired(slot, now) || self.expiry_index.may_have_expired(group, now);
                debug_assert!(rest_of_group(begin).all(is_indexed), "an expiry was not noted");
            } else if let Some(next) = self.sweep_group(begin, budget, &mut visited, now) {
                return next;
            }
        }
        from
    }

    /// Sweeps one group from `begin` on. Returns the slot to continue with, or `None` if all were visited.
    fn sweep_group(&self, begin: Slot, budget: usize, visited: &mut usize, now: UnixMs) -> Option<Slot> {
        let group = group_of(begin);
        if begin.number().is_multiple_of(GROUP_SLOTS) {
            self.expiry_index.clear(group);
        }
        for slot in rest_of_group(begin) {
            if *visited >= budget {
                // The group stays due until one pass visits all of it.
                self.expiry_index.lower(group, unix_second(now));
                return Some(slot);
            }
            *visited += 1;
            let mut table = self.slots[slot.as_usize()].lock();
            if table.stats.may_have_expired(now) {
                *visited += table.records.len();
                let live = table.stats.live;
                table.expire(&self.context(slot, now));
                self.expiry_index.expired.fetch_add((live - table.stats.live).into(), Ordering::Relaxed);
                self.due_hashes.collect(&table, now);
            }
            self.expiry_index.update(slot, &table.stats);
        }
        None
    }

    /// How many expired values the sweep has found since the start; values that were replaced before do not count.
    #[must_use]
    pub fn expired_keys(&self) -> u64 {
        self.expiry_index.expired.load(Ordering::Relaxed)
    }

    fn may_have_expired(&self, slot: Slot, now: UnixMs) -> bool {
        !self.is_unused(slot) && self.slots[slot.as_usize()].lock().stats.may_have_expired(now)
    }
}
