//! What a capture notes of each change.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::{Mutex, RwLock};
use ringkv_base::database::Database;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, Slot};
use ringkv_base::util::task;

use super::log::KeyLog;
use super::prefixes::{PrefixMap, Prefixes};
use crate::StoredRecord;
use crate::changes::change::{Cause, Change};
use crate::records::memory::used_bytes;
use crate::records::segments::position_of;
use crate::updates::intents::SharedIntents;

/// A capture whose notes take more than this is lost. Old records count only toward the room of all captures.
const NOTED_BYTES_MAX: usize = 256 << 20;
/// What a note takes beside the name of its key.
const NOTE_BYTES: usize = 100;
/// A page or a batch of changes ends after about this many keys.
pub const BATCH_KEYS: usize = 1024;
/// A page or a batch of changes ends after about this many bytes of keys.
pub const BATCH_KEY_BYTES: usize = 256 << 10;

/// A place in an order of all keys that is the same at every node: the slot, and a position within it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position(pub u64);

impl Position {
    /// Behind all keys.
    pub const END: Self = Self((SLOT_COUNT as u64) << u32::BITS);

    /// Where `key` belongs in the order of all keys, whether or not it exists.
    #[must_use]
    pub fn of_key(key: &[u8]) -> Self {
        Self::new(Slot::of_key(key), position_of(key))
    }

    pub(super) fn new(slot: Slot, within: u32) -> Self {
        Self(u64::from(slot.number()) << u32::BITS | u64::from(within))
    }

    pub(super) fn after(slot: Slot) -> Self {
        Self(Self::new(slot, u32::MAX).0 + 1)
    }

    /// The slot and the position within it; `None` from [`Self::END`] on.
    pub(super) fn parts(self) -> Option<(Slot, u32)> {
        let slot = Slot::new(u16::try_from(self.0 >> u32::BITS).ok()?)?;
        Some((slot, u32::try_from(self.0 & u64::from(u32::MAX)).ok()?))
    }
}

/// The changes that one reader has to know of.
pub struct Capture {
    /// The keys that it is about, unless it is about all.
    pub(super) prefixes: Option<Prefixes>,
    /// The intents of the store, by which a log knows the writes of transactions.
    intents: SharedIntents,
    pub(super) notes: Mutex<Notes>,
}

pub(super) struct Notes {
    pub(super) kind: Kind,
    bytes: usize,
    /// Whether a change has gone unnoted.
    is_lost: bool,
}

pub(super) enum Kind {
    Snapshot(OldRecords),
    Live(ChangedNames),
    Log(KeyLog),
}

#[derive(Default)]
pub(super) struct OldRecords {
    /// What each changed key held when the capture began.
    pub(super) by_key: BTreeMap<(Position, Bytes), OldRecord>,
    /// The memory of these records.
    bytes: usize,
    /// The reader is done with the keys before this position.
    pub(super) from: Position,
    /// The nodes that have stamped the writes since the capture began.
    writers: Vec<NodeNumber>,
}

pub(super) struct OldRecord {
    /// `None` if the key did not exist.
    pub(super) record: Option<StoredRecord>,
    /// About how much of its memory the store no longer shares.
    bytes: usize,
}

/// The changed keys in the order of their first changes, and as a set.
#[derive(Default)]
pub(super) struct ChangedNames {
    queue: VecDeque<Bytes>,
    known: HashSet<Bytes, RandomState>,
}

impl Capture {
    pub(super) fn new(kind: Kind, prefixes: Option<Prefixes>, intents: SharedIntents) -> Arc<Self> {
        Arc::new(Self { prefixes, intents, notes: Mutex::new(Notes { kind, bytes: 0, is_lost: false }) })
    }

    /// Calls `act` with its log. `None` if it is none, or has missed a change.
    pub fn with_log<T>(&self, act: impl FnOnce(&mut KeyLog) -> T) -> Option<T> {
        let Notes { kind: Kind::Log(log), is_lost: false, .. } = &mut *self.notes.lock() else { return None };
        Some(act(log))
    }

    /// Returns once its log has a key behind this position, or at once if it is lost.
    pub async fn until_logged(&self, position: u64) {
        if let Some(Some(added)) = self.with_log(|log| (log.end() == position).then(|| log.next_key())) {
            added.await;
        }
    }

    /// Whether it has missed a change. What was read from it counts only if this is false afterwards.
    pub fn is_lost(&self) -> bool {
        self.notes.lock().is_lost
    }

    /// Whether this is a snapshot since whose moment only `nodes` have written here.
    pub fn has_only_writes_of(&self, nodes: &[NodeNumber]) -> bool {
        matches!(&self.notes.lock().kind, Kind::Snapshot(old) if old.writers.iter().all(|node| nodes.contains(node)))
    }

