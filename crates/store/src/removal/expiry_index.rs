//! The earliest expiry of each group of slots, so that the sweep visits only slots where something may have expired.
//!
//! Where few keys expire, checking each of 16384 slots twice a second would load a megabyte into the cache for nothing.
//! The times of all groups take as much memory as 64 slots.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;

use super::expired_fields::ExpiredFields;
use crate::LocalKvStore;
use crate::records::segments::ExpiryPass;
use crate::records::slot_table::SlotTable;
use crate::records::stats::{NEVER, SlotStats, unix_second};
use crate::writes::commit::SlotContext;

/// Slots per group.
const GROUP_SLOTS: u16 = 16;
const GROUPS: usize = (SLOT_COUNT / GROUP_SLOTS) as usize;
/// How many records all requests together may free between two steps of the sweep: about a millisecond.
const FREED_BY_REQUESTS_MAX: u64 = 2048;

/// The second in which the first record of each group expires, or an earlier one. It is lowered under the lock of a
/// slot, and reset only before all slots of the group are locked one after another, so relaxed access suffices.
pub(crate) struct ExpiryIndex {
    earliest_expiries: [AtomicU32; GROUPS],
    /// Records that the sweep found expired since the start.
    expired: AtomicU64,
    /// That number after its last step.
    expired_at_last_step: AtomicU64,
}

impl Default for ExpiryIndex {
    fn default() -> Self {
        Self {
            earliest_expiries: [const { AtomicU32::new(NEVER) }; GROUPS],
            expired: AtomicU64::new(0),
            expired_at_last_step: AtomicU64::new(0),
        }
    }
}

impl ExpiryIndex {
    /// Lowers the time of a slot's group to the slot's earliest expiry.
    #[inline]
    pub(crate) fn update(&self, slot: Slot, stats: &SlotStats) {
        if stats.has_expiries() {
            self.lower(group_of(slot), stats.earliest_expiry());
        }
    }

    /// Whether a request may free expired records, or has to leave them to the sweep.
    pub(crate) fn lets_requests_free(&self) -> bool {
        self.expired.load(Ordering::Relaxed) < self.expired_at_last_step.load(Ordering::Relaxed) + FREED_BY_REQUESTS_MAX
    }

    /// The slots of the groups in which a record may have expired.
    pub(crate) fn due_slots(&self, now: UnixMs) -> impl Iterator<Item = Slot> {
        let firsts = (0..SLOT_COUNT).step_by(GROUP_SLOTS.into()).filter_map(Slot::new);
        firsts.filter(move |&first| self.may_have_expired(group_of(first), now)).flat_map(rest_of_group)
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

/// How far a sweep has come.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryCursor {
    slot: Slot,
    /// What is left of that slot, if it was begun.
    pass: Option<ExpiryPass>,
}

impl ExpiryCursor {
    /// Before all slots.
    pub const FIRST: Self = Self { slot: Slot::FIRST, pass: None };
}

impl LocalKvStore {
    /// Frees the values of expired records from `from` on, and stops after the table in which it has visited `budget` records
    /// and slots. Groups in which nothing is due do not count. Returns where to continue; `None` after the last slot.
    #[must_use = "the next call goes on from there"]
    pub fn sweep_expired(&self, from: ExpiryCursor, budget: usize, now: UnixMs) -> Option<ExpiryCursor> {
        let next = self.sweep_groups(from, budget, now);
        self.expiry_index.expired_at_last_step.store(self.expired_keys(), Ordering::Relaxed);
        next
    }

    fn sweep_groups(&self, from: ExpiryCursor, mut budget: usize, now: UnixMs) -> Option<ExpiryCursor> {
        let starts = (0..SLOT_COUNT).step_by(GROUP_SLOTS.into()).skip(group_of(from.slot) + 1).filter_map(Slot::new);
        for begin in std::iter::once(from).chain(starts.map(|slot| ExpiryCursor { slot, pass: None })) {
            let group = group_of(begin.slot);
            if !self.expiry_index.may_have_expired(group, now) {
                let is_indexed =
                    |slot| !self.may_have_expired(slot, now) || self.expiry_index.may_have_expired(group, now);
                debug_assert!(rest_of_group(begin.slot).all(is_indexed), "an expiry was not noted");
            } else if let Some(next) = self.sweep_group(begin, &mut budget, now) {
                // The group stays due until one call visits all of it.
                self.expiry_index.lower(group, 0);
                return Some(next);
            }
        }
        None
    }

    /// Sweeps one group from `begin` on. Returns where to continue, or `None` if all its slots were visited.
    fn sweep_group(&self, mut begin: ExpiryCursor, budget: &mut usize, now: UnixMs) -> Option<ExpiryCursor> {
        if begin.slot.number().is_multiple_of(GROUP_SLOTS) {
            self.expiry_index.clear(group_of(begin.slot));
        }
        for slot in rest_of_group(begin.slot) {
            let begun = begin.pass.take();
            if *budget == 0 {
                return Some(ExpiryCursor { slot, pass: begun });
            }
            // Its thread serves clients, and must not wait for each slot of a command with very many keys.
            let Some(table) = self.slots[slot.as_usize()].try_lock() else {
                return Some(ExpiryCursor { slot, pass: begun });
            };
            let mut table = table.into_mutable(slot, &self.totals);
            let pass = self.expire(&mut table, begun.unwrap_or(ExpiryPass::new(now)), budget, &self.context(slot, now));
            if pass.is_some() {
                return Some(ExpiryCursor { slot, pass });
            }
            *budget = budget.saturating_sub(1);
            self.expiry_index.update(slot, &table.stats);
        }
        None
    }

    /// Frees the value of a key ahead of the sweep, if it has expired. If the key keeps a value, returns when that or
    /// its first field expires, which for a field may have passed.
    pub fn expire_key(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<UnixMs> {
        let key = self.hashed(key);
        self.change(slot, now, |table, context| {
            if table.expire_key(key, context) {
                self.expiry_index.expired.fetch_add(1, Ordering::Relaxed);
            }
            table.newest(key).filter(|record| record.is_live(now))?.due_at()
        })
    }

    /// Frees expired values of a slot, and takes the records that it visits from `budget`. Returns what is left of the pass.
    pub(crate) fn expire(
        &self,
        table: &mut SlotTable,
        pass: ExpiryPass,
        budget: &mut usize,
        context: &SlotContext<'_>,
    ) -> Option<ExpiryPass> {
        if !table.stats.may_have_expired(context.now) {
            return None;
        }
        if *budget == 0 {
            return Some(pass);
        }
        let live = table.stats.live;
        let step = table.expire(pass, *budget, context, |hash, since| self.due_hashes.add(hash, since, context.now));
        self.expiry_index.expired.fetch_add((live - table.stats.live).into(), Ordering::Relaxed);
        *budget = budget.saturating_sub(step.visited);
        step.rest
    }

    /// The count of the hash fields that have expired here.
    pub fn expired_fields(&self) -> &ExpiredFields {
        &self.commit_rules.expired_fields
    }

    /// How many expired values the sweep has found since the start; values that were replaced before do not count.
    #[must_use]
    pub fn expired_keys(&self) -> u64 {
        self.expiry_index.expired.load(Ordering::Relaxed)
    }

    /// For an assertion, which passes over a slot that is locked.
    fn may_have_expired(&self, slot: Slot, now: UnixMs) -> bool {
        !self.is_unused(slot)
            && self.slots[slot.as_usize()].try_lock().is_some_and(|table| table.stats.may_have_expired(now))
    }
}
