//! Turns a store into entries for a snapshot, and entries back into a store.
//!
//! A snapshot is taken while the store changes, so it shows each key as of some moment after its log began. Replaying
//! that log mends this. A whole record replaces whatever is there. A delta applies only to the version that it was made
//! from; if the snapshot is ahead of it, it is passed over. So a key is right from the moment on at which the log
//! reaches what the snapshot saw, or earlier, and stays right.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::flush::FlushMarkers;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::value::{DecodeError, Value, delta};
use ringkv_base::version::Version;

use super::change::Cause;
use super::entry::{Body, Entry};
use super::entry_buffer::EntryBuffer;
use super::journal::Journal;
use crate::cold::copied::CopiedValue;
use crate::cold::file::{ColdFile, Location, ReadAhead};
use crate::cold::stub::Checksum;
use crate::records::external::{NewRecord, NewValue, build_record};
use crate::records::memory::{movable_bytes, used_bytes};
use crate::records::prefetch::LAST_LINE_OFFSET;
use crate::records::record::StoredRecord;
use crate::records::slot_records::Page;
use crate::records::slot_table::DroppedRecords;
use crate::{LocalKvStore, Lookup};

/// Fills an empty store from entries.
pub struct Replay<'a> {
    store: &'a LocalKvStore,
    now: UnixMs,
    /// They are applied last: a slot may have changed a record by a delta before the marker reached it.
    flush_markers: FlushMarkers,
    newest: Version,
}

impl<'a> Replay<'a> {
    /// Begins a replay into `store`, with `now` as the time for all entries.
    pub fn new(store: &'a LocalKvStore, now: UnixMs) -> Self {
        Self { store, now, flush_markers: FlushMarkers::default(), newest: Version::default() }
    }

    /// Applies the next entry.
    ///
    /// # Errors
    /// The entry's value cannot be decoded. Nothing changes then.
    pub fn apply(&mut self, entry: Entry<'_>) -> Result<(), DecodeError> {
        let (store, now) = (self.store, self.now);
        match entry {
            Entry::Record { key, version, expires_at, body } => {
                self.apply_record(key, version, expires_at, body, None)?;
            }
            Entry::Removed { key } => self.replace(key, None),
            Entry::Flushed(FlushMarkers { started, committed }) => {
                self.flush_markers.started.extend(started.iter());
                self.flush_markers.committed.extend(committed.iter());
            }
            Entry::Intent { ballot, settles, keys } => {
                self.newest = self.newest.max(ballot);
                store.restore_transaction(ballot, keys.iter(), settles, now);
            }
            Entry::Resolved { ballot, has_settled } => store.resolve_transaction(ballot, has_settled),
            Entry::Discarded { slot, up_to } => drop(store.discard(slot, up_to, now)),
            Entry::Collected { slot, up_to } => {
                self.newest = self.newest.max(up_to);
                store.lock_to_change(slot).raise_gc_version(up_to);
            }
            Entry::Position { .. } | Entry::End { .. } => {}
        }
        Ok(())
    }

    /// Applies an entry that ends at byte `end` of `file`. Its value stays there, if it can be cold.
    ///
    /// # Errors
    /// The entry's value cannot be decoded.
    pub fn apply_as_stub(&mut self, entry: Entry<'_>, file: &Arc<ColdFile>, end: u64) -> Result<(), DecodeError> {
        let Entry::Record { key, version, expires_at, body: body @ (Body::String(bytes) | Body::Collection(bytes)) } =
            entry
        else {
            return self.apply(entry);
        };
        let location = Location { file: Arc::clone(file), offset: end - bytes.len() as u64 };
        self.apply_record(key, version, expires_at, body, Some((location, bytes)))
    }

    fn apply_record(
        &mut self,
        key: &[u8],
        version: Version,
        expires_at: Option<UnixMs>,
        body: Body<'_>,
        on_disk: Option<(Location, &[u8])>,
    ) -> Result<(), DecodeError> {
        self.newest = self.newest.max(version);
        let decoded;
        let value = match body {
            Body::Tombstone => None,
            Body::String(bytes) => Some(NewValue::Copied(bytes)),
            Body::Collection(bytes) => {
                decoded = Value::decode_collection(Bytes::copy_from_slice(bytes))?;
                Some(NewValue::from(&decoded))
            }
            Body::Delta { base, delta } => {
                let apply = |lookup: Lookup<'_>| {
                    Some(delta::apply(lookup.live().filter(|record| record.version() == base)?.value()?, delta))
                };
                // The base may have expired by now, although the new record has not.
                let Some(applied) = self.store.read(Slot::of_key(key), key, UnixMs(0), apply) else { return Ok(()) };
                decoded = applied?;
                Some(NewValue::from(&decoded))
            }
        };
        let mut stored = build_record(Record { key, value, expires_at }, self.now, |content| {
            StoredRecord::committed(content, version)
        });
        if let Some((location, encoded)) = on_disk.filter(|_| movable_bytes(&stored, used_bytes(&stored)) > 0) {
            stored = stored.to_stub(location, Checksum::of(encoded));
        }
        self.replace(key, Some(stored));
        Ok(())
    }

    /// Applies the entry of a record whose value is decoded.
    pub fn put(&mut self, record: NewRecord<'_>, version: Version) {
        self.newest = self.newest.max(version);
        let stored = build_record(record, self.now, |content| StoredRecord::committed(content, version));
        self.replace(record.key, Some(stored));
    }

    fn replace(&self, key: &[u8], record: Option<StoredRecord>) {
        let hashed = self.store.hashed(key);
        self.store.change(Slot::of_key(key), self.now, |table, context| {
            let before = table.records.remove(hashed);
            let had_value =
                before.is_some_and(|before| table.stats.remove(&before, before.version(), &mut table.extras));
            let mut has_value = false;
            if let Some(record) = record.filter(|record| context.keeps(record)) {
                has_value = table.stats.add(&record, record.version(), &mut table.extras);
                context.max_hlc.raise(record.version());
                let due_at = record.due_at();
                table.records.insert(hashed, record, context.hash_state);
                table.note_expiry(key, due_at);
            }
            table.note_value(key, had_value, has_value);
        });
    }

    /// Completes the store. Returns the largest version that it has seen.
    #[must_use]
    pub fn finish(self) -> Version {
        self.flush_markers.committed.iter().for_each(|marker| drop(self.store.flush_committed(marker)));
        self.flush_markers.started.iter().for_each(|marker| drop(self.store.flush(marker)));
        self.store.commit_rules.commit_locally(self.newest);
        self.newest.max(self.flush_markers.started.newest())
    }
}

