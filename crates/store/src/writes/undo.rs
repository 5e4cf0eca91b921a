//! The undo log of a slot: which records may still be reverted, and what would replace them.
//!
//! A record that replaces another one pushes an entry that owns the replaced record. So a write costs one push, a
//! revert removes one entry, and a hot key with hundreds of uncommitted versions needs no list of its own.
//!
//! Invariants:
//! 1. The record of an entry's version is the key's newest one or lies below another entry, unless the entry is
//!    committed. Hence an entry whose record is not found is committed and cannot be reverted.
//! 2. An uncommitted entry comes before the entry that owns its record: a new write enters only above everything else
//!    of its key, and entries leave from the front. So a walk down a key's versions only goes towards the front.
//! 3. Every version that is, or ever was, here has an entry until its coordinator's watermark passes it, or else
//!    [`CommitRules::commit_locally`](super::commit::CommitRules::commit_locally) has recorded it. This lets a replica
//!    say with certainty that a version never was here.
//!
//! Two keys whose 64-bit seeded hashes collide within a slot are told apart by the version, which is unique to one
//! write.

use std::collections::VecDeque;

use ringkv_base::flush::FlushMarker;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::commit::SlotContext;
use crate::records::record::StoredRecord;

/// Below this capacity a queue is not worth shrinking.
const SHRINK_ABOVE: usize = 64;

/// A version that arrived recently.
pub(crate) struct UndoEntry {
    /// The hash of the key.
    pub(crate) hash: u64,
    pub(crate) version: Version,
    pub(crate) arrived_at: UnixMs,
    /// The record below this version: the newest one before it, or a copy that was inserted later.
    pub(crate) undo: Option<StoredRecord>,
    /// The version cannot be reverted any more; the entry only remembers that it is here.
    pub(crate) committed: bool,
    /// It is, or was, the newest of its key here.
    pub(crate) was_newest: bool,
    /// The version is an update's write: if it is reverted, its ballot becomes the slot's minimum ballot.
    pub(crate) is_update: bool,
}

/// Where a version belongs among those of a key whose newest version is larger.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UndoPosition {
    /// A committed record is newer.
    Superseded,
    /// All newer ones are uncommitted; the entry with this index is the lowest of them.
    Below(usize),
}

/// The entries of a slot, in the order of arrival.
#[derive(Default)]
pub(super) struct UndoLog {
    entries: VecDeque<UndoEntry>,
    /// Memory of the entries and the records that they own.
    bytes: usize,
}

impl UndoLog {
    #[inline]
    pub(crate) fn push(&mut self, entry: UndoEntry) {
        self.bytes += entry_bytes(entry.undo.as_ref());
        self.entries.push_back(entry);
    }

    /// Removes committed and timed-out entries from the front, until one is neither.
    #[inline]
    pub(super) fn purge_committed(&mut self, context: &SlotContext<'_>) {
        loop {
            if let Some(entry) = self.entries.pop_front_if(|entry| context.is_committed(entry.version)) {
                self.release(entry);
            } else if self.entries.front().is_some_and(|entry| context.is_timed_out(entry.arrived_at)) {
                self.commit_oldest(context);
            } else {
                return;
            }
        }
    }

    /// Commits and removes the oldest entry, due or not; false if there is none.
    pub(crate) fn commit_oldest(&mut self, context: &SlotContext<'_>) -> bool {
        let Some(entry) = self.entries.pop_front() else { return false };
        if !context.is_committed(entry.version) {
            context.commit_rules.commit_locally(entry.version);
        }
        self.release(entry);
        true
    }

    /// Frees the record below a removed entry: a committed record supersedes it.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the entry is not copied for the call")]
    fn release(&mut self, entry: UndoEntry) {
        self.bytes -= entry_bytes(entry.undo.as_ref());
        if let Some(below) = entry.undo {
            below.recycle();
        }
    }

    /// Makes an empty log begin at the start of its memory again, so that it keeps using one cache line.
    #[inline]
    pub(super) fn rewind(&mut self) {
        debug_assert!(self.entries.is_empty());
        self.entries.clear();
    }

    /// The address of the oldest entry, or of the first one to come.
    pub(crate) fn address(&self) -> *const u8 {
        self.entries.as_slices().0.as_ptr().cast()
    }

    /// The record that is freed when the oldest entry is removed.
    pub(crate) fn oldest_undo(&self) -> Option<&StoredRecord> {
        self.entries.front()?.undo.as_ref()
    }

