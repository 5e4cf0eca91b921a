//! What replicas compare: a digest per slot, and the list of its records if the digests differ.
//!
//! A digest does not count expired records, so they are removed first. Millions may expire together, and then requests
//! for digests remove only some, however many of them arrive at once. They report the other slots as busy until the sweep has been there.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Base, Hlc, Version};

use crate::LocalKvStore;
use crate::changes::recent::state_of;
use crate::records::record::StoredRecord;
use crate::records::segments::{ExpiryPass, position_of};
use crate::records::slot_records::Page;
use crate::records::slot_table::SlotTable;

/// Records that are checked for expiry, on average for each slot whose digest is requested: some milliseconds for all slots.
const EXPIRY_RECORDS_PER_DIGEST: usize = 2;
/// Bytes of keys after which a page ends.
const PAGE_KEY_BYTES_MAX: usize = 1 << 20;

/// The digest of a slot's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotDigest {
    /// Equal on replicas with the same values.
    pub sum: u64,
    /// A write may still be reverted or arrive late, or expired records may still count, so equal sums prove nothing.
    pub is_busy: bool,
}

/// The newest record of a key, without its value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RecordMeta {
    /// The key.
    pub key: Bytes,
    /// The stamp of the write.
    pub version: Version,
    /// It is a tombstone, or has expired.
    pub is_gone: bool,
    /// The size of the value, 0 if it is gone. A peer uses it to avoid fetching too many large values at once.
    pub value_bytes: usize,
}

impl RecordMeta {
    /// Describes a record as it is at `now`.
    #[must_use]
    pub fn of(record: &StoredRecord, now: UnixMs) -> Self {
        let is_gone = !record.is_live(now);
        let value_bytes = if is_gone { 0 } else { record.value_bytes() };
        Self { key: Bytes::copy_from_slice(record.key()), version: record.version(), is_gone, value_bytes }
    }
}

/// Some of a slot's records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordPage {
    /// In no order.
    pub records: Vec<RecordMeta>,
    /// Where the next page begins; `None` if this was the last one.
    pub next: Option<u32>,
}

/// A slot as it was at a position of its log of changes.
pub struct EarlierSlot {
    /// The present position.
    pub position: u64,
    /// What the keys held that were asked for.
    pub states: Vec<Base>,
    /// The digest of all other keys.
    pub rest: u64,
    /// Those of the other keys that have changed since, in the order of their first changes.
    pub changed_keys: Vec<Bytes>,
}

impl LocalKvStore {
    /// The digests of some slots at `now`.
    #[inline]
    pub fn digests(&self, slots: &[Slot], now: UnixMs) -> impl Iterator<Item = SlotDigest> {
        let mut budget = slots.len() * EXPIRY_RECORDS_PER_DIGEST;
        slots.iter().map(move |&slot| self.digest_within(&mut budget, slot, now))
    }

    /// The sum of the digests of all slots at `now`. It visits only the slots that have changed, have pending writes, or
    /// may have expired records.
    pub fn total_digest(&self, now: UnixMs) -> SlotDigest {
        let mut budget = usize::from(SLOT_COUNT) * EXPIRY_RECORDS_PER_DIGEST;
        let mut is_busy = false;
        for slot in self.dirty.iter().chain(self.expiry_index.due_slots(now)) {
            is_busy |= self.digest_within(&mut budget, slot, now).is_busy;
        }
        let sums = self.sums();
        SlotDigest { sum: sums.digest(), is_busy: is_busy || sums.has_pending_writes() }
    }

    /// The digest of a single slot at `now`.
    #[cfg(test)]
    pub(crate) fn digest(&self, slot: Slot, now: UnixMs) -> SlotDigest {
        let mut budget = EXPIRY_RECORDS_PER_DIGEST;
        self.digest_within(&mut budget, slot, now)
    }

    #[inline]
    fn digest_within(&self, budget: &mut usize, slot: Slot, now: UnixMs) -> SlotDigest {
        match self.is_unused(slot) {
            true => SlotDigest { sum: 0, is_busy: false },
            false => self.digest_of_used(budget, slot, now),
        }
    }

    fn digest_of_used(&self, budget: &mut usize, slot: Slot, now: UnixMs) -> SlotDigest {
        {
            let table = self.slots[slot.as_usize()].lock();
            if table.pending.is_empty() && !table.stats.may_have_expired(now) {
                return SlotDigest { sum: table.digest(slot), is_busy: false };
            }
        }
        if !self.expiry_index.lets_requests_free() {
            *budget = 0;
        }
        self.change(slot, now, |table, context| {
            let unfinished = self.expire(table, ExpiryPass::new(now), budget, context);
            SlotDigest { sum: table.digest(slot), is_busy: unfinished.is_some() || !table.pending.is_empty() }
        })
    }

    /// How a slot was at the position `since` of an earlier call, or is now. No key may be named twice.
    ///
    /// It removes expired records as a digest does. Otherwise a replica whose digest was taken first would keep those that the
    /// others have removed, and would not name their keys before its next sweep.
    pub fn earlier_slot(&self, slot: Slot, since: Option<u64>, keys: &[&[u8]], now: UnixMs) -> EarlierSlot {
        let mut budget = EXPIRY_RECORDS_PER_DIGEST;
        self.digest_within(&mut budget, slot, now);
        let table = self.slots[slot.as_usize()].lock();
        let (position, changes) = self.observers().recent_changes(slot, since);
        let present = |key: &[u8]| state_of(table.newest(self.hashed(key)));
        let (mut sum, mut live_keys) = (table.stats.digest, table.records.live_keys());
        let mut replace = |key: &[u8], state: Base| {
            let term = |state: Base| if state.is_live { state.version.hash64() } else { 0 };
            let present = present(key);
            sum = sum.wrapping_sub(term(present)).wrapping_add(term(state));
            if present.is_live != state.is_live {
                live_keys.toggle(key);
            }
        };
        let named: HashSet<&[u8]> = keys.iter().copied().collect();
        let mut earlier = HashMap::<&[u8], Base>::default();
        let mut changed_keys = Vec::new();
        for (key, before) in &changes {
            if let Entry::Vacant(first) = earlier.entry(key) {
                first.insert(*before);
                if !named.contains(&**key) {
                    replace(key, *before);
                    changed_keys.push(key.clone());
                }
            }
        }
        for key in keys {
            replace(key, Base::default());
        }
        let states = keys.iter().map(|key| earlier.get(key).copied().unwrap_or_else(|| present(key))).collect();
        EarlierSlot { position, states, rest: sum.wrapping_add(live_keys.get().into()), changed_keys }
    }

