//! The journal: the changes of a store in the order in which they happened, until the disk's thread takes them.
//!
//! A change is noted under the lock of its slot, so nothing that a client can see is missing, and nothing that was
//! refused is here. All threads share one order. So every beginning of the log is a state that the store once had.
//!
//! Small records are copied. Of a large one the journal keeps a reference, and one to the record before it; the disk's
//! thread finds the difference.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::value::{ValueRef, delta};
use ringkv_base::version::Version;

use super::entry::{Body, Entry, encode_record};
use super::entry_buffer::{EntryBuffer, copy_record};
use super::last_changes::LastChanges;
use crate::cold::file::ReadAhead;
use crate::is_commit_record;
use crate::records::record::StoredRecord;

/// From this size on a value is not copied, and a delta is tried.
const REFERENCED_BYTES_MIN: usize = 512;
/// About what a change of a large collection keeps alive of the version before it. They share the rest.
const TREE_CHANGE_BYTES: usize = 8 << 10;
/// One value counts for no more than this, so that the largest ones do not fill the journal alone.
const COUNTED_BYTES_MAX: usize = 64 << 20;
/// With more than this, the journal drops what it has. Sessions are slowed down long before.
const BACKLOG_BYTES_MAX: usize = 1 << 30;
/// The cache lines behind the last change that are loaded in advance.
const PREFETCH_DISTANCES: [usize; 2] = [512, 576];
/// Applying a delta copies its base. That is about this many times faster than loading as many bytes of small records.
const COPY_SPEEDUP: usize = 32;

/// The changes that are not written yet. Each has a *sequence number*, from 1 on in each process.
#[derive(Default)]
pub struct Journal {
    /// `None` while changes are only counted.
    changes: Mutex<Option<Changes>>,
    /// Shared by all open groups, and held alone while changes are taken.
    groups: RwLock<()>,
    /// The number of the last change. Written under the lock, as `backlog_bytes` is.
    appended: AtomicU64,
    backlog_bytes: AtomicUsize,
    /// The number of the last change for which no reply waits, and that of the last one before it for which replies do.
    last_optional: AtomicU64,
    awaited_before: AtomicU64,
    /// The number of the last change that has to be on disk before the node replies, whatever `appendfsync` says.
    required: AtomicU64,
    /// The number of a change that is not before any write of a transaction in one round.
    transactions_end: AtomicU64,
    /// The number of the latest change of each key.
    last_changes: LastChanges,
}

/// While it lives, no changes are taken: those made meanwhile reach the disk all or not at all.
pub(crate) type Group<'a> = RwLockReadGuard<'a, ()>;

thread_local! {
    /// Whether this thread has a [`RecordedAhead`]. As an argument it would cost every write, also without a log.
    static IS_RECORDED_AHEAD: Cell<bool> = const { Cell::new(false) };
}

/// While it lives, the records that its thread stores are in the journal already.
#[must_use]
pub(crate) struct RecordedAhead(());

impl Drop for RecordedAhead {
    fn drop(&mut self) {
        IS_RECORDED_AHEAD.set(false);
    }
}

/// Consecutive changes.
#[derive(Default)]
pub struct Changes {
    encoded: Vec<u8>,
    large: Vec<LargeChange>,
    large_bytes: usize,
}

struct LargeChange {
    /// Its place among the encoded changes.
    at: usize,
    before: Option<StoredRecord>,
    record: StoredRecord,
}

impl Journal {
    /// Notes that `record` has become the newest of its key, in place of `before`.
    #[inline(never)]
    pub(crate) fn record(&self, before: Option<&StoredRecord>, record: &StoredRecord) {
        match record.plain_string() {
            _ if IS_RECORDED_AHEAD.get() => {}
            Some(string) if string.len() < REFERENCED_BYTES_MIN => {
                let (key, version, expires_at) = (record.key(), record.version(), record.expires_at());
                self.change_key(key, |changes| {
                    encode_record(key, version, expires_at, Body::String(string), &mut changes.encoded);
                });
            }
            _ => self.record_other(before, record),
        }
    }

    /// Notes any record but a short string of database 0.
    #[inline(never)]
    fn record_other(&self, before: Option<&StoredRecord>, record: &StoredRecord) {
        self.append_other(before, record);
        // A commit record decides a transaction. If one returned after its deletion, it could bring deleted keys back.
        if is_commit_record(record.key()) {
            self.require_sync_of_step();
        }
    }

