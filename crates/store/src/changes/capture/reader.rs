//! Opens and closes captures, and reads the store through them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::log::KeyLog;
use super::notes::{BATCH_KEY_BYTES, BATCH_KEYS, Capture, ChangedNames, Kind, OldRecords, Position};
use super::prefixes::Prefixes;
use crate::listing::digest::select_page;
use crate::records::segments::position_of;
use crate::updates::intents::SharedIntents;
use crate::{LocalKvStore, Lookup, StoredRecord};

/// How long the beginning of a snapshot waits for the lock of a slot, which a slow script may hold.
const LOCK_WAIT: Duration = Duration::from_millis(20);
/// So many times [`CaptureReader::changed_at_once`] catches up with a log before it stops the writers.
const UNLOCKED_PASSES_MAX: usize = 4;
/// How long it waits for a lock. That outlasts a large transaction, or a series of these could starve the reader.
const TRANSACTION_WAIT: Duration = Duration::from_secs(1);
/// A page of names ends when so many keys were looked at, however few have had the prefixes.
const VISITED_KEYS_MAX: usize = 8 * BATCH_KEYS;

/// A store, as its captures show it. Each record that it returns counts as read, but not toward eviction.
#[derive(Clone, Copy)]
pub struct CaptureReader<'a>(pub &'a LocalKvStore);

