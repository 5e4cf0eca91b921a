//! Tombstone GC in a slot.
//!
//! `replica/tombstone_gc.rs` proves that tombstones are obsolete. The slot remembers the newest version that it has
//! deleted, and a key without a record refuses whatever a peer sends that is not newer. So even a message that is later
//! than any message should be cannot bring a deleted key back.

use super::LocalKvStore;
use super::commit::SlotContext;
use super::record::StoredRecord;
use crate::ring::Slot;
use crate::time::UnixMs;

/// Which tombstones may be deleted.
#[derive(Clone, Copy, Debug)]
pub struct GcPolicy {
    /// How long a tombstone is kept in any case, in milliseconds from its arrival here: its version may lie years
    /// ahead.
    pub grace_ms: u64,
    /// Tombstones whose grace period was over then may be deleted.
    pub gc_before: UnixMs,
}

impl GcPolicy {
    /// When the tombstone's grace period ends.
    fn grace_end(&self, tombstone: &StoredRecord, context: &SlotContext<'_>) -> UnixMs {
        let last_step = &context.commit_rules.monotonic_since;
        let received_at = last_step.started_at(tombstone.received_at(), context.now);
        UnixMs(received_at.0.saturating_add(last_step.with_margin(self.grace_ms)))
    }
}

/// The result of tombstone GC in one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GcResult {
    /// How many tombstones were deleted.
    pub tombstones: usize,
    /// When the first grace period of those that stay ends.
    pub next: Option<UnixMs>,
    /// A write in the slot may still be reverted, so no tombstone was checked.
    pub is_busy: bool,
    /// How many records were checked.
    pub scanned: usize,
}

impl LocalKvStore {
    /// Deletes the tombstones of a slot that `policy` allows to go. Deletes none while a write in the slot may still be
    /// reverted.
    #[must_use = "it says when to come again"]
    pub fn gc_tombstones(&self, slot: Slot, policy: GcPolicy, now: UnixMs) -> GcResult {
        let tombstones = {
            let table = self.slots[slot.as_usize()].lock();
            table.records.len() - table.stats.live as usize
        };
        if tombstones == 0 {
            return GcResult::default();
        }
        self.change(slot, now, |table, context| {
            let is_busy = !table.pending.is_empty();
            if is_busy {
                return GcResult { is_busy, ..GcResult::default() };
            }
            let mut dropped = GcResult { scanned: table.records.len(), ..GcResult::default() };
            let mut gc_version = table.gc_version();
            table.retain(context, |record| {
                if !record.is_tombstone() {
                    return true;
                }
                let end = policy.grace_end(record, context);
                // A `gc_before` in the future was determined before the clock was set back.
                if end > policy.gc_before || policy.gc_before > context.now {
                    dropped.next = Some(dropped.next.map_or(end, |next| next.min(end)));
                    return true;
                }
                dropped.tombstones += 1;
                gc_version = gc_version.max(record.version());
                false
            });
            table.raise_gc_version(gc_version);
            dropped
        })
    }
}