    /// Removes a batch of changed keys, and says how many are left. `None` for a snapshot.
    pub fn take_changed(&self) -> Option<(Vec<Bytes>, usize)> {
        let Notes { kind: Kind::Live(names), bytes, .. } = &mut *self.notes.lock() else { return None };
        let mut keys = Vec::new();
        let mut key_bytes = 0;
        while keys.len() < BATCH_KEYS
            && key_bytes < BATCH_KEY_BYTES
            && let Some(key) = names.queue.pop_front()
        {
            names.known.remove(&key);
            key_bytes += key.len();
            *bytes -= NOTE_BYTES + key.len();
            keys.push(key);
        }
        Some((keys, names.queue.len()))
    }

    /// Frees the old records before `position`, and keeps none of them from now on.
    pub(super) fn advance(&self, position: Position) {
        let Notes { kind: Kind::Snapshot(old), bytes, .. } = &mut *self.notes.lock() else { return };
        old.from = old.from.max(position);
        while let Some(first) = old.by_key.first_entry().filter(|first| first.key().0 < position) {
            *bytes -= NOTE_BYTES + first.key().1.len();
            old.bytes -= first.remove().bytes;
        }
    }
}

impl Notes {
    fn byte_len(&self) -> usize {
        match &self.kind {
            Kind::Snapshot(old) => self.bytes + old.bytes,
            Kind::Live(_) => self.bytes,
            Kind::Log(log) => log.byte_len(),
        }
    }

    /// Takes its memory from `room`, or is lost if it does not fit.
    fn fit_into(&mut self, room: &mut usize) {
        if self.is_lost {
            return;
        }
        let bytes = self.byte_len();
        if bytes <= *room && self.bytes <= NOTED_BYTES_MAX {
            *room -= bytes;
        } else {
            tracing::warn!(bytes, "too many changes wait for a backup, an export or an index; this node drops them");
            self.is_lost = true;
        }
    }

    /// Frees notes that are of no more use, since their reader may not ask again for minutes.
    fn free_if_lost(&mut self) {
        if !self.is_lost || self.byte_len() == 0 {
            return;
        }
        let kind = match self.kind {
            Kind::Snapshot(_) => Kind::Snapshot(OldRecords::default()),
            Kind::Live(_) => Kind::Live(ChangedNames::default()),
            Kind::Log(_) => Kind::Log(KeyLog::default()),
        };
        let lost = std::mem::replace(self, Self { kind, bytes: 0, is_lost: true });
        task::spawn_blocking(move || drop(lost));
    }
}

impl OldRecord {
    /// Counts a change that leaves `after` in the store, and returns by how much this record's memory has grown. A large
    /// collection shares its tree with the next one, except for what each change copies or removes.
    fn count_change(&mut self, after: Option<&StoredRecord>) -> usize {
        let Some(record) = &self.record else { return 0 };
        let whole = memory_of(record);
        let removed = whole.saturating_sub(after.map_or(0, memory_of));
        let before = self.bytes;
        self.bytes = (before + record.heap_bytes()).clamp(removed, whole);
        self.bytes - before
    }
}

fn memory_of(record: &StoredRecord) -> usize {
    if record.is_tombstone() { record.heap_bytes() } else { used_bytes(record) }
}

impl OldRecords {
    /// Returns whether the key got a note.
    fn keep(&mut self, key: &[u8], before: Option<&StoredRecord>, after: Option<&StoredRecord>) -> bool {
        let position = Position::of_key(key);
        let count = self.by_key.len();
        if position >= self.from {
            let keep = |record: &StoredRecord| {
                // The record will be read, so it must not be reverted any more.
                record.mark_observed();
                record.clone_unloaded()
            };
            let kept = || OldRecord { record: before.map(keep), bytes: 0 };
            let old = self.by_key.entry((position, Bytes::copy_from_slice(key))).or_insert_with(kept);
            self.bytes += old.count_change(after);
        }
        self.by_key.len() > count
    }
}

impl ChangedNames {
    /// Returns whether the key got a note.
    fn add(&mut self, key: &[u8]) -> bool {
        if self.known.contains(key) {
            return false;
        }
        let key = Bytes::copy_from_slice(key);
        self.queue.push_back(key.clone());
        self.known.insert(key)
    }
}

/// The open captures of a store.
pub(crate) struct Captures {
    pub(in crate::changes) open: RwLock<OpenCaptures>,
    /// The memory that they may take together.
    room: AtomicUsize,
}

#[derive(Default)]
pub(crate) struct OpenCaptures {
    /// The oldest is first, and has the first claim to the room.
    all: Vec<Arc<Capture>>,
    without_prefixes: Vec<Arc<Capture>>,
    by_prefix: PrefixMap<Arc<Capture>>,
}

