//! The observers of changes of keys: the journal, feeds, captures, WAIT, reads in one pass, clients of any node that
//! track or watch keys, and subscribers to expiries and evictions.
//!
//! One word says whether there is any of them, so a write without observers costs one branch.

mod removals;

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use ringkv_base::config::EventClasses;
use ringkv_base::pubsub::{KeyEvent, KeyState, Tracker, Tracking, Watchers};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::Base;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::capture::{Captures, OpenCaptures};
use super::change::{Cause, Change};
use super::feed::ChangedKeys;
use super::recent::RecentChanges;
use super::watched_keys::{WatchedKeys, watch_hash};
use super::young_keys::YoungKeys;
use crate::writes::commit::CommitRules;
use crate::{DroppedRecords, LocalKvStore, StoredRecord};

use removals::Removals;

/// The bits of [`Observers::present`]. The number of tracking clients is above the others.
const JOURNAL: usize = 1;
const REMOVALS: usize = 2;
const FEEDS: usize = 4;
const WATCHERS: usize = 8;
const CAPTURES: usize = 16;
const SNAPSHOTS: usize = 32;
const WATCHED_KEYS: usize = 64;
const RECENT_CHANGES: usize = 128;
const YOUNG_KEYS: usize = 256;
const TRACKER: usize = 512;

/// The observers of a store.
#[derive(Default)]
pub struct Observers {
    present: AtomicUsize,
    /// Where changes are noted for nodes that copy slots.
    feeds: RwLock<Vec<Arc<ChangedKeys>>>,
    /// Where they are noted for backups, exports and indexes.
    captures: Captures,
    /// Where they are noted for WAIT.
    recent_changes: RecentChanges,
    /// Where they are noted for reads in one pass.
    pub young_keys: YoungKeys,
    /// The clients that track keys.
    pub tracking: Tracking,
    /// The other nodes whose clients do.
    pub watchers: Watchers,
    watched_keys: Mutex<WatchedKeys>,
    /// Keys that have expired or were evicted.
    removals: Mutex<Removals>,
    /// Whether only those are wanted whose hash has lost its last field.
    keeps_only_emptied: AtomicBool,
    /// Notified when there is something for [`Self::take_removed`].
    pub has_removed: Notify,
    /// Notified when there is something for [`Self::take_doubtful`] or [`Self::take_awaited`].
    pub has_doubtful: Notify,
}

impl Observers {
    #[inline]
    pub(crate) fn any(&self) -> bool {
        self.present.load(Ordering::Relaxed) != 0
    }

    /// Whether a search index follows the changes of this key.
    pub(crate) fn is_followed_by_index(&self, key: &[u8]) -> bool {
        self.captures.open.read().has_prefix_of(key)
    }

    pub(super) fn add_journal(&self) {
        self.present.fetch_or(JOURNAL, Ordering::Relaxed);
    }

    /// Gives out a count, after which every change makes its key young.
    pub fn count_changes(&self) -> u64 {
        if self.present.load(Ordering::SeqCst) & YOUNG_KEYS == 0 {
            self.present.fetch_or(YOUNG_KEYS, Ordering::SeqCst);
        }
        self.young_keys.next_count()
    }

    /// Adds or removes feeds. The lock of each slot that they list afterwards makes writers see this.
    pub(super) fn change_feeds(&self, change: impl FnOnce(&mut Vec<Arc<ChangedKeys>>)) {
        let mut feeds = self.feeds.write();
        change(&mut feeds);
        match feeds.is_empty() {
            true => self.present.fetch_and(!FEEDS, Ordering::SeqCst),
            false => self.present.fetch_or(FEEDS, Ordering::SeqCst),
        };
    }

    /// As [`Self::change_feeds`], for captures.
    pub(super) fn change_captures(&self, change: impl FnOnce(&mut OpenCaptures)) {
        let mut captures = self.captures.open.write();
        change(&mut captures);
        for (bit, is_set) in [(SNAPSHOTS, captures.has_snapshots()), (CAPTURES, !captures.is_empty())] {
            match is_set {
                true => self.present.fetch_or(bit, Ordering::SeqCst),
                false => self.present.fetch_and(!bit, Ordering::SeqCst),
            };
        }
    }

    /// Limits the memory of the captures, and returns how much they take. One that does not fit is lost.
    pub fn set_capture_room(&self, room: usize) -> usize {
        self.captures.set_room(room)
    }

    /// Whether a snapshot may need the record before a change. None is changed in place meanwhile.
    #[inline]
    pub(crate) fn need_old_records(&self) -> bool {
        self.present.load(Ordering::Relaxed) & SNAPSHOTS != 0
    }

    /// Whether any of them has to learn of a change of this key, which has a value.
    #[inline]
    pub(crate) fn concern(&self, key: &[u8]) -> bool {
        let present = self.present.load(Ordering::Relaxed) & !WATCHED_KEYS;
        present != 0 && (present != CAPTURES || self.captures.concern(key))
    }

