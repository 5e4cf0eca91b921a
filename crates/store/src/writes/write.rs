//! New writes, which their coordinators may still revert.
//!
//! A write that is refused as `STALE` must never become visible here: once enough replicas refuse it, its coordinator
//! writes it again under a new version, and if the first one had been read, it would take effect twice. But the record
//! that it was refused for may be uncommitted. If that were reverted, the refused write could come after all, in a late
//! message or a reader's copy. So that record counts as read: it stays, and a coordinator that reverts it is told that
//! the outcome is unknown.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::commit::{CommitRules, SlotContext};
use super::copy::CopyOrigin;
use crate::LocalKvStore;
use crate::outcome::{Prior, WriteResult};
use crate::records::max_hlc::MaxHlc;
use crate::records::record::{StoredRecord, arriving};
use crate::records::slot_table::{HashedKey, SlotTable};

impl LocalKvStore {
    /// Stores a write that was stamped again, above all that was here when it first came. It is stored like a new
    /// write. If newer ones have come since that may still be reverted, it is committed below them; but it is refused
    /// below the write of an update, which has not seen it, and if only a flush is newer.
    pub fn write_again(&self, slot: Slot, record: Record<'_, &[u8]>, version: Version, now: UnixMs) -> WriteResult {
        let content = arriving(record.with_value(Some(record.value)), now);
        self.write_content(slot, content, version, now, |table, key, record, context| {
            if let Some(written) = table.write_if_newer(key, record, context) {
                return written;
            }
            if table.newest(key).is_none() || self.promises.may_have_promised_above(slot, version) {
                return table.refuse(key, version);
            }
            // The result does not matter: the record is stored now, or a committed one supersedes it.
            table.copy(key, StoredRecord::committed(content, version), CopyOrigin::Sent, context);
            WriteResult::Applied { prior: Prior::default() }
        })
    }

    /// Stores a new write unless a promise forbids it.
    #[inline]
    pub(crate) fn write_content(
        &self,
        slot: Slot,
        content: Record<'_>,
        version: Version,
        now: UnixMs,
        write: impl FnOnce(&mut SlotTable, HashedKey<'_>, StoredRecord, &SlotContext<'_>) -> WriteResult,
    ) -> WriteResult {
        let is_uncommitted = self.context(slot, now).arrives_uncommitted(version);
        let record = if is_uncommitted {
            StoredRecord::uncommitted(content, version)
        } else {
            StoredRecord::committed(content, version)
        };
        self.write_record(slot, self.hashed(content.key), (record, is_uncommitted, version), now, write)
    }

    /// As [`Self::write_content`], for an existing record.
    #[inline]
    pub(crate) fn write_record(
        &self,
        slot: Slot,
        key: HashedKey<'_>,
        (record, is_uncommitted, version): (StoredRecord, bool, Version),
        now: UnixMs,
        write: impl FnOnce(&mut SlotTable, HashedKey<'_>, StoredRecord, &SlotContext<'_>) -> WriteResult,
    ) -> WriteResult {
        let written =
            self.change(slot, now, |table, context| match self.write_conflict(slot, key.hash, version, context) {
                Some(limit) if !table.has_at_least(key, version) => WriteResult::Conflict(limit),
                _ => write(table, key, record, context),
            });
        if is_uncommitted && matches!(written, WriteResult::Applied { .. }) {
            self.uncommitted.push(version, slot, now);
        }
        written
    }
}

impl SlotTable {
    /// Stores `record` if it is newer than the key's newest one, and otherwise refuses it for good.
    #[inline]
    pub(crate) fn write(&mut self, key: HashedKey<'_>, record: StoredRecord, context: &SlotContext<'_>) -> WriteResult {
        let version = record.version();
        match self.write_if_newer(key, record, context) {
            Some(written) => written,
            None => self.refuse(key, version),
        }
    }

    /// Stores `record` if it is newer than the key's newest one. `None`, and nothing has changed, if it is too late.
    #[inline]
    pub(crate) fn write_if_newer(
        &mut self,
        key: HashedKey<'_>,
        record: StoredRecord,
        context: &SlotContext<'_>,
    ) -> Option<WriteResult> {
        let (version, is_delete) = (record.version(), record.is_tombstone());
        if self.pending.is_aborted(key.hash, version, context) && !is_on(Mutation::AbortMarkerIsIgnored) {
            return Some(WriteResult::Aborted);
        }
        let applied = self.put(key, context, |newest_version, newest| {
            if version <= newest_version {
                if is_on(Mutation::RefusedWritesAreLogged) {
                    context.note_change(None, &record);
                }
                return None;
            }
            observe_deleted(newest, is_delete);
            Some(record)
        });
        match applied {
            Some(prior) => Some(WriteResult::Applied { prior }),
            None => self.find_duplicate(key, version, is_delete, context).map(|prior| WriteResult::Applied { prior }),
        }
    }