    /// The hashes of the keys that have entries.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().map(|entry| entry.hash)
    }

    /// The index of a version's entry. The search begins at the newest, where it nearly always ends.
    pub(crate) fn position(&self, hash: u64, version: Version) -> Option<usize> {
        position_before(&self.entries, self.entries.len(), hash, version)
    }

    pub(crate) fn entry(&self, at: usize) -> &UndoEntry {
        &self.entries[at]
    }

    pub(super) fn entry_mut(&mut self, at: usize) -> &mut UndoEntry {
        &mut self.entries[at]
    }

    /// The index of the entry that owns the record of `version`, if one does.
    pub(super) fn entry_above(&self, key: &[u8], version: Version) -> Option<usize> {
        let is_it = |record: &StoredRecord| record.version() == version && record.key() == key;
        self.entries.iter().rposition(|entry| entry.undo.as_ref().is_some_and(is_it))
    }

    /// Whether the entry's coordinator may still revert it.
    pub(crate) fn is_uncommitted(&self, at: usize, context: &SlotContext<'_>) -> bool {
        let entry = &self.entries[at];
        !entry.committed && !context.is_committed(entry.version) && !context.is_timed_out(entry.arrived_at)
    }

    /// The index of a version's entry among the first `end`, if it may still be reverted. A repair asks this for each record of a
    /// slot, whose log is long if all keys have one hash tag. So a version that its watermark has passed is not searched for.
    pub(super) fn uncommitted_before(
        &self,
        end: usize,
        hash: u64,
        version: Version,
        context: &SlotContext<'_>,
    ) -> Option<usize> {
        if context.is_committed(version) {
            return None;
        }
        position_before(&self.entries, end, hash, version).filter(|&at| self.is_uncommitted(at, context))
    }

    /// Where `version` belongs in a key whose newest version is `top`, which is larger.
    pub(super) fn undo_position(
        &self,
        hash: u64,
        top: Version,
        version: Version,
        context: &SlotContext<'_>,
    ) -> UndoPosition {
        let (mut newer, mut end) = (top, self.entries.len());
        loop {
            let Some(at) = self.uncommitted_before(end, hash, newer, context) else { return UndoPosition::Superseded };
            match &self.entries[at].undo {
                Some(below) if below.version() > version => (newer, end) = (below.version(), at),
                _ => return UndoPosition::Below(at),
            }
        }
    }

    /// Replaces the record below an entry and returns the old one.
    pub(super) fn replace_undo(&mut self, at: usize, below: Option<StoredRecord>) -> Option<StoredRecord> {
        self.bytes += entry_bytes(below.as_ref());
        let before = std::mem::replace(&mut self.entries[at].undo, below);
        self.bytes -= entry_bytes(before.as_ref());
        before
    }

    /// Removes the entry of a reverted version.
    pub(crate) fn remove(&mut self, at: usize) {
        if let Some(entry) = self.entries.remove(at) {
            self.bytes -= entry_bytes(entry.undo.as_ref());
        }
    }

    /// Moves all records up to the flush marker to `freed`. The entries stay until they are due: a copy may have come
    /// before the write itself, and a `STALE` reply to a write that was already read would make its coordinator write
    /// it a second time, after the flush.
    pub(crate) fn flush(&mut self, marker: FlushMarker, freed: &mut Vec<StoredRecord>) {
        self.drop_undo_records(|below| marker.covers(below.key(), below.version()), freed);
        for entry in &mut self.entries {
            // An entry does not know its database. That of a flushed record cannot be reverted, and is removed when it is due.
            entry.committed |= marker.database.is_none() && entry.version <= marker.version;
        }
    }

    /// Moves the records that a flush covers to `freed`, so that no revert restores them.
    pub(super) fn drop_undo_records(
        &mut self,
        is_covered: impl Fn(&StoredRecord) -> bool,
        freed: &mut Vec<StoredRecord>,
    ) {
        for entry in &mut self.entries {
            freed.extend(entry.undo.take_if(|below| is_covered(below)));
        }
        self.bytes = self.entries.iter().map(|entry| entry_bytes(entry.undo.as_ref())).sum();
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many records the entries own.
    pub(crate) fn undo_records(&self) -> usize {
        self.entries.iter().filter(|entry| entry.undo.is_some()).count()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn shrink(&mut self) {
        shrink(&mut self.entries);
    }
}

/// Returns the memory of a burst that is over.
#[inline]
pub(crate) fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > SHRINK_ABOVE {
        shrink_large(queue);
    }
}

#[cold]
fn shrink_large<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() / 4 > queue.len() {
        queue.shrink_to(queue.len() * 2);
    }
}

fn position_before(entries: &VecDeque<UndoEntry>, end: usize, hash: u64, version: Version) -> Option<usize> {
    entries.range(..end).rposition(|entry| entry.hash == hash && entry.version == version)
}

fn entry_bytes(below: Option<&StoredRecord>) -> usize {
    size_of::<UndoEntry>() + below.map_or(0, StoredRecord::heap_bytes)
}