    /// The captures, if there are any.
    #[inline]
    pub(crate) fn captures(&self) -> Option<&Captures> {
        (self.present.load(Ordering::Relaxed) & CAPTURES != 0).then_some(&self.captures)
    }

    #[cold]
    fn note_for_feeds(&self, key: &[u8]) {
        let slot = Slot::of_key(key);
        self.feeds.read().iter().for_each(|feed| feed.note(slot, key));
    }

    /// The present position in the log of a slot, and what keys held before each change from the position `since` on. The slot is
    /// logged from now on. The caller holds its lock, which makes writers see this.
    pub(crate) fn recent_changes(&self, slot: Slot, since: Option<u64>) -> (u64, Vec<(Bytes, Base)>) {
        self.recent_changes.read(slot, since, || _ = self.present.fetch_or(RECENT_CHANGES, Ordering::SeqCst))
    }

    /// Stops logging the slots whose changes nobody has asked for within `idle_max`.
    pub fn end_recent_changes(&self, idle_max: Duration, now: Instant) {
        self.recent_changes.end_idle(idle_max, now, || _ = self.present.fetch_and(!RECENT_CHANGES, Ordering::SeqCst));
    }

    /// Starts tracking for a client, or changes its options. The lock of each slot that it reads afterwards makes
    /// writers see this.
    pub fn add_tracker(&self, client: u64, tracker: Tracker) {
        if self.tracking.insert(client, tracker) {
            self.present.fetch_add(TRACKER, Ordering::SeqCst);
        }
    }

    /// Ends tracking for a client.
    pub fn remove_tracker(&self, client: u64) {
        if self.tracking.remove(client) {
            self.present.fetch_sub(TRACKER, Ordering::SeqCst);
        }
    }

    /// Begins or renews the lease of a watcher, and returns its number. The lock of each slot that it reads afterwards makes
    /// writers see this.
    pub fn renew_watcher(&self, node: NodeNumber, until: Instant) -> u64 {
        self.watchers.renew(node, until, |is_watched| self.set_watched(is_watched))
    }

    /// Ends the leases that have run out, and that of a watcher which has `missed` a change.
    pub fn end_watchers(&self, missed: Option<NodeNumber>, now: Instant) {
        self.watchers.end(missed, now, |is_watched| self.set_watched(is_watched));
    }

    fn set_watched(&self, is_watched: bool) {
        match is_watched {
            true => self.present.fetch_or(WATCHERS, Ordering::SeqCst),
            false => self.present.fetch_and(!WATCHERS, Ordering::SeqCst),
        };
    }

    /// Reads or changes the keys of WATCH. The lock of each slot that is read afterwards makes writers see a change.
    pub fn with_watched_keys<T>(&self, act: impl FnOnce(&mut WatchedKeys) -> T) -> T {
        let mut keys = self.watched_keys.lock();
        let was_empty = keys.is_empty();
        let result = act(&mut keys);
        if keys.is_empty() != was_empty {
            self.present.fetch_xor(WATCHED_KEYS, Ordering::SeqCst);
        }
        result
    }

    /// Tells WATCH that a key without replicas was written. The caller holds the lock of its slot.
    #[inline]
    pub fn note_for_watches(&self, key: &[u8]) {
        if self.present.load(Ordering::Relaxed) & WATCHED_KEYS != 0 {
            let hash = watch_hash(key);
            self.watched_keys.lock().note_write(hash);
        }
    }

    /// How many clients track keys.
    pub fn tracker_count(&self) -> usize {
        self.present.load(Ordering::Relaxed) / TRACKER
    }

    /// Keeps expired and evicted keys for their events, as far as `classes` ask for these.
    pub fn keep_removed(&self, classes: EventClasses) {
        let wants = |events: [KeyEvent; 2]| events.iter().any(|event| classes.contains(event.0));
        let wants_keys = wants([KeyEvent::EXPIRED, KeyEvent::EVICTED]);
        self.keeps_only_emptied.store(!wants_keys, Ordering::Relaxed);
        match wants_keys || wants([KeyEvent::FIELDS_EXPIRED, KeyEvent::DELETED]) {
            true => self.present.fetch_or(REMOVALS, Ordering::Relaxed),
            false => self.present.fetch_and(!REMOVALS, Ordering::Relaxed),
        };
    }

    /// Whether some event of expired or evicted keys or fields is on.
    #[inline]
    pub fn keeps_removals(&self) -> bool {
        self.present.load(Ordering::Relaxed) & REMOVALS != 0
    }