    fn append_other(&self, before: Option<&StoredRecord>, record: &StoredRecord) {
        if let Some((edit, before)) = record.edit().zip(before)
            && edit.base().version() == before.version()
        {
            let body = Body::Delta { base: before.version(), delta: edit.delta() };
            return self.change_key(record.key(), |changes| {
                encode_record(record.key(), record.version(), record.expires_at(), body, &mut changes.encoded);
            });
        }
        let bytes = match record.stub() {
            // A revert has brought it back. It is read later, and not under these locks.
            Some(stub) => stub.encoded_bytes().max(REFERENCED_BYTES_MIN),
            None => match record.value() {
                Some(ValueRef::Tree(_)) if before.is_some() => TREE_CHANGE_BYTES,
                value => value.map_or(0, ValueRef::byte_len),
            },
        };
        // The sweep cannot free what a replaced stub has loaded. Only a tree shares that with its new value.
        let before = before.filter(|before| before.stub().is_none_or(|stub| stub.info().is_tree));
        self.change_key(record.key(), |changes| {
            if bytes < REFERENCED_BYTES_MIN {
                return copy_record(record, &mut changes.encoded);
            }
            changes.large_bytes += bytes.min(COUNTED_BYTES_MAX);
            let at = changes.encoded.len();
            changes.large.push(LargeChange { at, before: before.cloned(), record: record.clone() });
        });
    }

    /// Notes strings and deletions that this thread is about to store in slots that it has locked. They reach the disk all or not
    /// at all. A group that lasts until they are stored would hold up the log, and with it all replies.
    pub(crate) fn record_ahead<'a>(
        &self,
        writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>, Version)>,
    ) -> RecordedAhead {
        let _group = self.group();
        for (key, value, version) in writes {
            let body = value.map_or(Body::Tombstone, Body::String);
            self.change_key(key, |changes| encode_record(key, version, None, body, &mut changes.encoded));
        }
        IS_RECORDED_AHEAD.set(true);
        RecordedAhead(())
    }

    /// Notes any other change.
    pub fn append(&self, entry: &Entry<'_>) {
        // An intent is followed by the writes that it announces, and no read shows a position.
        let concerns_keys = !matches!(entry, Entry::Intent { .. } | Entry::Position { .. });
        let note = |number| {
            if concerns_keys {
                self.last_changes.note_all_keys(number);
            }
        };
        self.change(note, |changes| entry.encode(&mut changes.encoded));
    }

    /// Notes a change whose loss would only cost time, so that no reply has to wait for it.
    pub(crate) fn append_optional(&self, entry: &Entry<'_>) {
        let note = |number| {
            self.awaited_before.store(self.awaited_up_to(number - 1), Ordering::Relaxed);
            self.last_optional.store(number, Ordering::Release);
        };
        self.change(note, |changes| entry.encode(&mut changes.encoded));
    }

    #[inline]
    fn change_key(&self, key: &[u8], add: impl FnOnce(&mut Changes)) {
        self.change(|number| self.last_changes.note_key(key, number), add);
    }

    /// Numbers the next change. `note` is given its number, and `add` encodes it unless changes are only counted.
    #[inline]
    fn change(&self, note: impl FnOnce(u64), add: impl FnOnce(&mut Changes)) {
        let mut kept = self.changes.lock();
        let number = self.appended.load(Ordering::Relaxed) + 1;
        self.appended.store(number, Ordering::Release);
        note(number);
        let Some(changes) = &mut *kept else { return };
        add(changes);
        // Releasing the lock waits for these writes, so later ones should find their memory in the cache.
        for ahead in PREFETCH_DISTANCES {
            prefetch(changes.encoded.as_ptr_range().end.wrapping_add(ahead));
        }
        let bytes = changes.encoded.len() + changes.large_bytes;
        self.backlog_bytes.store(bytes, Ordering::Relaxed);
        if bytes > BACKLOG_BYTES_MAX {
            drop(kept);
            self.stop();
        }
    }

    /// Begins a group. A thread has one at a time, and takes it after the locks of its slots.
    pub(crate) fn group(&self) -> Group<'_> {
        self.groups.read()
    }

    /// Makes replies wait until all changes so far are on disk.
    pub fn require_sync(&self) {
        self.required.fetch_max(self.appended(), Ordering::SeqCst);
    }

    /// Makes replies wait for the sync of a transaction's step, because its next step relies on other disks.
    pub(crate) fn require_sync_of_step(&self) {
        if !is_on(Mutation::StepOfTransactionIsNotSynced) {
            self.require_sync();
        }
    }

    /// Notes that the latest changes are the writes of a transaction for whose sync no reply waits.
    pub(crate) fn note_transaction(&self) {
        if !is_on(Mutation::KeyLeavesUnsyncedTransaction) {
            self.transactions_end.fetch_max(self.appended(), Ordering::SeqCst);
        }
    }

    /// The number of a change that is not before any write of such a transaction.
    pub fn transactions_end(&self) -> u64 {
        self.transactions_end.load(Ordering::SeqCst)
    }

    /// Makes replies wait until these transactions are on disk.
    pub(crate) fn require_sync_of_transactions(&self) {
        self.required.fetch_max(self.transactions_end(), Ordering::SeqCst);
    }

    /// The number of the last change.
    pub fn appended(&self) -> u64 {
        self.appended.load(Ordering::Acquire)
    }

    /// The number up to which changes have to be on disk before a reply shows what a key with this name has held
    /// until now.
    pub fn last_change_of(&self, name: &[u8]) -> u64 {
        self.last_changes.of_name(name)
    }

    /// The number of the last change that a reply may rest on.
    pub fn awaited(&self) -> u64 {
        self.awaited_up_to(self.appended())
    }

    fn awaited_up_to(&self, number: u64) -> u64 {
        let is_optional = number == self.last_optional.load(Ordering::Acquire);
        if is_optional { self.awaited_before.load(Ordering::Relaxed) } else { number }
    }

    /// The number of the last change for which replies wait in any case.
    pub fn required(&self) -> u64 {
        self.required.load(Ordering::SeqCst)
    }

    /// The memory of the changes that are kept.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog_bytes.load(Ordering::Relaxed)
    }

    /// Keeps changes from now on.
    pub fn start(&self) {
        self.changes.lock().get_or_insert_default();
    }

    /// Drops the changes, and only counts further ones.
    pub fn stop(&self) {
        let dropped = self.changes.lock().take();
        self.backlog_bytes.store(0, Ordering::Relaxed);
        drop(dropped);
    }

    /// Exchanges the changes for `empty`, and returns the number of the last one. Returns `None` if changes were dropped.
    pub fn take(&self, empty: &mut Changes) -> Option<u64> {
        let _no_group = self.groups.write();
        let mut kept = self.changes.lock();
        let changes = kept.as_mut()?;
        std::mem::swap(changes, empty);
        self.backlog_bytes.store(0, Ordering::Relaxed);
        Some(self.appended())
    }
}

