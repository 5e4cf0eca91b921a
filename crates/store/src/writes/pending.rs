//! The pending writes of a slot: its undo log and its abort markers.
//!
//! Most slots have neither most of the time, so both live in a box that exists only when needed, and reads never look
//! at it.

use std::cell::RefCell;

use ringkv_base::flush::FlushMarker;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::version::Version;

use super::abort_markers::AbortMarkers;
use super::commit::SlotContext;
use super::undo::{UndoEntry, UndoLog, UndoPosition};
use crate::records::record::StoredRecord;

/// The undo log and the abort markers of a slot, if it has any.
#[derive(Default)]
pub(crate) struct PendingWrites(Option<Box<Lists>>);

#[derive(Default)]
struct Lists {
    undo_log: UndoLog,
    abort_markers: AbortMarkers,
    /// The previous sweep found the lists empty as well.
    is_idle: bool,
}

impl Lists {
    #[inline]
    fn is_empty(&self) -> bool {
        self.undo_log.len() + self.abort_markers.len() == 0
    }
}

/// How many spare lists a thread keeps: a burst of writes needs again what watermarks have freed. They take 5 KB each
/// at most.
const SPARES_MAX: usize = 1024;

thread_local! {
    /// Empty lists for any slot, the last used on top.
    #[expect(clippy::vec_box, reason = "the boxes go from slot to slot")]
    static SPARES: RefCell<Vec<Box<Lists>>> = const { RefCell::new(Vec::new()) };
}

/// Keeps empty lists for the next slot that needs some.
#[inline]
fn recycle_lists(mut lists: Box<Lists>) {
    lists.undo_log.rewind();
    lists.undo_log.shrink();
    lists.abort_markers.shrink();
    lists.is_idle = false;
    SPARES.with_borrow_mut(|spares| {
        if spares.len() < SPARES_MAX {
            spares.push(lists);
        }
    });
}

/// The lists that were in use last, or new ones. Those that follow are prefetched.
#[expect(clippy::unnecessary_box_returns, reason = "the boxes go from slot to slot")]
#[inline]
fn spare_lists() -> Box<Lists> {
    SPARES.with_borrow_mut(|spares| {
        if let [.., later, _, soon, _, _] = &spares[..] {
            prefetch_lists(later);
            prefetch(soon.undo_log.address());
        }
        spares.pop().unwrap_or_default()
    })
}

fn prefetch_lists(lists: &Lists) {
    let address = std::ptr::from_ref(lists).cast::<u8>();
    prefetch(address);
    prefetch(address.wrapping_add(size_of::<Lists>() - 1));
}

