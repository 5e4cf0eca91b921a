//! The observers of changes of keys: the journal, feeds, clients that track keys, and subscribers to expiries and evictions.
//!
//! One word says whether there is any of them, so a write without observers costs one branch.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::commit::CommitRules;
use super::feed::ChangedKeys;
use super::{DroppedRecords, LocalKvStore, StoredRecord};
use crate::pubsub::{KeyEvent, Tracker, Tracking};
use crate::ring::Slot;

/// The bits of [`Observers::present`]. The number of tracking clients is above the others.
const JOURNAL: usize = 1;
const REMOVALS: usize = 2;
const FEEDS: usize = 4;
const TRACKER: usize = 8;

/// The observers of a store.
#[derive(Default)]
pub struct Observers {
    present: AtomicUsize,
    /// Where changes are noted for nodes that copy slots.
    feeds: RwLock<Vec<Arc<ChangedKeys>>>,
    /// The clients that track keys.
    pub tracking: Tracking,
    /// Keys that have expired or were evicted, until they are published: each is smaller than the record it replaces.
    removed: Mutex<Vec<(Bytes, KeyEvent)>>,
    /// Notified when there are such keys.
    pub has_removed: Notify,
}

impl Observers {
    #[inline]
    pub(super) fn any(&self) -> bool {
        self.present.load(Ordering::Relaxed) != 0
    }

    pub(super) fn add_journal(&self) {
        self.present.fetch_or(JOURNAL, Ordering::Relaxed);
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

    #[cold]
    fn note_for_feeds(&self, key: &[u8]) {
        let slot = Slot::of_key(key);
        self.feeds.read().iter().for_each(|feed| feed.note(slot, key));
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

    /// How many clients track keys.
    pub fn tracker_count(&self) -> usize {
        self.present.load(Ordering::Relaxed) / TRACKER
    }

    /// Sets whether expired and evicted keys are kept for [`Self::take_removed`].
    pub fn keep_removed(&self, is_wanted: bool) {
        match is_wanted {
            true => self.present.fetch_or(REMOVALS, Ordering::Relaxed),
            false => self.present.fetch_and(!REMOVALS, Ordering::Relaxed),
        };
    }

    /// Takes the keys that have expired or were evicted.
    pub fn take_removed(&self) -> Vec<(Bytes, KeyEvent)> {
        std::mem::take(&mut self.removed.lock())
    }

    /// Reports a change of a key, to `string` if it now holds one.
    pub(super) fn note_change(&self, key: &[u8], string: Option<&[u8]>) {
        if self.present.load(Ordering::Relaxed) >= TRACKER {
            self.tracking.invalidate(key, string);
        }
    }

    /// Reports that a key has lost its value without a write.
    pub(super) fn note_removal(&self, key: &[u8], event: KeyEvent) {
        self.note_change(key, None);
        if self.present.load(Ordering::Relaxed) & REMOVALS != 0 {
            self.removed.lock().push((Bytes::copy_from_slice(key), event));
            self.has_removed.notify_one();
        }
    }

    /// Reports records that were dropped together, with `event` if subscribers are to learn of them.
    pub(super) fn note_dropped(&self, dropped: &DroppedRecords, event: Option<KeyEvent>) {
        if self.present.load(Ordering::Relaxed) > JOURNAL {
            for record in dropped.iter().filter(|record| !record.is_tombstone()) {
                match event {
                    Some(event) => self.note_removal(record.key(), event),
                    None => self.note_change(record.key(), None),
                }
            }
        }
    }
}

impl CommitRules {
    /// Tells all observers that `record` becomes the newest of its key, in place of `before` if that is still there.
    #[inline(never)]
    pub(super) fn report(
        &self,
        before: Option<&StoredRecord>,
        record: &StoredRecord,
        replaces_expired: impl FnOnce() -> bool,
    ) {
        if let Some(journal) = &self.journal {
            journal.record(before, record);
        }
        if self.observers.present.load(Ordering::Relaxed) > JOURNAL {
            if self.observers.present.load(Ordering::Relaxed) & FEEDS != 0 {
                self.observers.note_for_feeds(record.key());
            }
            match replaces_expired() {
                true => self.observers.note_removal(record.key(), KeyEvent::EXPIRED),
                false => self.observers.note_change(record.key(), record.string()),
            }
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
