//! Copies: records that were read or committed at another replica, so that they cannot be reverted.
//!
//! A value that has expired leaves a tombstone of its own version. If that was by a clock that was ahead, other
//! replicas still have the value, and it comes back with a copy. So of one version, a value that has not expired by
//! this node's present clock outranks the tombstone, in whichever order they come; a delete has a version of its own.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;

use super::commit::SlotContext;
use super::undo::UndoPosition;
use crate::outcome::CopyResult;
use crate::records::record::StoredRecord;
use crate::records::slot_table::{HashedKey, SlotTable};

/// Where a copy comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CopyOrigin {
    /// A peer has sent it unasked.
    Sent,
    /// This node has requested it.
    Fetched,
    /// The update under this ballot has read it from another replica.
    Base(Version),
}

impl SlotTable {
    /// Stores `record` unless a newer committed one is here.
    pub(crate) fn copy(
        &mut self,
        key: HashedKey<'_>,
        record: StoredRecord,
        origin: CopyOrigin,
        context: &SlotContext<'_>,
    ) -> CopyResult {
        self.pending.remove_abort_marker(key.hash, record.version());
        let (mut record, flush_marker) = (Some(record), self.flush_marker(key.bytes));
        self.put(key, context, |newest_version, newest| {
            let is_fetched = newest.is_none()
                && match origin {
                    CopyOrigin::Sent => false,
                    CopyOrigin::Fetched => true,
                    // An update from before a tombstone that was dropped may have read the value that this deleted.
                    CopyOrigin::Base(ballot) => ballot > newest_version || is_on(Mutation::LateBaseIsStored),
                };
            let refused = if is_fetched { flush_marker } else { newest_version };
            record.take_if(|record| record.version() > refused)
        });
        match record {
            None => CopyResult::Newest,
            Some(record) => self.copy_older(key, record, context),
        }
    }

    /// Whether a copy of `version` would add anything.
    pub(crate) fn needs_copy(&self, key: HashedKey<'_>, version: Version, context: &SlotContext<'_>) -> bool {
        match self.newest(key) {
            _ if version <= self.flush_marker(key.bytes) => false,
            None => true,
            Some(newest) if newest.version() < version => true,
            Some(newest) if newest.is_observed() => false,
            Some(newest) => {
                let top = newest.version();
                self.pending.undo_position(key.hash, top, version, context) != UndoPosition::Superseded
            }
        }
    }

    /// The tombstone that the value of `version` left when it expired, if it is the key's newest record.
    pub(crate) fn expiry_tombstone(&self, key: HashedKey<'_>, version: Version) -> Option<&StoredRecord> {
        self.newest(key).filter(|newest| newest.is_tombstone() && newest.version() == version)
    }

    /// Restores a value that has expired here, but not by the present clock.
    fn restore_expired(&mut self, key: HashedKey<'_>, record: StoredRecord) {
        let Some(current) = self.records.find_mut(key) else { return };
        record.inherit_history(current);
        self.extras.count(current, -1);
        let has_value = self.stats.add(&record, record.version(), &mut self.extras);
        let due_at = record.due_at();
        *current = record;
        self.note_expiry(key.bytes, due_at);
        self.note_value(key.bytes, false, has_value);
    }

    /// Stores a copy that is not newer than the key's newest record.
    #[cold]
    fn copy_older(&mut self, key: HashedKey<'_>, record: StoredRecord, context: &SlotContext<'_>) -> CopyResult {
        let version = record.version();
        let newest = self.newest(key);
        if version == self.flush_marker(key.bytes) && newest.is_none() {
            return CopyResult::Newest;
        }
        let Some(newest) = newest.filter(|_| version > self.flush_marker(key.bytes)) else {
            // This tombstone was deleted here, or might have been: all that it supersedes is refused without it.
            let is_known = version > self.flush_marker(key.bytes) && record.is_tombstone();
            return if is_known {
                CopyResult::Newest
            } else {
                CopyResult::Older(self.gc_version().max(self.flush_marker(key.bytes)))
            };
        };
        let newer = newest.version();
        if newer == version {
            newest.mark_observed();
        }
        let was_newest = self.was_newest(key, version, newer);
        let is_held = self.commit_existing(key, &record);
        if record.is_live(context.now) && self.expiry_tombstone(key, version).is_some() {
            context.note_change(None, &record);
            self.restore_expired(key, record);
        } else if !is_held && !was_newest {
            self.insert_below(key, record, context);
        }
        if was_newest { CopyResult::Newest } else { CopyResult::Older(newer) }
    }

    /// Commits a version that is, or was, here; false if it is unknown.
    fn commit_existing(&mut self, key: HashedKey<'_>, record: &StoredRecord) -> bool {
        let version = record.version();
        if let Some(entry) = self.pending.entry_mut(key.hash, version) {
            entry.committed = true;
            return true;
        }
        self.pending.undo_of(key.bytes, version).is_some()
    }

    /// Stores a committed record below the key's newest one, as long as all newer ones may still be reverted.
    pub(crate) fn insert_below(&mut self, key: HashedKey<'_>, record: StoredRecord, context: &SlotContext<'_>) {
        let Some(top) = self.newest(key).map(StoredRecord::version) else { return };
        match self.pending.undo_position(key.hash, top, record.version(), context) {
            UndoPosition::Superseded => {}
            UndoPosition::Below(_) if is_on(Mutation::NoUndoRecord) => {}
            UndoPosition::Below(at) => self.pending.insert_below(key.hash, at, record, context),
        }
    }
}
