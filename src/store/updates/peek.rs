//! What scripts need to find their keys: records that do not count as read, and the keys of a whole slot.

use bytes::Bytes;

use crate::ring::Slot;
use crate::store::{LocalKvStore, StoredRecord};
use crate::time::UnixMs;
use crate::value::Kind;

impl LocalKvStore {
    /// The newest record of a key if it is live. It may still be reverted, so no reply or write may rest on it.
    #[must_use]
    pub fn peek(&self, slot: Slot, key: &[u8], now: UnixMs) -> Option<StoredRecord> {
        self.slots[slot.as_usize()].lock().newest(self.hashed(key)).filter(|record| record.is_live(now)).cloned()
    }

    /// The live keys of a slot that are wanted, with their types. Their records and tombstones count as read.
    pub fn list(&self, slot: Slot, now: UnixMs, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<(Bytes, Kind)> {
        let table = self.slots[slot.as_usize()].lock();
        let entry = |record: &StoredRecord| {
            record.mark_observed();
            let value = record.value().filter(|_| record.is_live(now))?;
            Some((Bytes::copy_from_slice(record.key()), value.kind()))
        };
        table.records.iter().filter(|record| is_wanted(record.key())).filter_map(entry).collect()
    }
}