impl PendingWrites {
    /// Whether there are neither undo entries nor abort markers.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|lists| lists.is_empty())
    }

    /// Removes committed entries and expired markers.
    #[inline]
    pub(crate) fn purge(&mut self, context: &SlotContext<'_>) {
        if let Some(lists) = &mut self.0 {
            lists.undo_log.purge_committed(context);
            lists.abort_markers.expire(context);
        }
    }

    /// Commits the oldest entry before its time; false if there is none.
    pub(crate) fn commit_oldest(&mut self, context: &SlotContext<'_>) -> bool {
        self.0.as_mut().is_some_and(|lists| lists.undo_log.commit_oldest(context))
    }

    /// Commits the oldest entries as long as they have this version. Returns whether no entry is left.
    pub(crate) fn commit_leading(&mut self, version: Version, context: &SlotContext<'_>) -> bool {
        while self
            .0
            .as_ref()
            .is_some_and(|lists| lists.undo_log.len() > 0 && lists.undo_log.entry(0).version == version)
        {
            self.commit_oldest(context);
        }
        self.purge_and_recycle(context);
        self.uncommitted_records() == 0
    }

    /// The lists. If there are none, takes those that were in use last.
    #[inline]
    fn lists(&mut self) -> &mut Lists {
        self.0.get_or_insert_with(spare_lists)
    }

    /// Logs a new record and the one that it replaced, if a revert may concern either.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the entry is made where it stays, and not copied for the call")]
    pub(crate) fn log(&mut self, hash: u64, new: NewEntry, undo: Option<StoredRecord>, context: &SlotContext<'_>) {
        let undo = undo.filter(|_| !is_on(Mutation::NoUndoRecord));
        let undo = if new.is_uncommitted { undo } else { self.if_possibly_uncommitted(undo) };
        if new.is_uncommitted || undo.is_some() || context.arrives_uncommitted(new.version) {
            let entry = UndoEntry {
                hash,
                version: new.version,
                arrived_at: context.now,
                undo: undo.map(StoredRecord::into_unloaded),
                committed: !new.is_uncommitted,
                was_newest: new.is_newest,
                is_update: false,
            };
            self.lists().undo_log.push(entry);
        }
    }

    /// Keeps the record that a committed one replaced only if a revert may still ask whether it was read.
    fn if_possibly_uncommitted(&self, undo: Option<StoredRecord>) -> Option<StoredRecord> {
        undo.filter(|record| record.arrived_uncommitted() && self.0.is_some())
    }

    /// Inserts a committed record below the entry at `at`, above the record that was there.
    pub(crate) fn insert_below(&mut self, hash: u64, at: usize, record: StoredRecord, context: &SlotContext<'_>) {
        let Some(lists) = &mut self.0 else { return };
        record.mark_never_newest();
        let entry = NewEntry { version: record.version(), is_uncommitted: false, is_newest: false };
        let undo = lists.undo_log.replace_undo(at, Some(record));
        self.log(hash, entry, undo, context);
    }

    /// The hashes of the keys that have entries.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|lists| lists.undo_log.hashes())
    }

    /// The index of a version's entry.
    pub(crate) fn position(&self, hash: u64, version: Version) -> Option<usize> {
        self.0.as_ref()?.undo_log.position(hash, version)
    }

    /// The entry of a version.
    pub(crate) fn entry(&self, hash: u64, version: Version) -> Option<&UndoEntry> {
        let undo_log = &self.0.as_ref()?.undo_log;
        undo_log.position(hash, version).map(|at| undo_log.entry(at))
    }

    /// The entry of a version, to change anything but its `undo` record.
    pub(super) fn entry_mut(&mut self, hash: u64, version: Version) -> Option<&mut UndoEntry> {
        let undo_log = &mut self.0.as_mut()?.undo_log;
        undo_log.position(hash, version).map(|at| undo_log.entry_mut(at))
    }

    /// Marks `version` as the write of an update.
    pub(crate) fn mark_update(&mut self, hash: u64, version: Version) {
        if let Some(entry) = self.entry_mut(hash, version) {
            entry.is_update = true;
        }
    }

    /// The record of `version`, if it lies below another one.
    pub(crate) fn undo_of(&self, key: &[u8], version: Version) -> Option<&StoredRecord> {
        let undo_log = &self.0.as_ref()?.undo_log;
        undo_log.entry_above(key, version).and_then(|at| undo_log.entry(at).undo.as_ref())
    }

    /// Where `version` belongs in a key whose newest version is `top`, which is larger.
    pub(super) fn undo_position(
        &self,
        hash: u64,
        top: Version,
        version: Version,
        context: &SlotContext<'_>,
    ) -> UndoPosition {
        self.0
            .as_ref()
            .map_or(UndoPosition::Superseded, |lists| lists.undo_log.undo_position(hash, top, version, context))
    }

    /// Whether this version of a key is here, and may still be reverted.
    pub(crate) fn has_uncommitted(&self, hash: u64, version: Version, context: &SlotContext<'_>) -> bool {
        let Some(lists) = &self.0 else { return false };
        lists.undo_log.uncommitted_before(lists.undo_log.len(), hash, version, context).is_some()
    }

    /// Whether the entry at `at` may still be reverted.
    pub(crate) fn is_uncommitted(&self, at: usize, context: &SlotContext<'_>) -> bool {
        self.0.as_ref().is_some_and(|lists| lists.undo_log.is_uncommitted(at, context))
    }

    /// Removes the entry at `at`. If its record lies below another entry, that one takes over the record below.
    /// Otherwise its record is the key's newest, and the one to restore is returned.
    pub(crate) fn revert(&mut self, key: &[u8], at: usize) -> RevertEffect {
        let Some(lists) = &mut self.0 else { return RevertEffect::Unchanged };
        let undo_log = &mut lists.undo_log;
        let above = undo_log.entry_above(key, undo_log.entry(at).version);
        let below = undo_log.replace_undo(at, None);
        let outcome = match above {
            Some(above) => {
                undo_log.replace_undo(above, below);
                RevertEffect::Unchanged
            }
            None => RevertEffect::Restored(below),
        };
        undo_log.remove(at);
        outcome
    }

    /// Whether a version has an abort marker.
    #[inline]
    pub(crate) fn is_aborted(&self, hash: u64, version: Version, context: &SlotContext<'_>) -> bool {
        self.0.as_ref().is_some_and(|lists| lists.abort_markers.contains(hash, version, context))
    }

    /// Whether there is room for the abort marker of a version.
    pub(crate) fn can_add_abort_marker(&self, hash: u64, version: Version, context: &SlotContext<'_>) -> bool {
        let has_room = self.0.as_ref().is_none_or(|lists| lists.abort_markers.has_room());
        context.has_room && has_room || self.is_aborted(hash, version, context)
    }

    /// Adds an abort marker for a version, after [`Self::can_add_abort_marker`].
    pub(crate) fn add_abort_marker(&mut self, hash: u64, version: Version, context: &SlotContext<'_>) {
        self.lists().abort_markers.insert(hash, version, context.now);
    }

    /// Removes the abort marker of a version that another replica keeps all the same.
    pub(super) fn remove_abort_marker(&mut self, hash: u64, version: Version) {
        if let Some(lists) = &mut self.0 {
            lists.abort_markers.remove(hash, version);
        }
    }

    /// Removes everything up to the flush marker, and moves the records to `freed`.
    pub(crate) fn flush(&mut self, marker: FlushMarker, freed: &mut Vec<StoredRecord>) {
        if let Some(lists) = &mut self.0 {
            lists.undo_log.flush(marker, freed);
            if marker.database.is_none() {
                lists.abort_markers.flush(marker.version);
            }
        }
    }

    /// As [`Self::flush`], for a flush of some keys.
    pub(crate) fn drop_undo_records(
        &mut self,
        is_covered: impl Fn(&StoredRecord) -> bool,
        freed: &mut Vec<StoredRecord>,
    ) {
        if let Some(lists) = &mut self.0 {
            lists.undo_log.drop_undo_records(is_covered, freed);
        }
    }

    /// Returns unused memory; true if nothing is left. Lists that are empty for the first time stay, so that a slot
    /// with occasional writes does not allocate them each time.
    pub(crate) fn shrink(&mut self) -> bool {
        let Some(lists) = &mut self.0 else { return true };
        let is_empty = lists.is_empty();
        if is_empty && lists.is_idle {
            self.0 = None;
            return true;
        }
        lists.is_idle = is_empty;
        lists.undo_log.shrink();
        lists.abort_markers.shrink();
        false
    }

    /// Removes committed entries and expired markers, and leaves lists that are empty then to the next slot that needs
    /// some: they are still in the cache, unlike those that this slot would find at its next write. Returns how many
    /// bytes were freed.
    #[inline]
    pub(crate) fn purge_and_recycle(&mut self, context: &SlotContext<'_>) -> usize {
        let before = self.bytes();
        self.purge(context);
        let freed = before - self.bytes();
        if let Some(lists) = self.0.take_if(|lists| lists.is_empty()) {
            recycle_lists(lists);
        }
        freed
    }

    /// Begins to load the lists.
    pub(crate) fn prefetch(&self) {
        self.0.as_deref().into_iter().for_each(prefetch_lists);
    }

    /// The record that is freed when the oldest entry is removed, if any.
    pub(crate) fn oldest_undo(&self) -> Option<&StoredRecord> {
        self.0.as_ref()?.undo_log.oldest_undo()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |lists| lists.undo_log.bytes() + lists.abort_markers.bytes())
    }

    pub(crate) fn uncommitted_records(&self) -> usize {
        self.0.as_ref().map_or(0, |lists| lists.undo_log.len())
    }

    pub(crate) fn undo_records(&self) -> usize {
        self.0.as_ref().map_or(0, |lists| lists.undo_log.undo_records())
    }

    pub(crate) fn abort_markers(&self) -> usize {
        self.0.as_ref().map_or(0, |lists| lists.abort_markers.len())
    }
}

/// What the undo log needs to know of a new record.
#[derive(Clone, Copy)]
pub(crate) struct NewEntry {
    pub(crate) version: Version,
    /// Its coordinator may still revert it.
    pub(crate) is_uncommitted: bool,
    /// It is the newest of its key.
    pub(crate) is_newest: bool,
}

/// What a revert does to the newest record of its key.
pub(crate) enum RevertEffect {
    /// A newer record stays the newest.
    Unchanged,
    /// This record is the newest again, or there is none.
    Restored(Option<StoredRecord>),
}