impl Changes {
    /// Replaces `out` by the changes as entries, and keeps no more than `spare_bytes` of memory. Returns how much longer
    /// than their size they take to load, in bytes of small records.
    pub fn drain_into(&mut self, out: &mut EntryBuffer, spare_bytes: usize) -> usize {
        out.clear();
        if self.large.is_empty() {
            std::mem::swap(&mut out.tail, &mut self.encoded);
        }
        let (mut from, mut copied_bytes) = (0, 0);
        for LargeChange { at, before, record } in std::mem::take(&mut self.large) {
            out.tail.extend_from_slice(&self.encoded[from..at]);
            from = at;
            let difference = |before: StoredRecord| {
                Some((before.version(), delta::diff_in_steps(before.value()?, record.value()?)?))
            };
            // A delta is not worth a read from the disk.
            let before = before.filter(|before| before.unloaded().is_none() && record.stub().is_none());
            let Some((mut base, steps)) = before.and_then(difference) else {
                out.push_record(&record, &mut ReadAhead::default());
                continue;
            };
            // Each step is an entry of its own. They are written in one block, and so all or not at all.
            for delta in &steps {
                let body = Body::Delta { base, delta };
                encode_record(record.key(), record.version(), record.expires_at(), body, &mut out.tail);
                base = record.version();
            }
            copied_bytes += match record.value() {
                Some(ValueRef::String(bytes) | ValueRef::Flat(bytes)) => bytes.len(),
                _ => TREE_CHANGE_BYTES,
            };
        }
        out.tail.extend_from_slice(&self.encoded[from..]);
        self.encoded.clear();
        self.encoded.shrink_to(spare_bytes);
        self.large_bytes = 0;
        copied_bytes / COPY_SPEEDUP
    }
}
