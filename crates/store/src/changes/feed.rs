//! Feeds: what a store holds of some slots, and then what changes there, for a node that is about to keep them.
//!
//! A feed lists each slot once, and from that moment notes the keys that are written in it. A key is noted once however
//! often it is written, so a feed never holds more keys than its slots have had. A slot that the reader has from another
//! replica already is not listed, only followed.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

use crate::listing::digest::select_page;
use crate::records::slot_table::SlotTable;
use crate::{LocalKvStore, RecordMeta, StoredRecord};

/// A batch ends after so many records, or bytes of keys.
const BATCH_RECORDS: usize = 1024;
const BATCH_KEY_BYTES: usize = 1 << 20;

/// The keys that a feed has to list again.
pub(super) struct ChangedKeys {
    /// By slot, whether the feed has reached it.
    is_followed: Box<[AtomicBool]>,
    /// The keys in the order of their changes, and as a set.
    keys: Mutex<(VecDeque<Bytes>, HashSet<Bytes, RandomState>)>,
}

impl ChangedKeys {
    pub(crate) fn note(&self, slot: Slot, key: &[u8]) {
        if self.is_followed[slot.as_usize()].load(Ordering::Relaxed) {
            let (queue, known) = &mut *self.keys.lock();
            if !known.contains(key) {
                let key = Bytes::copy_from_slice(key);
                known.insert(key.clone());
                queue.push_back(key);
            }
        }
    }

    fn pop(&self) -> Option<Bytes> {
        let (queue, known) = &mut *self.keys.lock();
        queue.pop_front().inspect(|key| _ = known.remove(key))
    }
}

/// The position of one reader. It has to be passed to [`LocalKvStore::close_feed`].
pub struct Feed {
    changed: Arc<ChangedKeys>,
    /// The slots that are not listed yet, each with the position of its next page.
    unlisted: VecDeque<(Slot, u32)>,
}

/// Some records of a feed.
#[derive(Default)]
pub struct FeedBatch {
    pub records: Vec<RecordMeta>,
    /// Whether the next batch can follow at once.
    pub has_more: bool,
    visited: usize,
    key_bytes: usize,
    value_room: usize,
}

impl FeedBatch {
    fn has_room(&self) -> bool {
        self.visited < BATCH_RECORDS && self.key_bytes < BATCH_KEY_BYTES && self.value_room > 0
    }
}

impl Feed {
    /// How many slots are not listed yet.
    #[must_use]
    pub fn slots_left(&self) -> usize {
        self.unlisted.len()
    }
}

impl LocalKvStore {
    /// Keeps tombstones and uncommitted records from now on, even if keys have had one replica so far.
    pub fn set_replicated(&self) {
        self.commit_rules.replicated.store(true, Ordering::SeqCst);
    }

    /// Begins a feed of these slots. The store must keep its tombstones meanwhile.
    pub fn open_feed(&self, slots: impl Iterator<Item = Slot>) -> Feed {
        let is_followed = Slot::all().map(|_| AtomicBool::new(false)).collect();
        let changed = Arc::new(ChangedKeys { is_followed, keys: Mutex::default() });
        self.observers().change_feeds(|feeds| feeds.push(Arc::clone(&changed)));
        Feed { changed, unlisted: slots.map(|slot| (slot, 0)).collect() }
    }

    /// Notes no more changes for a feed.
    pub fn close_feed(&self, feed: &Feed) {
        self.observers().change_feeds(|feeds| feeds.retain(|other| !Arc::ptr_eq(other, &feed.changed)));
    }

    /// The next records of a feed. Fetching a record keeps it from being reverted, so uncommitted ones are put off
    /// unless the batch `is_final`. It ends early once its values have `value_bytes`. `digests` are the reader's,
    /// by the number of the slot.
    ///
    /// A large collection is never put off: a busy one is always uncommitted, and its copy would not fit into the pause. Its size
    /// does not count, because after that copy only its deltas are fetched.
    pub fn read_feed(
        &self,
        feed: &mut Feed,
        is_final: bool,
        value_bytes: usize,
        digests: &BTreeMap<u16, u64>,
        now: UnixMs,
    ) -> FeedBatch {
        let (mut batch, Feed { changed, unlisted }) =
            (FeedBatch { value_room: value_bytes.max(1), ..FeedBatch::default() }, feed);
        let add = |batch: &mut FeedBatch, (slot, table): (Slot, &SlotTable), record: &StoredRecord| {
            (batch.visited, batch.key_bytes) = (batch.visited + 1, batch.key_bytes + record.key().len());
            let hash = self.hashed(record.key()).hash;
            let is_uncommitted = table.pending.has_uncommitted(hash, record.version(), &self.context(slot, now));
            let is_put_off = is_uncommitted && (!is_final || is_on(Mutation::UncommittedStaysBehind));
            if is_put_off {
                changed.note(slot, record.key());
            }
            let meta = RecordMeta::of(record, now);
            if record.info().is_some_and(|info| info.is_tree) && meta.value_bytes >= LARGE_BULK_BYTES {
                batch.records.push(meta);
            } else if !is_put_off {
                batch.value_room = batch.value_room.saturating_sub(meta.value_bytes);
                batch.records.push(meta);
            }
        };
        while batch.has_room()
            && let Some((slot, from)) = unlisted.pop_front()
        {
            let table = self.slots[slot.as_usize()].lock();
            changed.is_followed[slot.as_usize()].store(true, Ordering::Relaxed);
            // A digest says nothing about tombstones, or about what a revert would bring back.
            let is_summed_up = table.pending.is_empty() && table.stats.live as usize == table.records.len();
            let is_copied = is_summed_up && digests.get(&slot.number()) == Some(&table.digest(slot));
            if table.records.len() > 0 && !is_copied {
                let (records, next) = select_page(&table, from);
                for record in records {
                    add(&mut batch, (slot, &table), record);
                }
                if let Some(from) = next {
                    unlisted.push_front((slot, from));
                }
            }
        }
        let mut waiting = changed.keys.lock().0.len();
        while batch.has_room()
            && waiting > 0
            && let Some(key) = changed.pop()
        {
            let slot = Slot::of_key(&key);
            let table = self.slots[slot.as_usize()].lock();
            if let Some(record) = table.newest(self.hashed(&key)) {
                add(&mut batch, (slot, &table), record);
            }
            waiting -= 1;
        }
        batch.has_more = waiting > 0 || !unlisted.is_empty();
        batch
    }
}