impl OpenCaptures {
    pub(super) fn add(&mut self, capture: &Arc<Capture>) {
        self.all.push(Arc::clone(capture));
        match &capture.prefixes {
            Some(prefixes) => self.by_prefix.insert(prefixes, capture),
            None => self.without_prefixes.push(Arc::clone(capture)),
        }
    }

    pub(super) fn remove(&mut self, capture: &Arc<Capture>) {
        let is_it = |other: &Arc<Capture>| Arc::ptr_eq(other, capture);
        self.all.retain(|other| !is_it(other));
        match &capture.prefixes {
            Some(prefixes) => self.by_prefix.remove(prefixes, is_it),
            None => self.without_prefixes.retain(|other| !is_it(other)),
        }
    }

    pub(in crate::changes) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(in crate::changes) fn has_snapshots(&self) -> bool {
        self.without_prefixes.iter().any(|capture| matches!(capture.notes.lock().kind, Kind::Snapshot(_)))
    }

    /// Whether one of them has a prefix of this key, as that of an index has.
    pub(in crate::changes) fn has_prefix_of(&self, key: &[u8]) -> bool {
        let mut is_found = false;
        self.by_prefix.visit(key, |_| is_found = true);
        is_found
    }

    /// Calls `visit` with those that note the changes of this key.
    #[inline]
    fn visit(&self, key: &[u8], mut visit: impl FnMut(&Arc<Capture>)) {
        self.by_prefix.visit(key, &mut visit);
        if !self.without_prefixes.is_empty() && !Database::of(key).is_hidden() {
            self.without_prefixes.iter().for_each(visit);
        }
    }
}

impl Default for Captures {
    fn default() -> Self {
        Self { open: RwLock::default(), room: AtomicUsize::new(usize::MAX) }
    }
}

impl Captures {
    /// Limits the memory of the captures, frees the lost ones, and returns how much the others take.
    pub(in crate::changes) fn set_room(&self, room: usize) -> usize {
        self.room.store(room, Ordering::Relaxed);
        let mut left = room;
        for capture in &self.open.read().all {
            let mut notes = capture.notes.lock();
            notes.fit_into(&mut left);
            notes.free_if_lost();
        }
        room - left
    }

    /// Gives up all captures, because more changes than can be noted.
    pub(crate) fn lose_all(&self) {
        for capture in &self.open.read().all {
            capture.notes.lock().is_lost = true;
        }
    }

    /// Whether any of them notes the changes of this key.
    pub(in crate::changes) fn concern(&self, key: &[u8]) -> bool {
        let mut is_noted = false;
        self.open.read().visit(key, |_| is_noted = true);
        is_noted
    }

    pub(in crate::changes) fn note(&self, change: Change<'_>) {
        // A reader gets the time of an expiry with the value. A node discards keys only when its captures have ended.
        let is_left_out = matches!(
            change,
            Change::Removal { is_covered: true, .. } | Change::Removal { cause: Cause::Expiry | Cause::Discard, .. }
        );
        if is_left_out {
            return;
        }
        let (key, mut room) = (change.key(), self.room.load(Ordering::Relaxed));
        self.open.read().visit(key, |capture| {
            let notes = &mut *capture.notes.lock();
            if !notes.is_lost && notes.kind.add(change, &capture.intents) {
                notes.bytes += NOTE_BYTES + key.len();
            }
            notes.fit_into(&mut room);
        });
    }
}

impl Kind {
    /// Returns whether the key got a note, beside which it takes [`NOTE_BYTES`].
    fn add(&mut self, change: Change<'_>, intents: &SharedIntents) -> bool {
        match (self, change) {
            (Self::Snapshot(old), Change::Write { before, record, .. }) => {
                let writer = record.version().node();
                if !old.writers.contains(&writer) {
                    old.writers.push(writer);
                }
                old.keep(record.key(), before, Some(record))
            }
            // A snapshot needs even a tombstone, which outranks the value at a replica that had missed the delete.
            (Self::Snapshot(old), Change::Removal { record, .. }) => old.keep(record.key(), Some(record), None),
            // The write has never taken effect, so no snapshot keeps it.
            (Self::Snapshot(_), Change::Revert(_)) => false,
            (_, Change::Removal { record, .. }) if record.is_tombstone() => false,
            (Self::Live(names), _) => names.add(change.key()),
            (Self::Log(log), Change::Write { record, .. }) => {
                log.add(record.key(), intents.transaction_write(record));
                false
            }
            (Self::Log(log), _) => {
                log.add(change.key(), None);
                false
            }
        }
    }
}
