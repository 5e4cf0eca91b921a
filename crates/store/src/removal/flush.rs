//! FLUSHALL and FLUSHDB, slot by slot, while requests continue.
//!
//! A slot applies the newest committed flush marker, and a newer one that has only started if no larger ballot was ever
//! promised in the slot.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::flush::{FlushMarker, FlushMarkers, MarkerSet};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};

use crate::LocalKvStore;
use crate::changes::change::Cause;
use crate::changes::entry::Entry;
use crate::records::memory::used_bytes;
use crate::records::record::StoredRecord;
use crate::records::slot_table::{DroppedRecords, SlotTable};

/// Slots that one call searches for keys that a flush skipped.
const SLOTS_PER_CALL: usize = 1024;
/// A flush that removes more records ends the captures, since noting them all would hold up requests.
pub(crate) const CAPTURED_RECORDS_MAX: usize = 100_000;

/// The flush markers that a store knows, and its progress in applying them.
#[derive(Default)]
pub(crate) struct FlushTracker {
    state: Mutex<FlushState>,
    /// The slot where the next search for skipped keys begins.
    next_slot: AtomicUsize,
}

#[derive(Clone, Default)]
struct FlushState {
    markers: FlushMarkers,
    /// The markers that all slots have applied.
    complete: MarkerSet,
}

/// A marker that some slots may not have applied.
struct OpenMarker {
    marker: FlushMarker,
    is_committed: bool,
}

/// The started and then the committed markers, without those that are `complete`.
fn open_markers(markers: &FlushMarkers, complete: &MarkerSet) -> Vec<OpenMarker> {
    let started = markers.started.iter().map(|marker| OpenMarker { marker, is_committed: false });
    let committed = markers.committed.iter().map(|marker| OpenMarker { marker, is_committed: true });
    started.chain(committed).filter(|open| !complete.includes(open.marker)).collect()
}

/// The result of a flush.
#[must_use = "dropping the records here and now frees all the memory on this thread"]
pub struct FlushResult {
    /// The records that were removed.
    pub dropped: DroppedRecords,
    /// The time of a ballot that keeps some slots from applying the marker; `None` if all have applied it.
    pub conflicting_ballot: Option<Hlc>,
}

/// What an eviction has done in one page.
pub struct EvictedPage {
    /// How many records were looked at.
    pub visited: usize,
    /// How many keys have lost their values.
    pub values: u32,
    /// The memory of the records that were dropped.
    pub bytes: usize,
    /// Whether the whole slot has applied the horizon now.
    pub is_last: bool,
}

impl LocalKvStore {
    /// Removes the records that a flush marker covers, committed or not, and refuses such versions from now on, except in
    /// slots where a larger ballot was promised. When this returns, no other slot has any of them.
    pub fn flush(&self, marker: impl Into<FlushMarker>) -> FlushResult {
        self.flush_slots(marker.into(), false)
    }

    /// As [`Self::flush`], for a committed marker: all slots apply it. Returns the removed records, to be freed where
    /// no request waits.
    pub fn flush_committed(&self, marker: FlushMarker) -> DroppedRecords {
        self.flush_slots(marker, true).dropped
    }

    /// The newest flush markers that this store knows.
    #[must_use]
    pub fn flush_markers(&self) -> FlushMarkers {
        self.flushes.state.lock().markers.clone()
    }

    /// The markers that all slots have applied.
    #[must_use]
    pub fn applied_markers(&self) -> MarkerSet {
        self.flushes.state.lock().complete.clone()
    }

    /// The newest marker of all keys that all slots have applied, or the default version.
    #[must_use]
    pub fn flush_marker(&self) -> Version {
        self.flushes.state.lock().complete.of_all()
    }

    /// Up to `count` keys that a flush has skipped because of promises in their slots, although other nodes may have
    /// removed them. Each call searches some of the slots, and the next one continues there.
    #[must_use]
    pub fn skipped_by_flush(&self, count: usize) -> Vec<Bytes> {
        let FlushState { markers: FlushMarkers { started, committed }, complete } = self.flushes.state.lock().clone();
        let unfinished: Vec<_> =
            started.iter().filter(|&marker| !complete.includes(marker) && !committed.includes(marker)).collect();
        if unfinished.is_empty() {
            return Vec::new();
        }
        let mut keys = Vec::new();
        let from = self.flushes.next_slot.fetch_add(SLOTS_PER_CALL, Ordering::Relaxed);
        for slot in (from..from + SLOTS_PER_CALL).map(|number| number % self.slots.len()) {
            let table = self.slots[slot].lock();
            for marker in unfinished.iter().filter(|&&marker| !table.has_applied(marker)) {
                let older = table.records.iter().filter(|record| marker.covers(record.key(), record.version()));
                keys.extend(older.take(count - keys.len()).map(|record| Bytes::copy_from_slice(record.key())));
            }
        }
        keys
    }

    /// Waits until the edits that hold the locks of their slots now have ended.
    pub fn await_edits(&self) {
        for slot in Slot::all() {
            drop(self.slots[slot.as_usize()].lock());
        }
    }

