//! The records of a slot, and the operations on them.
//!
//! The table holds the newest record of each key; the pending writes own the records below newer uncommitted ones.
//! Writing is in `write.rs`, copying in `copy.rs`, reverting in `revert.rs`, statistics in `stats.rs`.

use std::cell::RefCell;

use foldhash::fast::SeedableRandomState;
use ringkv_base::database::Database;
use ringkv_base::flush::FlushMarker;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::extras::{Extras, PartialHorizon};
use super::max_hlc::MaxHlc;
use super::record::StoredRecord;
use super::segments::ExpiryPass;
use super::slot_records::{ExpiryStep, SlotRecords};
use super::stats::SlotStats;
use crate::changes::change::{Cause, Change};
use crate::outcome::{Lookup, Prior};
use crate::removal::expired_fields::expired_fields_in;
use crate::writes::commit::SlotContext;
use crate::writes::pending::{NewEntry, PendingWrites};

/// The contents of one slot.
#[derive(Default)]
pub(crate) struct SlotTable {
    /// The newest record of each key. Invariant: each is newer than the flush marker of its key.
    pub(crate) records: SlotRecords,
    pub(crate) pending: PendingWrites,
    pub(crate) stats: SlotStats,
    pub(crate) extras: Extras,
}

/// A key and its hash.
#[derive(Clone, Copy)]
pub(crate) struct HashedKey<'a> {
    pub(crate) hash: u64,
    pub(crate) bytes: &'a [u8],
}

impl SlotTable {
    /// Looks up a key. Its record counts as read from now on.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "once per request, and the call costs a tenth of it or more")]
    pub(crate) fn look_up(&self, key: HashedKey<'_>, now: UnixMs) -> Lookup<'_> {
        let Some(record) = self.newest(key) else { return self.missing(key.bytes) };
        if !record.was_read_since_sweep() {
            if self.extras.notes_reads() {
                return self.count_read(record, now);
            }
            record.mark_read();
        }
        found(record, now)
    }

    /// As [`Self::look_up`], but eviction does not take it for a use of the key.
    pub(crate) fn look_up_without_use(&self, key: HashedKey<'_>, now: UnixMs) -> Lookup<'_> {
        let Some(record) = self.newest(key) else { return self.missing(key.bytes) };
        record.mark_observed();
        found(record, now)
    }

    /// Counts an update of a key under LFU, if the slot has such counts.
    pub(crate) fn count_update(&self, key: HashedKey<'_>, now: UnixMs) {
        if let Some(sketch) = self.extras.frequencies()
            && let Some(record) = self.newest(key)
        {
            sketch.borrow_mut().count(key.bytes, record.version().hlc().wall(), now, self.records.len());
        }
    }

    /// Ends a lookup whose slot notes each read. The record is not marked as read since the sweep, so that the next read comes here, too. It needs
    /// nothing that other lookups would have to keep in registers for it.
    #[cold]
    #[inline(never)]
    fn count_read<'a>(&self, record: &'a StoredRecord, now: UnixMs) -> Lookup<'a> {
        match self.extras.frequencies() {
            Some(sketch) => {
                record.mark_observed();
                sketch.borrow_mut().count(record.key(), record.version().hlc().wall(), now, self.records.len());
            }
            None => record.mark_read_for_eviction(),
        }
        if let Some(mut reads) = self.extras.last_reads().map(RefCell::borrow_mut) {
            reads.note(record.key(), now);
            reads.prune(self.records.len(), self.records.iter().map(StoredRecord::key));
        }
        found(record, now)
    }

    /// How many keys of a database have a value, expired or not.
    pub(crate) fn live_keys_in(&self, database: Database) -> u32 {
        let keys = self.extras.databases();
        match database {
            Database::DEFAULT => self.stats.live - keys.values().sum::<u32>(),
            _ => keys.get(&database).copied().unwrap_or(0),
        }
    }

    /// The newest record of a key.
    #[inline]
    pub(crate) fn newest(&self, key: HashedKey<'_>) -> Option<&StoredRecord> {
        self.records.find(key)
    }

    /// The version of a key's newest record, or the flush marker. This does not count as a read.
    pub(crate) fn version_of(&self, key: HashedKey<'_>) -> Version {
        self.newest(key).map_or_else(|| self.flush_marker(key.bytes), StoredRecord::version)
    }

