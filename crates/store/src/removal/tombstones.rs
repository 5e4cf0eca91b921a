//! Tombstone GC in a slot.
//!
//! `node/repair/tombstone_gc.rs` proves that tombstones are obsolete. The slot remembers the newest version that it has
//! deleted, and a key without a record refuses whatever a peer sends that is not newer. So even a message that is later
//! than any message should be cannot bring a deleted key back.

use std::time::Duration;

use fnv::FnvHashSet;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use crate::LocalKvStore;
use crate::changes::change::{Cause, Change};
use crate::records::record::StoredRecord;
use crate::records::slot_records::Page;
use crate::records::slot_table::{HashedKey, SlotTable};
use crate::writes::commit::SlotContext;

/// So many records of a slot are searched for tombstones whose sizes stand for all.
const SAMPLED_RECORDS: usize = 32;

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
    /// A write in the slot may still be reverted, so not all tombstones were checked.
    pub is_busy: bool,
    /// How many records were checked.
    pub scanned: usize,
}

impl LocalKvStore {
    /// Deletes the tombstones of a page that `policy` allows to go, and adds to `result`. Deletes none while a write in the slot
    /// may still be reverted. Returns where to continue, if anywhere.
    #[must_use = "the next call goes on from there"]
    pub fn gc_tombstones(
        &self,
        (slot, from): (Slot, u32),
        policy: GcPolicy,
        now: UnixMs,
        result: &mut GcResult,
    ) -> Option<u32> {
        if self.tombstones_and_records(slot).0 == 0 {
            return None;
        }
        self.change(slot, now, |table, context| {
            if !table.pending.is_empty() {
                result.is_busy = true;
                return None;
            }
            let Page { records, visited, next } = table.records.tombstone_page(from);
            result.scanned += visited;
            let mut obsolete = Vec::new();
            for record in records {
                let end = policy.grace_end(record, context);
                // A `gc_before` in the future was determined before the clock was set back.
                if end > policy.gc_before
                    || policy.gc_before > context.now
                    || self.ledger.needs_tombstone(record.version())
                {
                    result.next = Some(result.next.map_or(end, |next| next.min(end)));
                } else {
                    obsolete.push(record.clone());
                }
            }
            result.tombstones += obsolete.len();
            for tombstone in obsolete {
                remove_tombstone(table, self.hashed(tombstone.key()), context);
            }
            table.records.shrink(context.hash_state);
            next
        })
    }

    /// How many tombstones a slot has, and how many records in all.
    pub fn tombstones_and_records(&self, slot: Slot) -> (usize, usize) {
        if self.is_unused(slot) {
            return (0, 0);
        }
        let table = self.slots[slot.as_usize()].lock();
        (table.records.len() - table.stats.live as usize, table.records.len())
    }

    /// The tombstones of a page that have been here for `age`, and whose keys have no write that may be reverted. Also
    /// returns how many records were looked at, and where the next one begins.
    pub fn committed_tombstones(
        &self,
        (slot, from): (Slot, u32),
        age: Duration,
        now: UnixMs,
    ) -> (Vec<StoredRecord>, usize, Option<u32>) {
        self.change(slot, now, |table, context| {
            let pending: FnvHashSet<u64> = table.pending.hashes().collect();
            let is_due = |record: &&StoredRecord| {
                Duration::from_millis(now.0.abs_diff(record.received_at().0)) >= age
                    && !self.ledger.needs_tombstone(record.version())
                    && (pending.is_empty() || !pending.contains(&context.hash(record.key())))
            };
            let Page { records, visited, next } = table.records.tombstone_page(from);
            (records.into_iter().filter(is_due).cloned().collect(), visited, next)
        })
    }

    /// About how much memory the tombstones of a slot take. It needs no count of memory, which would slow down writes.
    pub fn estimate_tombstone_bytes(&self, slot: Slot) -> usize {
        let (tombstones, _) = self.tombstones_and_records(slot);
        if tombstones == 0 {
            return 0;
        }
        let table = self.slots[slot.as_usize()].lock();
        let sample = || table.records.iter().take(SAMPLED_RECORDS);
        let key_bytes =
            mean_key_bytes(sample().filter(|record| record.is_tombstone())).or_else(|| mean_key_bytes(sample()));
        tombstones * StoredRecord::footprint(key_bytes.unwrap_or(0), 0, true)
    }

    /// Lets a slot refuse late messages as if it had dropped a tombstone of this version.
    pub fn note_dropped_tombstones(&self, slot: Slot, up_to: Version) {
        self.lock_to_change(slot).raise_gc_version(up_to);
    }

    /// Whether a key has no record, and refuses late messages up to `version` all the same.
    pub fn has_dropped(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        let table = self.slots[slot.as_usize()].lock();
        table.newest(self.hashed(key)).is_none() && table.gc_version() >= version
    }

    /// Keeps the tombstone of `version` from being reverted, if it is the key's newest record.
    ///
    /// # Errors
    /// The version that the key has instead; `None` if it is in a transaction that may not be decided.
    pub fn pin_tombstone(&self, slot: Slot, key: &[u8], version: Version) -> Result<(), Option<Version>> {
        let (key, table) = (self.hashed(key), self.slots[slot.as_usize()].lock());
        if self.intents.conflict(key.hash, Version::default()).is_some() {
            return Err(None);
        }
        table.expiry_tombstone(key, version).map(StoredRecord::mark_observed).ok_or_else(|| Some(table.version_of(key)))
    }

    /// Deletes these tombstones of a slot, as far as they are still the newest records of their keys, and no undo entry
    /// refers to them.
    pub fn drop_tombstones<'k>(&self, slot: Slot, keys: impl Iterator<Item = (&'k [u8], Version)>, now: UnixMs) {
        self.change(slot, now, |table, context| {
            let pending: FnvHashSet<u64> = table.pending.hashes().collect();
            for (key, version) in keys {
                let key = self.hashed(key);
                if !pending.contains(&key.hash)
                    && !self.ledger.needs_tombstone(version)
                    && table.expiry_tombstone(key, version).is_some()
                {
                    remove_tombstone(table, key, context);
                }
            }
            table.records.shrink(context.hash_state);
        });
    }
}

/// Deletes the record of a key, which is a tombstone.
fn remove_tombstone(table: &mut SlotTable, key: HashedKey<'_>, context: &SlotContext<'_>) {
    if let Some(tombstone) = table.records.remove(key) {
        context.commit_rules.note(Change::removal(&tombstone, Cause::Obsolete));
        table.extras.count(&tombstone, -1);
        table.raise_gc_version(tombstone.version());
    }
}

fn mean_key_bytes<'a>(records: impl Iterator<Item = &'a StoredRecord>) -> Option<usize> {
    let (count, bytes) =
        records.fold((0_usize, 0_usize), |(count, bytes), record| (count + 1, bytes + record.key().len()));
    bytes.checked_div(count)
}