    /// Notes a marker, which no slot applies yet.
    pub fn announce_flush(&self, marker: impl Into<FlushMarker>, is_committed: bool) {
        let mut state = self.flushes.state.lock();
        let is_new = state.markers.advance(marker.into(), is_committed);
        let Some(journal) = self.journal() else { return };
        if is_new {
            journal.append(&Entry::Flushed(state.markers.clone()));
        }
        // No client's reply rests on the news that a flush is committed.
        if !is_committed && !is_on(Mutation::FlushMarkerNotSynced) {
            journal.require_sync();
        }
    }

    /// Applies the horizon of an eviction, which is a committed marker, to the next page of a slot.
    pub fn evict_page(&self, slot: Slot, horizon: Version, now: UnixMs) -> EvictedPage {
        let mut dropped = DroppedRecords::default();
        let mut table = self.lock_to_change(slot);
        let live_before = table.stats.live;
        let pending_before = table.pending.bytes();
        let visited = table.evict_page(horizon, &self.hash_state, &mut dropped);
        self.uncommitted_bytes.fetch_sub(pending_before - table.pending.bytes(), Ordering::Relaxed);
        // A value that the sweep has not come to yet has expired all the same, and has that event.
        let cause_of = |record: &StoredRecord| if record.is_expired(now) { Cause::Expiry } else { Cause::Eviction };
        self.note_dropped(&table, &dropped, cause_of);
        let bytes = dropped.iter().map(used_bytes).sum();
        EvictedPage {
            visited,
            bytes,
            values: live_before - table.stats.live,
            is_last: table.has_applied(horizon.into()),
        }
    }

    fn flush_slots(&self, marker: FlushMarker, is_committed: bool) -> FlushResult {
        let mut flushed = FlushResult { dropped: DroppedRecords::default(), conflicting_ballot: None };
        self.announce_flush(marker, is_committed);
        let FlushState { markers, complete } = self.flushes.state.lock().clone();
        if complete.includes(marker) {
            return flushed;
        }
        let markers = open_markers(&markers, &complete);
        let mut removed = 0;
        // Keys with a single replica are read together under their locks. Such a read must not see half of the flush, so
        // the slots that have lost keys stay locked until the end.
        let keeps_locks = !self.commit_rules.replicated.load(Ordering::Relaxed);
        let mut kept_locks = Vec::new();
        for slot in Slot::all() {
            let mut table = self.lock_to_change(slot);
            // An eviction ends here, and must not apply the next horizon to all slots in one step.
            if table.has_applied(marker) {
                continue;
            }
            self.observers().young_keys.note_all_keys();
            let live_before = table.stats.live;
            if let Some(captures) = self.observers().captures() {
                let mut dropped = DroppedRecords::default();
                self.apply_markers(&markers, slot, &mut table, &mut dropped);
                removed += dropped.records();
                match removed <= CAPTURED_RECORDS_MAX {
                    true => self.note_dropped(&table, &dropped, |_| Cause::Flush),
                    false => captures.lose_all(),
                }
                flushed.dropped.append(dropped);
            } else {
                self.apply_markers(&markers, slot, &mut table, &mut flushed.dropped);
            }
            if !table.has_applied(marker) {
                let ballot = self.promises.promised_above(slot, marker.version);
                flushed.conflicting_ballot = flushed.conflicting_ballot.max(ballot);
            }
            if keeps_locks && table.stats.live < live_before {
                kept_locks.push(table);
            }
        }
        drop(kept_locks);
        self.observers().note_flush(flushed.dropped.records() > 0);
        if flushed.conflicting_ballot.is_none() {
            self.flushes.state.lock().complete.insert(marker);
        }
        flushed
    }

    /// Tells the observers of the records that a slot has just lost.
    fn note_dropped(&self, table: &SlotTable, dropped: &DroppedRecords, cause_of: impl Fn(&StoredRecord) -> Cause) {
        self.commit_rules.note_dropped(dropped, cause_of, |key| table.newest(self.hashed(key)).is_some());
    }

    /// Applies to a slot the markers that it may apply.
    fn apply_markers(&self, markers: &[OpenMarker], slot: Slot, table: &mut SlotTable, dropped: &mut DroppedRecords) {
        for &OpenMarker { marker, is_committed } in markers {
            if is_committed
                || self.promises.promised_above(slot, marker.version).is_none()
                || is_on(Mutation::FlushIgnoresPromises)
            {
                self.apply_marker(marker, slot, table, dropped);
            }
        }
    }

    fn apply_marker(&self, marker: FlushMarker, slot: Slot, table: &mut SlotTable, dropped: &mut DroppedRecords) {
        if !table.has_applied(marker) {
            let pending_before = table.pending.bytes();
            table.flush(marker, self.max_hlcs.of(slot), &self.hash_state, dropped);
            self.uncommitted_bytes.fetch_sub(pending_before - table.pending.bytes(), Ordering::Relaxed);
        }
    }
}