    /// Tells the clients that track a key of its change, to `record` if that was a write.
    fn invalidate(&self, key: &[u8], record: Option<&StoredRecord>) {
        let state = LazyCell::new(|| record.map(|new| KeyState { version: new.version(), content: new.fingerprint() }));
        let present = self.present.load(Ordering::Relaxed);
        if present >= TRACKER {
            self.tracking.invalidate(key, || *state);
        }
        if present & WATCHERS != 0 {
            self.watchers.note(Some(key), *state);
        }
    }

    /// Reports a flush, which `has_dropped` records here or not.
    pub(crate) fn note_flush(&self, has_dropped: bool) {
        self.tracking.invalidate_all();
        if has_dropped && self.present.load(Ordering::Relaxed) & WATCHERS != 0 {
            self.watchers.note(None, None);
        }
    }
}

impl CommitRules {
    /// Tells the observers of a change. The journal is told where the change is made, since it needs more of it.
    pub(crate) fn note(&self, change: Change<'_>) {
        let (observers, present) = (&self.observers, self.observers.present.load(Ordering::Relaxed));
        if present & FEEDS != 0 && matches!(change, Change::Write { .. }) {
            observers.note_for_feeds(change.key());
        }
        if !self.is_replicated() && matches!(change, Change::Write { .. }) {
            observers.note_for_watches(change.key());
        }
        if present & RECENT_CHANGES != 0 && self.is_replicated() {
            observers.recent_changes.note(change);
        }
        if present & YOUNG_KEYS != 0 {
            observers.young_keys.note_key(change.key());
        }
        if present & CAPTURES != 0 {
            observers.captures.note(change);
        }
        if present & (REMOVALS | WATCHERS) != 0 || present >= TRACKER {
            self.note_for_clients(change);
        }
    }

    fn note_for_clients(&self, change: Change<'_>) {
        match change {
            // Only a store without replicas overwrites in place, and its removals need no version.
            Change::Write { before, record, replaces_expired: true } => {
                self.note_removal(before.unwrap_or(record), KeyEvent::EXPIRED);
            }
            Change::Write { record, .. } => self.observers.invalidate(record.key(), Some(record)),
            Change::Revert(key) => self.observers.invalidate(key, None),
            Change::Removal { record, .. } if record.is_tombstone() => {}
            Change::Removal { record, cause, .. } => match cause {
                Cause::Expiry => self.note_removal(record, KeyEvent::EXPIRED),
                Cause::Eviction => self.note_removal(record, KeyEvent::EVICTED),
                Cause::Discard => self.observers.invalidate(record.key(), None),
                // Clients are told of a flush as a whole.
                Cause::Flush | Cause::Obsolete => {}
            },
        }
    }

    /// Reports that a record has lost its value without a write.
    fn note_removal(&self, record: &StoredRecord, event: KeyEvent) {
        let observers = &self.observers;
        observers.invalidate(record.key(), None);
        if !observers.keeps_removals() {
            return;
        }
        let expired_at = record.ends_at().filter(|_| event == KeyEvent::EXPIRED);
        let is_emptied = expired_at.is_some() && expired_at != record.expires_at();
        if !is_emptied && observers.keeps_only_emptied.load(Ordering::Relaxed) {
            return;
        }
        let event = if is_emptied { KeyEvent::FIELDS_EXPIRED } else { event };
        match self.is_replicated() {
            true => observers.add_doubtful(record.key(), record.version(), (event, expired_at)),
            false => observers.add_certain(record.key(), event),
        }
    }

    /// Reports records that were dropped together. `has_record` tells whether a key still has one.
    pub(crate) fn note_dropped(
        &self,
        dropped: &DroppedRecords,
        cause_of: impl Fn(&StoredRecord) -> Cause,
        has_record: impl Fn(&[u8]) -> bool,
    ) {
        if self.observers.present.load(Ordering::Relaxed) & !WATCHED_KEYS <= JOURNAL {
            return;
        }
        let mut records: Vec<_> = dropped.iter().collect();
        if self.observers.captures().is_some() {
            // Records from below uncommitted ones are among them. A snapshot keeps the first of a key, which has to be its newest.
            ringkv_base::util::sort::by_key(&mut records, |record| std::cmp::Reverse(record.version()));
        }
        for record in records {
            self.note(Change::Removal { record, cause: cause_of(record), is_covered: has_record(record.key()) });
        }
    }

    /// Tells the journal and the observers that `record` becomes the newest of its key, in place of `before` if that is still there.
    #[inline(never)]
    pub(crate) fn report(
        &self,
        before: Option<&StoredRecord>,
        record: &StoredRecord,
        replaces_expired: impl FnOnce() -> bool,
    ) {
        if let Some(journal) = &self.journal {
            journal.record(before, record);
        }
        if self.observers.present.load(Ordering::Relaxed) > JOURNAL {
            self.note(Change::Write { before, record, replaces_expired: replaces_expired() });
        }
    }
}

impl LocalKvStore {
    /// The observers of changes.
    #[must_use]
    pub fn observers(&self) -> &Observers {
        &self.commit_rules.observers
    }
}
