//! What scripts need to find their keys: records that do not count as read, and pages of keys.

use bytes::Bytes;
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Kind;

use crate::records::segments::{HASHES_PER_POSITION, position_of_hash};
use crate::{LocalKvStore, StoredRecord};

/// The wanted keys of one page of a slot.
pub struct KeyPage {
    /// The live keys, with their types.
    pub keys: Vec<(Bytes, Kind)>,
    /// How many records were looked at.
    pub visited: usize,
    /// Where the slot's next page begins, if it has one. A cursor of SCAN can stand there.
    pub next: Option<ScanPosition>,
}

impl LocalKvStore {
    /// Whether a key has a value that has expired and is not freed yet.
    #[must_use]
    pub fn has_expired_value(&self, key: &[u8], now: UnixMs) -> bool {
        let table = self.slots[Slot::of_key(key).as_usize()].lock();
        table.newest(self.hashed(key)).is_some_and(|record| !record.is_tombstone() && !record.is_live(now))
    }

    /// The newest record of a key if it is live. It may still be reverted, so no reply or write may rest on it.
    #[must_use]
    pub fn peek(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord> {
        self.slots[slot.as_usize()].lock().newest(self.hashed(key)).filter(|record| record.is_live(now)).cloned()
    }

    /// The same, if its value would have to be read from the disk.
    #[inline]
    pub fn peek_unloaded(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord> {
        let table = self.slots[slot.as_usize()].lock();
        table.newest(self.hashed(key)).filter(|record| record.unloaded().is_some() && record.is_live(now)).cloned()
    }

    /// Whether the value of a key would have to be read from the disk.
    pub fn is_unloaded(&self, key: &[u8], now: UnixMs) -> bool {
        self.cold().has_any() && self.peek_unloaded(Slot::of_key(key), key, now).is_some()
    }

    /// The wanted keys of the page that begins at `from`. Their records and tombstones count as read.
    pub fn list(&self, from: ScanPosition, now: UnixMs, is_wanted: impl Fn(&[u8]) -> bool) -> KeyPage {
        let table = self.slots[from.slot().as_usize()].lock();
        let page = table.records.page(position_of_hash(from.hash()));
        let entry = |record: &StoredRecord| {
            record.mark_observed();
            let info = record.info().filter(|_| record.is_live(now))?;
            Some((Bytes::copy_from_slice(record.key()), info.kind))
        };
        KeyPage {
            keys: page.records.into_iter().filter(|record| is_wanted(record.key())).filter_map(entry).collect(),
            visited: page.visited,
            next: page.next.map(|position| ScanPosition::new(from.slot(), u64::from(position) * HASHES_PER_POSITION)),
        }
    }
}