/// How far a snapshot has come through a store.
pub struct SnapshotCursor {
    /// The next page; `None` after the last.
    next: Option<(Slot, u32)>,
    /// What is left of the page before, without its cold records.
    records: Vec<StoredRecord>,
    /// The keys of those. Each is looked up when its turn comes, so that the sweep can free what clients load meanwhile.
    cold_keys: Vec<Box<[u8]>>,
    reader: ReadAhead,
    /// The cold values that it has appended, each with its place among the entries, until its caller takes them.
    pub copied: Vec<(CopiedValue, usize)>,
}

impl SnapshotCursor {
    /// Appends what belongs to no slot, and returns the cursor for the rest.
    pub fn begin(store: &LocalKvStore, out: &mut Vec<u8>) -> Self {
        Entry::Flushed(store.flush_markers()).encode(out);
        store.encode_intents(out);
        Self {
            next: Some((Slot::FIRST, 0)),
            records: Vec::new(),
            cold_keys: Vec::new(),
            reader: ReadAhead::default(),
            copied: Vec::new(),
        }
    }

    /// The next slot, if all before it are written and nothing of it.
    #[must_use]
    pub fn next_whole_slot(&self) -> Option<Slot> {
        self.next
            .filter(|&(_, from)| from == 0 && self.records.is_empty() && self.cold_keys.is_empty())
            .map(|(slot, _)| slot)
    }

    /// Appends one more record, or turns to the next page. False at the end. A slot is locked only while references to
    /// about a thousand records are taken, and these do not count as read.
    pub fn advance(&mut self, store: &LocalKvStore, out: &mut EntryBuffer) -> bool {
        if let Some(record) = self.records.pop() {
            out.push_record(&record, &mut self.reader);
            return true;
        }
        if let Some(key) = self.cold_keys.pop() {
            if let Some(record) = store.newest_record(&key) {
                out.push_record(&record, &mut self.reader);
                if let Some(value) = CopiedValue::of(&record) {
                    let at = out.len() - value.encoded_bytes();
                    self.copied.push((value, at));
                }
            }
            return true;
        }
        let Some((slot, from)) = self.next else { return false };
        self.next = Slot::new(slot.number() + 1).map(|next| (next, 0));
        let table = store.slots[slot.as_usize()].lock();
        if table.gc_version() != Version::default() {
            Entry::Collected { slot, up_to: table.gc_version() }.encode(&mut out.tail);
        }
        if table.records.len() > 0 {
            let Page { records, next, .. } = table.records.page(from);
            // The page has the heads of the records in the cache, but their values are needed, too.
            let prefetch_value = |record: &&StoredRecord| prefetch(record.address().wrapping_add(LAST_LINE_OFFSET));
            records.iter().for_each(prefetch_value);
            for record in records {
                match record.stub() {
                    Some(_) => self.cold_keys.push(record.key().into()),
                    None => self.records.push(record.clone()),
                }
            }
            self.next = next.map(|from| (slot, from)).or(self.next);
        }
        true
    }
}

impl LocalKvStore {
    /// Notes all changes in `journal` from now on.
    pub fn set_journal(&mut self, journal: Arc<Journal>) {
        self.commit_rules.journal = Some(journal);
        self.observers().add_journal();
    }

    /// The record of a key, even if it is a tombstone or has expired. This does not count as a read.
    pub(crate) fn newest_record(&self, key: &[u8]) -> Option<StoredRecord> {
        self.slots[Slot::of_key(key).as_usize()].lock().records.find(self.hashed(key)).cloned()
    }

    pub(crate) fn journal(&self) -> Option<&Journal> {
        self.commit_rules.journal.as_deref()
    }

    /// Forgets the records of a slot up to a version. Unlike after a flush, they may be fetched again.
    pub fn discard(&self, slot: Slot, up_to: Version, now: UnixMs) -> DroppedRecords {
        let mut dropped = DroppedRecords::default();
        self.change(slot, now, |table, context| {
            if let Some(journal) = self.journal().filter(|_| table.records.len() > 0) {
                journal.append(&Entry::Discarded { slot, up_to });
            }
            table.drop_up_to(up_to, context.max_hlc, context.hash_state, &mut dropped);
        });
        self.commit_rules.note_dropped(&dropped, |_| Cause::Discard, |_| false);
        dropped
    }
}