impl CaptureReader<'_> {
    /// Begins a snapshot. A store without replicas changes keys without intents, so all its slots are locked for that
    /// moment. `None` if one is busy.
    #[must_use]
    pub fn open_snapshot(self) -> Option<Arc<Capture>> {
        let slots = if self.0.commit_rules.is_replicated() { &[] } else { &self.0.slots[..] };
        let _locked: Vec<_> = slots.iter().map(|cell| cell.try_lock_for(LOCK_WAIT)).collect::<Option<_>>()?;
        Some(self.open(Kind::Snapshot(OldRecords::default()), None))
    }

    /// Begins a live capture.
    #[must_use]
    pub fn open_live(self) -> Arc<Capture> {
        self.open(Kind::Live(ChangedNames::default()), None)
    }

    /// Begins a log of the keys with these prefixes.
    #[must_use]
    pub fn open_log(self, prefixes: Prefixes) -> Arc<Capture> {
        self.open(Kind::Log(KeyLog::default()), Some(prefixes))
    }

    /// The version that a key shows, which for a missing one is that of its flush marker. This does not count as a read.
    #[must_use]
    pub fn version_of(self, slot: Slot, key: &[u8]) -> Version {
        self.0.slots[slot.as_usize()].lock().version_of(self.0.hashed(key))
    }

    /// A version that no write of this key has exceeded here, not even a deletion whose tombstone was dropped.
    #[must_use]
    pub fn version_max_of(self, slot: Slot, key: &[u8]) -> Version {
        self.0.slots[slot.as_usize()].lock().superseding_version(self.0.hashed(key))
    }

    /// What `copy` makes of each key that a log has from `position` on, all at one moment. `None` if the log lacks that
    /// position, or a lock is held for long. It is for a store without replicas, whose transactions keep their slots
    /// locked until they have logged all keys.
    pub fn changed_at_once<T>(
        self,
        capture: &Capture,
        mut position: u64,
        now: UnixMs,
        copy: impl Fn(Lookup<'_>) -> T,
    ) -> Option<BTreeMap<Bytes, T>> {
        let mut take_logged = || {
            let end = capture.with_log(|log| log.end())?;
            let mut keys = Vec::new();
            while position < end {
                let batch = capture.with_log(|log| log.read(position, 1))??;
                keys.extend(batch.keys);
                position = batch.end;
            }
            Some(keys)
        };
        let mut copies = BTreeMap::new();
        // A step of very many keys is the exception: it unlocks each slot when that is done.
        let _turn = self.0.many_keys_turn.try_lock_for(TRANSACTION_WAIT)?;

        // If nothing was logged while the last keys were read, each key has been read since its last change.
        for _ in 0..UNLOCKED_PASSES_MAX {
            let keys = take_logged()?;
            if keys.is_empty() {
                return Some(copies);
            }
            for key in keys {
                let copied = self.0.read_without_use(Slot::of_key(&key), &key, now, &copy);
                copies.insert(key, copied);
            }
        }

        // Other threads write without a pause, so they have to wait for the last few keys.
        let tables: Vec<_> =
            self.0.slots.iter().map(|cell| cell.try_lock_for(TRANSACTION_WAIT)).collect::<Option<_>>()?;
        for key in take_logged()? {
            let copied = copy(tables[Slot::of_key(&key).as_usize()].look_up_without_use(self.0.hashed(&key), now));
            copies.insert(key, copied);
        }
        Some(copies)
    }

    /// Some wanted keys from a position on, in order, and the position up to which they are complete. Tombstones are among them.
    pub fn names(
        self,
        mut position: Position,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> (Vec<(Position, Bytes)>, Position) {
        let (mut found, mut visited, mut key_bytes) = (Vec::new(), 0, 0);
        while found.len() < BATCH_KEYS
            && visited < VISITED_KEYS_MAX
            && key_bytes < BATCH_KEY_BYTES
            && let Some((slot, within)) = position.parts()
        {
            position = Position::after(slot);
            let table = self.0.slots[slot.as_usize()].lock();
            if table.records.len() == 0 {
                continue;
            }
            let (records, next) = select_page(&table, within);
            visited += records.len();
            for record in records.into_iter().filter(|record| is_wanted(record.key())) {
                key_bytes += record.key().len();
                found.push((Position::new(slot, position_of(record.key())), Bytes::copy_from_slice(record.key())));
            }
            position = next.map_or(position, |next| Position::new(slot, next));
        }
        found.sort_unstable();
        (found, position)
    }

    fn open(self, kind: Kind, prefixes: Option<Prefixes>) -> Arc<Capture> {
        let capture = Capture::new(kind, prefixes, SharedIntents::of(self.0));
        self.0.observers().change_captures(|captures| captures.add(&capture));
        capture
    }

    /// Notes no more changes for a capture.
    pub fn close(self, capture: &Arc<Capture>) {
        self.0.observers().change_captures(|captures| captures.remove(capture));
    }

    /// The record of each of these keys. `None` if a snapshot was read beyond one of them.
    pub fn records(self, capture: &Capture, keys: &[Bytes]) -> Option<Vec<Option<StoredRecord>>> {
        let mut records = Vec::with_capacity(keys.len());
        for key in keys {
            let table = self.0.slots[Slot::of_key(key).as_usize()].lock();
            let notes = capture.notes.lock();
            let mut record = table.newest(self.0.hashed(key));
            if let Kind::Snapshot(old) = &notes.kind {
                let position = Position::of_key(key);
                if position < old.from {
                    return None;
                }
                record = old.by_key.get(&(position, key.clone())).map_or(record, |old| old.record.as_ref());
            }
            records.push(record.and_then(shown));
        }
        Some(records)
    }

    /// Some records from a position on, tombstones included, and the position up to which they are complete. `None` if a
    /// snapshot has been asked for a later page before.
    pub fn page(self, capture: &Capture, mut position: Position) -> Option<(Vec<StoredRecord>, Position)> {
        capture.advance(position);
        let mut found = Vec::new();
        let mut visited = 0;
        let mut key_bytes = 0;
        while visited < BATCH_KEYS
            && key_bytes < BATCH_KEY_BYTES
            && let Some((slot, within)) = position.parts()
        {
            let table = self.0.slots[slot.as_usize()].lock();
            let notes = capture.notes.lock();
            let (mut records, next) = select_page(&table, within);
            let mut end = next.map_or(Position::after(slot), |next| Position::new(slot, next));
            visited += records.len();
            if let Kind::Snapshot(old) = &notes.kind {
                if position < old.from {
                    return None;
                }
                visited += put_back(old, position, &mut end, &mut records);
            }
            key_bytes += records.iter().map(|record| record.key().len()).sum::<usize>();
            found.extend(records.into_iter().filter_map(shown));
            position = end;
        }
        Some((found, position))
    }
}

fn shown(record: &StoredRecord) -> Option<StoredRecord> {
    if Database::of(record.key()).is_hidden() {
        return None;
    }
    record.mark_observed();
    Some(record.clone())
}

/// Turns the present `records` between two positions into those of the snapshot. If many keys have changed there, it
/// lowers `end`. Returns how many have changed before that.
fn put_back<'a>(old: &'a OldRecords, from: Position, end: &mut Position, records: &mut Vec<&'a StoredRecord>) -> usize {
    let changed_before = |end: Position| old.by_key.range((from, Bytes::new())..(end, Bytes::new()));
    if let Some(((last, _), _)) = changed_before(*end).nth(BATCH_KEYS) {
        *end = Position(last.0 + 1);
    }
    let count = changed_before(*end).count();
    if count > 0 {
        records.retain(|record| {
            let position = Position::of_key(record.key());
            position < *end && !old.by_key.contains_key(&(position, Bytes::copy_from_slice(record.key())))
        });
        records.extend(changed_before(*end).filter_map(|(_, old)| old.record.as_ref()));
    }
    count
}
