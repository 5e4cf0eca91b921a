//! What the keys of a slot have held before their recent changes, for a WAIT that compares its replicas.
//!
//! The replicas of a busy slot are never equal at one moment. With this log, each can still tell how the slot was when it was first asked.
//! A slot is logged only while somebody asks for it, and all who ask share the log, each with a position. Feeds and the logs of
//! captures do not serve, since they keep no earlier versions.
//!
//! Entries may be dropped at any time. The keys then show a later state, so a comparison may fail, but it proves nothing wrong.

use std::collections::{BTreeMap, VecDeque};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::ring::Slot;
use ringkv_base::version::Base;
use tokio::time::Instant;

use super::change::{Cause, Change};
use crate::StoredRecord;

/// The memory of all logs: about 50,000 changes. Beyond it, the oldest entries of the longest logs are dropped.
const BYTES_MAX: usize = 4 << 20;
/// A longer key is not logged.
const KEY_BYTES_MAX: usize = 64 << 10;

/// The logs of a store. Their lock is taken after that of a slot.
#[derive(Default)]
pub(crate) struct RecentChanges {
    /// By slot, whether it has a log, so that the writes of other slots take no lock.
    is_logged: OnceLock<Box<[AtomicBool]>>,
    logs: Mutex<Logs>,
}

#[derive(Default)]
struct Logs {
    by_slot: BTreeMap<Slot, Log>,
    bytes: usize,
    /// The position of the next entry of any log.
    position: u64,
}

struct Log {
    entries: VecDeque<Entry>,
    bytes: usize,
    asked_at: Instant,
}

struct Entry {
    position: u64,
    key: Bytes,
    before: Base,
}

impl Entry {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.len()
    }
}

/// What a record adds to the digest of its slot. One that has expired counts until it is removed.
pub(crate) fn state_of(record: Option<&StoredRecord>) -> Base {
    record.map_or_else(Base::default, |record| Base { version: record.version(), is_live: !record.is_tombstone() })
}

impl RecentChanges {
    /// Logs a slot from now on, or for longer. Returns the present position, and the changes from the position `since` on, oldest
    /// first. The caller holds the lock of the slot. `on_first` is called if there was no log before.
    pub(super) fn read(&self, slot: Slot, since: Option<u64>, on_first: impl FnOnce()) -> (u64, Vec<(Bytes, Base)>) {
        let (mut logs, asked_at) = (self.logs.lock(), Instant::now());
        if logs.by_slot.is_empty() {
            on_first();
        }
        let is_logged = self.is_logged.get_or_init(|| Slot::all().map(|_| AtomicBool::new(false)).collect());
        is_logged[slot.as_usize()].store(true, Ordering::Relaxed);
        let position = logs.position;
        let log = logs.by_slot.entry(slot).or_insert_with(|| Log { entries: VecDeque::new(), bytes: 0, asked_at });
        log.asked_at = asked_at;
        let first = log.entries.partition_point(|entry| entry.position < since.unwrap_or(position));
        (position, log.entries.range(first..).map(|entry| (entry.key.clone(), entry.before)).collect())
    }

    #[cold]
    pub(super) fn note(&self, change: Change<'_>) {
        let before = match change {
            Change::Write { before, .. } => before,
            Change::Removal { record, cause: Cause::Expiry | Cause::Eviction, is_covered: false } => Some(record),
            Change::Removal { .. } | Change::Revert(_) => return,
        };
        let (key, slot) = (change.key(), Slot::of_key(change.key()));
        if key.len() <= KEY_BYTES_MAX && self.flag_of(slot).is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            self.logs.lock().push(slot, Bytes::copy_from_slice(key), state_of(before));
        }
    }

    /// Ends the logs that nobody has read for `idle_max`. `on_last` is called if none is left.
    pub(super) fn end_idle(&self, idle_max: Duration, now: Instant, on_last: impl FnOnce()) {
        let mut logs = self.logs.lock();
        if logs.by_slot.is_empty() {
            return;
        }
        logs.by_slot.retain(|&slot, log| {
            let is_read = now.saturating_duration_since(log.asked_at) < idle_max;
            if let Some(flag) = self.flag_of(slot) {
                flag.store(is_read, Ordering::Relaxed);
            }
            is_read
        });
        logs.bytes = logs.by_slot.values().map(|log| log.bytes).sum();
        if logs.by_slot.is_empty() {
            on_last();
        }
    }

    fn flag_of(&self, slot: Slot) -> Option<&AtomicBool> {
        self.is_logged.get()?.get(slot.as_usize())
    }
}

impl Logs {
    fn push(&mut self, slot: Slot, key: Bytes, before: Base) {
        let Some(log) = self.by_slot.get_mut(&slot) else { return };
        let entry = Entry { position: self.position, key, before };
        self.position += 1;
        self.bytes += entry.bytes();
        log.bytes += entry.bytes();
        log.entries.push_back(entry);
        if self.bytes > BYTES_MAX {
            self.shorten();
        }
    }

    /// Frees at least a quarter of the memory.
    fn shorten(&mut self) {
        let share = BYTES_MAX / 4 * 3 / self.by_slot.len();
        for log in self.by_slot.values_mut().filter(|log| log.bytes > share) {
            while log.bytes > share
                && let Some(oldest) = log.entries.pop_front()
            {
                log.bytes -= oldest.bytes();
                self.bytes -= oldest.bytes();
            }
            log.entries.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_log_stays_bounded_and_leaves_room_for_another() {
        let (changes, quiet) = (RecentChanges::default(), Slot::new(1).unwrap());
        let (since, _) = changes.read(Slot::FIRST, None, || ());
        changes.read(quiet, None, || unreachable!("there is a log"));
        changes.logs.lock().push(quiet, "quiet".into(), Base::default());
        for _ in 0..5000 {
            changes.logs.lock().push(Slot::FIRST, vec![0; 1000].into(), Base::default());
            assert!(changes.logs.lock().bytes <= BYTES_MAX);
        }
        assert_eq!(changes.read(quiet, Some(since), || ()).1, [("quiet".into(), Base::default())]);

        let (idle_max, mut has_ended) = (Duration::from_secs(1), false);
        changes.end_idle(idle_max, Instant::now() + idle_max, || has_ended = true);
        assert!(has_ended && changes.logs.lock().bytes == 0);
    }
}