    /// Whether a key's newest record is `version` or newer.
    pub(crate) fn has_at_least(&self, key: HashedKey<'_>, version: Version) -> bool {
        self.version_of(key) >= version
    }

    /// The version up to which a key is deleted and refused.
    #[inline]
    pub(crate) fn flush_marker(&self, key: &[u8]) -> Version {
        self.extras.min_versions().map(|versions| versions.flush_marker(key)).unwrap_or_default()
    }

    /// Whether the slot has applied this marker, or a larger one.
    #[inline]
    pub(crate) fn has_applied(&self, marker: FlushMarker) -> bool {
        let applied = self.extras.min_versions();
        applied.map_or(marker.version == Version::default(), |versions| versions.flush_markers.includes(marker))
    }

    /// The newest tombstone that was deleted. If a key has no record, versions up to this one arrive too late to be
    /// valid, unless another replica still has them.
    pub(crate) fn gc_version(&self) -> Version {
        self.extras.min_versions().map(|versions| versions.gc_version).unwrap_or_default()
    }

    /// Notes that tombstones up to `version` were deleted.
    pub(crate) fn raise_gc_version(&mut self, version: Version) {
        if version > self.gc_version() {
            self.extras.min_versions_mut().gc_version = version;
        }
    }

    fn missing(&self, key: &[u8]) -> Lookup<'_> {
        match self.flush_marker(key) {
            version if version == Version::default() => Lookup::Missing,
            version => Lookup::Tombstone { version },
        }
    }

    /// Replaces the newest record of a key and returns what it was. `make` gets that record and its version (without a
    /// record, the version up to which everything is refused) and returns a newer record, or `None` to change nothing.
    #[inline]
    pub(crate) fn put(
        &mut self,
        key: HashedKey<'_>,
        context: &SlotContext<'_>,
        make: impl FnOnce(Version, Option<&StoredRecord>) -> Option<StoredRecord>,
    ) -> Option<Prior> {
        match self.records.find_mut(key) {
            Some(newest) => {
                let version = newest.version();
                let record = make(version, Some(newest))?;
                context.note_change(Some(newest), &record);
                let prior = Prior { version, live: newest.is_live(context.now) };
                let expired = expired_fields_in(newest, context.now);
                context.commit_rules.expired_fields.note(expired, Some(&record), context.now);
                let record = context.commit_rules.cold.to_stored(record);
                let had_value = self.stats.remove(newest, version, &mut self.extras);
                if context.keeps(&record) {
                    let entry = NewEntry::of_newest(&record);
                    let has_value = self.stats.add(&record, entry.version, &mut self.extras);
                    context.max_hlc.raise(entry.version);
                    let due_at = record.due_at();
                    let replaced = std::mem::replace(newest, record);
                    self.note_expiry(key.bytes, due_at);
                    self.note_value(key.bytes, had_value, has_value);
                    self.pending.log(key.hash, entry, Some(replaced), context);
                } else {
                    self.records.remove(key);
                    self.note_value(key.bytes, had_value, false);
                }
                Some(prior)
            }
            None => {
                let flush_marker = self.flush_marker(key.bytes);
                let record = make(flush_marker.max(self.gc_version()), None)?;
                if context.keeps(&record) {
                    context.note_change(None, &record);
                    let record = context.commit_rules.cold.to_stored(record);
                    let entry = NewEntry::of_newest(&record);
                    let has_value = self.stats.add(&record, entry.version, &mut self.extras);
                    context.max_hlc.raise(entry.version);
                    self.pending.log(key.hash, entry, None, context);
                    let due_at = record.due_at();
                    self.records.insert(key, record, context.hash_state);
                    self.note_expiry(key.bytes, due_at);
                    self.note_value(key.bytes, false, has_value);
                }
                Some(Prior { version: flush_marker, live: false })
            }
        }
    }

    /// Updates the digest of the keys, and where tombstones may be, after a change of one key.
    #[inline]
    pub(crate) fn note_value(&mut self, key: &[u8], had_value: bool, has_value: bool) {
        if had_value != has_value {
            self.records.live_keys_mut().toggle(key);
        }
        if !has_value {
            self.records.note_tombstone(key);
        }
    }

    /// Notes when the record that was just stored for a key is [due](StoredRecord::due_at), so that the sweep finds it.
    #[inline]
    pub(crate) fn note_expiry(&mut self, key: &[u8], due_at: Option<UnixMs>) {
        if let Some(at) = due_at {
            self.stats.add_expiry(at);
            self.records.note_expiry(key, at);
        }
    }

    /// Whether `version` is, or once was, the newest of its key, as far as that is remembered.
    pub(crate) fn was_newest(&self, key: HashedKey<'_>, version: Version, newest: Version) -> bool {
        if version == newest {
            return true;
        }
        match self.pending.entry(key.hash, version) {
            Some(entry) => entry.was_newest,
            None => self.pending.undo_of(key.bytes, version).is_some_and(|record| !record.was_never_newest()),
        }
    }

    /// Applies a flush marker, and moves the records that it covers to `dropped`.
    pub(crate) fn flush(
        &mut self,
        marker: FlushMarker,
        max_hlc: &MaxHlc,
        hash_state: &SeedableRandomState,
        dropped: &mut DroppedRecords,
    ) {
        if !self.extras.min_versions_mut().flush_markers.insert(marker) {
            return;
        }
        self.pending.flush(marker, &mut dropped.records);
        // Test suites flush before each case, when nearly all slots are as the last flush has left them.
        if max_hlc.is_reset() && self.records.len() == 0 {
            return;
        }
        let others = self.extras.databases();
        match marker.database {
            None => self.drop_records(marker.version, max_hlc, hash_state, dropped),
            Some(Database::DEFAULT) if others.is_empty() => {
                self.drop_records(marker.version, max_hlc, hash_state, dropped);
            }
            Some(database) if database == Database::DEFAULT || others.contains_key(&database) => {
                self.drop_covered(marker, hash_state, dropped);
                if max_hlc.is_before(marker.version) {
                    self.extras.forget_database(database);
                }
            }
            Some(_) => {}
        }
    }

    /// Applies the horizon of an eviction to one more page, or first an earlier horizon that the slot has begun with. After the
    /// last page it is a flush marker like any other. Returns how many records were looked at.
    pub(crate) fn evict_page(
        &mut self,
        horizon: Version,
        hash_state: &SeedableRandomState,
        dropped: &mut DroppedRecords,
    ) -> usize {
        let begun = self.extras.min_versions_mut().partial_horizon.take();
        let PartialHorizon { version, end } = begun.unwrap_or(PartialHorizon { version: horizon, end: 0 });
        if self.has_applied(version.into()) {
            return 0;
        }
        let page = self.records.extract_page(end, hash_state, |record| record.version() <= version);
        self.subtract(page.records, dropped);
        if let Some(end) = page.next {
            let reached = PartialHorizon { version, end };
            let is_covered = |record: &StoredRecord| record.version() <= reached.of_key(record.key());
            self.pending.drop_undo_records(is_covered, &mut dropped.records);
            self.extras.min_versions_mut().partial_horizon = Some(reached);
        } else {
            self.pending.flush(version.into(), &mut dropped.records);
            self.extras.min_versions_mut().flush_markers.insert(version.into());
            self.records.shrink(hash_state);
        }
        page.visited
    }

    /// Moves all records up to a version to `dropped`.
    pub(crate) fn drop_up_to(
        &mut self,
        up_to: Version,
        max_hlc: &MaxHlc,
        hash_state: &SeedableRandomState,
        dropped: &mut DroppedRecords,
    ) {
        self.pending.flush(up_to.into(), &mut dropped.records);
        self.drop_records(up_to, max_hlc, hash_state, dropped);
    }

    /// The same for the newest records alone. Mostly that is all of them, and none has to be looked at.
    fn drop_records(
        &mut self,
        up_to: Version,
        max_hlc: &MaxHlc,
        hash_state: &SeedableRandomState,
        dropped: &mut DroppedRecords,
    ) {
        let are_all_older = || self.records.iter().all(|record| record.version() <= up_to);
        debug_assert!(!max_hlc.is_before(up_to) || are_all_older(), "a newer record was not noted");
        if max_hlc.is_before(up_to) || are_all_older() {
            dropped.tables.push(std::mem::take(&mut self.records));
            self.stats = SlotStats::default();
            self.extras.reset_counts();
            max_hlc.reset();
            return;
        }
        self.drop_covered(up_to.into(), hash_state, dropped);
    }

    fn drop_covered(&mut self, marker: FlushMarker, hash_state: &SeedableRandomState, dropped: &mut DroppedRecords) {
        let mut next = Some(0);
        while let Some(from) = next {
            let page =
                self.records.extract_page(from, hash_state, |record| marker.covers(record.key(), record.version()));
            next = page.next;
            self.subtract(page.records, dropped);
        }
    }

    /// Updates the statistics for records that were removed, and moves them to `dropped`.
    fn subtract(&mut self, removed: Vec<StoredRecord>, dropped: &mut DroppedRecords) {
        for record in &removed {
            if self.stats.remove(record, record.version(), &mut self.extras) {
                self.records.live_keys_mut().toggle(record.key());
            }
        }
        dropped.records.extend(removed);
    }

    /// Turns expired records into tombstones, or removes them where tombstones are not kept. It looks at about `budget`
    /// records, or at all of a small slot. Hashes of which only some fields have expired are passed to `on_due_hash`.
    pub(crate) fn expire(
        &mut self,
        pass: ExpiryPass,
        budget: usize,
        context: &SlotContext<'_>,
        on_due_hash: impl Fn(&StoredRecord, UnixMs),
    ) -> ExpiryStep {
        let Self { records, stats, extras, .. } = self;
        let mut live_keys = records.live_keys();
        let step = records.retain_due(pass, budget, context.hash_state, |record| {
            let Some(due_at) = record.due_at().filter(|&at| at <= context.now) else { return true };
            if record.is_live(context.now) {
                on_due_hash(record, due_at);
                return true;
            }
            live_keys.toggle(record.key());
            drop_expired_value(record, stats, extras, context)
        });
        stats.set_earliest_expiry(step.earliest_due_time);
        *records.live_keys_mut() = live_keys;
        step
    }

    /// Frees the value of one key if it has expired, and returns whether it had such a value.
    pub(crate) fn expire_key(&mut self, key: HashedKey<'_>, context: &SlotContext<'_>) -> bool {
        let has_expired = |record: &&mut StoredRecord| !record.is_tombstone() && !record.is_live(context.now);
        let Some(record) = self.records.find_mut(key).filter(has_expired) else { return false };
        if !drop_expired_value(record, &mut self.stats, &mut self.extras, context) {
            self.records.remove(key);
        }
        self.note_value(key.bytes, true, false);
        true
    }
}