    /// A page of a slot's records, tombstones included, from the position `from` on (0 is the beginning). This does not
    /// count as a read.
    #[must_use]
    pub fn page(&self, slot: Slot, from: u32, now: UnixMs) -> RecordPage {
        self.page_since((slot, from), Hlc::default(), now).0
    }

    /// Shows `visit` the records of such a page while their slot is locked. Returns where the next page begins.
    pub fn visit_page(&self, slot: Slot, from: u32, visit: impl FnMut(&StoredRecord)) -> Option<u32> {
        let table = self.slots[slot.as_usize()].lock();
        let (records, next) = select_page(&table, from);
        records.into_iter().for_each(visit);
        next
    }

    /// The sum of a page's records before `since` that cannot be reverted, as [`Self::page_since`] makes it, and where the next
    /// page begins.
    #[must_use]
    pub fn sum_before(&self, (slot, from): (Slot, u32), since: Hlc) -> (u64, Option<u32>) {
        let table = self.slots[slot.as_usize()].lock();
        let Page { records, next, .. } = table.records.page(from);
        (sum(records.into_iter().filter(|record| record.version().hlc() < since && record.is_observed())), next)
    }

    /// As [`Self::page`], but records before `since` are only summed up. Unlike a digest, the sum counts tombstones.
    #[must_use]
    pub fn page_since(&self, (slot, from): (Slot, u32), since: Hlc, now: UnixMs) -> (RecordPage, u64) {
        let table = self.slots[slot.as_usize()].lock();
        let (mut chosen, next) = select_page(&table, from);
        let older_sum = sum(chosen.extract_if(.., |record| record.version().hlc() < since));
        let mut keys = Vec::with_capacity(chosen.iter().map(|record| record.key().len()).sum());
        for record in &chosen {
            keys.extend_from_slice(record.key());
        }
        let mut keys = Bytes::from(keys);
        let listed = |record: &StoredRecord| {
            let is_gone = !record.is_live(now);
            let value_bytes = if is_gone { 0 } else { record.value_bytes() };
            RecordMeta { key: keys.split_to(record.key().len()), version: record.version(), is_gone, value_bytes }
        };
        (RecordPage { records: chosen.into_iter().map(listed).collect(), next }, older_sum)
    }

    /// Whether the key's newest record is older than `version`.
    #[must_use]
    pub fn is_superseded_by(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        self.version_of(slot, key).is_some_and(|newest| newest < version)
    }
}

impl SlotTable {
    /// The sum of the digest of this table, which is that of `slot`; 0 if no key has a value. It covers the keys beside
    /// their versions, because the writes of one transaction share a version.
    pub(crate) fn digest(&self, slot: Slot) -> u64 {
        self.stats.digest.wrapping_add(self.records.live_keys().get().into()).wrapping_mul(weight(slot))
    }
}

/// The odd factor of a slot's digest, so that in a sum over slots a version of one does not count as that of another.
fn weight(slot: Slot) -> u64 {
    let product = (u64::from(slot.number()) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ (product >> 32)) | 1
}

/// The records of a page that fits into a message, from the position `from` on, and where the next page begins.
pub(crate) fn select_page(table: &SlotTable, from: u32) -> (Vec<&StoredRecord>, Option<u32>) {
    let Page { records, next, .. } = table.records.page(from);
    if records.iter().map(|record| record.key().len()).sum::<usize>() <= PAGE_KEY_BYTES_MAX {
        return (records, next);
    }
    let mut chosen: Vec<_> = records.into_iter().map(|record| (position_of(record.key()), record)).collect();
    let next = cut(&mut chosen).map_or(next, |end| u32::try_from(end).ok());
    (chosen.into_iter().map(|(_, record)| record).collect(), next)
}

/// Ends a page early if its keys are too large, and returns the new end. Records at one position stay together.
fn cut(chosen: &mut Vec<(u32, &StoredRecord)>) -> Option<u64> {
    chosen.sort_unstable_by_key(|(position, _)| *position);
    let mut bytes = 0;
    let full = chosen.iter().position(|(_, record)| {
        bytes += record.key().len();
        bytes > PAGE_KEY_BYTES_MAX
    });
    let last = chosen[full?].0;
    let end = match chosen[0].0 {
        first if first == last => u64::from(last) + 1,
        _ => u64::from(last),
    };
    chosen.retain(|(position, _)| u64::from(*position) < end);
    Some(end)
}

/// A sum that tells sets of records apart. The keys count, because all records of a transaction have one version.
fn sum<'a>(records: impl Iterator<Item = &'a StoredRecord>) -> u64 {
    let hash =
        |record: &StoredRecord| record.version().hash64().wrapping_mul(2 * u64::from(crc32c::crc32c(record.key())) + 1);
    records.map(hash).fold(0, u64::wrapping_add)
}
