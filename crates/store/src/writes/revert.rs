//! Reverts: a coordinator undoes a write that did not reach its quorum.
//!
//! A confirmation guarantees that the version was never read here and never will be. In any doubt the revert is
//! refused, and the coordinator tells its client that the outcome is unknown.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::version::Version;

use super::commit::SlotContext;
use super::pending::RevertEffect;
use super::undo::UndoPosition;
use crate::LocalKvStore;
use crate::changes::change::Change;
use crate::changes::entry::Entry;
use crate::records::max_hlc::MaxHlc;
use crate::records::record::StoredRecord;
use crate::records::slot_table::{HashedKey, SlotTable};

impl LocalKvStore {
    /// Whether a key holds `version`, which is decided, or something newer. No revert takes it back below that then.
    #[must_use]
    pub fn has_reached(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        let (key, table) = (self.hashed(key), self.slots[slot.as_usize()].lock());
        if let Some(newer) = table.newest(key).filter(|newest| newest.version() > version)
            && !table.has_accepted(key, version)
        {
            newer.mark_observed();
        }
        table.superseding_version(key) >= version
    }
}

impl SlotTable {
    /// Reverts `version`, or makes sure that it never takes effect, after [`Self::may_revert`].
    pub(crate) fn revert(&mut self, key: HashedKey<'_>, version: Version, context: &SlotContext<'_>) {
        if let Some(at) = self.pending.position(key.hash, version) {
            let journal = context.commit_rules.journal.as_deref();
            if let RevertEffect::Restored(below) = self.pending.revert(key.bytes, at) {
                match (journal, &below) {
                    (Some(journal), Some(below)) => journal.record(self.newest(key), below),
                    (Some(journal), None) => journal.append(&Entry::Removed { key: key.bytes }),
                    (None, _) => {}
                }
                context.commit_rules.note(Change::Revert(key.bytes));
                self.restore(key, below, context.max_hlc);
            }
            // Even if a newer record covers the version, the log may be synced only up to between the two.
            if let Some(journal) = journal.filter(|_| !is_on(Mutation::RevertNotSynced)) {
                journal.require_sync();
            }
        }
        self.pending.add_abort_marker(key.hash, version, context);
    }

    /// Whether `version` was certainly never read here, and can be kept from ever being read.
    pub(crate) fn may_revert(&self, key: HashedKey<'_>, version: Version, context: &SlotContext<'_>) -> bool {
        let min_version = self.flush_marker(key.bytes).max(self.gc_version());
        if version <= min_version || !self.pending.can_add_abort_marker(key.hash, version, context) {
            return false;
        }
        match self.pending.position(key.hash, version) {
            Some(at) => self.is_unread(key, version, at, context),
            None => self.was_never_observed(key, version, context),
        }
    }

    /// Whether the version with the undo entry at `at` is uncommitted and was never read.
    fn is_unread(&self, key: HashedKey<'_>, version: Version, at: usize, context: &SlotContext<'_>) -> bool {
        let newest = self.newest(key).filter(|shown| shown.version() == version);
        let record = newest.or_else(|| self.pending.undo_of(key.bytes, version));
        let is_read = |record: &StoredRecord| record.is_observed() && !is_on(Mutation::RevertAfterRead);
        self.pending.is_uncommitted(at, context) && !record.is_none_or(is_read)
    }

    /// Makes the record below the reverted version the newest again.
    fn restore(&mut self, key: HashedKey<'_>, below: Option<StoredRecord>, max_hlc: &MaxHlc) {
        let Some(current) = self.records.find_mut(key) else { return };
        let had_value = self.stats.remove(current, current.version(), &mut self.extras);
        let Some(below) = below else {
            self.records.remove(key);
            return self.note_value(key.bytes, had_value, false);
        };
        below.mark_restored();
        if let Some(entry) = self.pending.entry_mut(key.hash, below.version()) {
            entry.was_newest = true;
        }
        let has_value = self.stats.add(&below, below.version(), &mut self.extras);
        max_hlc.raise(below.version());
        let due_at = below.due_at();
        *current = below;
        self.note_expiry(key.bytes, due_at);
        self.note_value(key.bytes, had_value, has_value);
    }

    /// Whether a version without an undo entry was certainly never read here.
    fn was_never_observed(&self, key: HashedKey<'_>, version: Version, context: &SlotContext<'_>) -> bool {
        if self.pending.is_aborted(key.hash, version, context) {
            return true;
        }
        if !context.commit_rules.is_replicated() || self.pending.undo_of(key.bytes, version).is_some() {
            return false;
        }
        let Some(newest) = self.newest(key).map(StoredRecord::version) else { return !context.is_committed(version) };
        if newest == version {
            return false;
        }
        if newest > version
            && self.pending.undo_position(key.hash, newest, version, context) == UndoPosition::Superseded
        {
            // The version may have been here and been superseded, unless nothing this recent was ever forgotten.
            return !context.commit_rules.may_have_forgotten(version);
        }
        // No committed record is newer. If the version had been committed here, it would still be here.
        !context.is_committed(version)
    }
}