/// Reports and subtracts a record that has expired. Returns whether it stays, as a tombstone.
fn drop_expired_value(
    record: &mut StoredRecord,
    stats: &mut SlotStats,
    extras: &mut Extras,
    context: &SlotContext<'_>,
) -> bool {
    context.commit_rules.note(Change::removal(record, Cause::Expiry));
    context.commit_rules.expired_fields.note(expired_fields_in(record, context.now), None, context.now);
    stats.remove(record, record.version(), extras);
    if context.commit_rules.is_replicated() {
        *record = record.to_tombstone(context.now);
        extras.count(record, 1);
    }
    context.commit_rules.is_replicated()
}

#[inline]
pub(crate) fn found(record: &StoredRecord, now: UnixMs) -> Lookup<'_> {
    if record.is_live(now) { Lookup::Live(record) } else { Lookup::Tombstone { version: record.version() } }
}

impl NewEntry {
    fn of_newest(record: &StoredRecord) -> Self {
        Self { version: record.version(), is_uncommitted: record.arrived_uncommitted(), is_newest: true }
    }
}

/// The records that a flush removed. Freeing them takes a while, so drop this where no request waits.
#[derive(Default)]
#[must_use = "dropping it here and now frees all the memory on this thread"]
pub struct DroppedRecords {
    tables: Vec<SlotRecords>,
    records: Vec<StoredRecord>,
}

impl DroppedRecords {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &StoredRecord> {
        self.tables.iter().flat_map(SlotRecords::iter).chain(&self.records)
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.tables.extend(other.tables);
        self.records.extend(other.records);
    }

    /// How many records it holds.
    #[must_use]
    pub fn records(&self) -> usize {
        self.records.len() + self.tables.iter().map(SlotRecords::len).sum::<usize>()
    }
}