    /// Overwrites the key's newest record in place, under a larger version from `clock`. Only for stores without
    /// reverts. `None`, and nothing has changed, if there is no record or it cannot be overwritten.
    #[inline]
    pub(crate) fn overwrite(
        &mut self,
        key: HashedKey<'_>,
        content: Record<'_>,
        clock: impl Fn(Version) -> Version,
        (now, max_hlc): (UnixMs, &MaxHlc),
        rules: &CommitRules,
    ) -> Option<(Version, Prior)> {
        if rules.observers.need_old_records() {
            return None;
        }
        let current = self.records.find_mut(key)?;
        let (before, live) = (current.version(), current.is_live(now));
        let version = clock(before);
        assert!(version > before, "a clock that stands would make two writes one");
        if !current.overwrite(content, before, version) {
            return None;
        }
        if rules.observers.any() {
            rules.report(None, current, move || !live);
        }
        self.stats.overwrite(before, version);
        self.note_expiry(key.bytes, content.expires_at);
        max_hlc.raise(version);
        Some((version, Prior { version: before, live }))
    }

    /// Stores `record` under a version that `clock` returns for the key's newest one.
    #[inline]
    pub(crate) fn stamp_and_write(
        &mut self,
        key: HashedKey<'_>,
        record: StoredRecord,
        context: &SlotContext<'_>,
        clock: impl FnOnce(Version) -> Version,
    ) -> (Version, Prior) {
        let (mut version, is_delete) = (Version::default(), record.is_tombstone());
        let prior = self.put(
            key,
            context,
            #[inline(always)]
            |newest_version, newest| {
                version = clock(newest_version);
                assert!(version > newest_version, "the clock must draw above {newest_version}, not {version}");
                observe_deleted(newest, is_delete);
                Some(record.stamped(version))
            },
        );
        (version, prior.unwrap_or_default())
    }

    /// For a write that is not newer than the newest record: what it replaced when it first came, if it is a
    /// repetition.
    #[cold]
    fn find_duplicate(
        &self,
        key: HashedKey<'_>,
        version: Version,
        is_delete: bool,
        context: &SlotContext<'_>,
    ) -> Option<Prior> {
        let Some(newest) = self.newest(key).filter(|_| version > self.flush_marker(key.bytes)) else {
            // The write was here before the flush.
            let entry = self.pending.entry(key.hash, version);
            return entry.filter(|entry| entry.was_newest).map(|_| Prior::default());
        };
        self.was_newest(key, version, newest.version())
            .then(|| self.duplicate_prior(key.hash, version, is_delete, context))
    }

    /// Refuses a late write for good, so the newer record must stay: it counts as read.
    #[cold]
    fn refuse(&self, key: HashedKey<'_>, version: Version) -> WriteResult {
        if let Some(newer) = self.newest(key).filter(|_| version > self.flush_marker(key.bytes)) {
            newer.mark_observed();
        }
        WriteResult::Stale(self.superseding_version(key))
    }

    /// The version that a refused write must exceed to be above all that is here, even if it was refused for an older
    /// flush.
    pub(crate) fn superseding_version(&self, key: HashedKey<'_>) -> Version {
        let min_version = self.flush_marker(key.bytes).max(self.gc_version());
        self.newest(key).map_or(min_version, StoredRecord::version)
    }

    fn duplicate_prior(&self, hash: u64, version: Version, is_delete: bool, context: &SlotContext<'_>) -> Prior {
        let below = self.pending.entry(hash, version).and_then(|entry| entry.undo.as_ref());
        observe_deleted(below, is_delete);
        below.map_or_else(Prior::default, |below| Prior::of(below, context.now))
    }
}

/// The reply to a delete tells whether the key existed, so the record before it counts as read.
fn observe_deleted(prior: Option<&StoredRecord>, is_delete: bool) {
    if let Some(prior) = prior.filter(|_| is_delete) {
        prior.mark_observed();
    }
}
