//! What replicas compare: a digest per slot, and the list of its records if the digests differ.
//!
//! A slot may hold a million records, so its list comes in pages. Records are unordered, and come and go between two
//! pages; yet a record that stays must be on one of them. So a page is a range of the records' hashes: these do not
//! change while the process runs, wherever the table keeps its records.

use bytes::Bytes;

use crate::prefetch::prefetch;
use crate::ring::Slot;
use crate::store::LocalKvStore;
use crate::store::records::record::StoredRecord;
use crate::store::records::slot_table::SlotTable;
use crate::store::records::table::POSITIONS;
use crate::store::writes::commit::SlotContext;
use crate::time::UnixMs;
use crate::value::ValueRef;
use crate::version::{DigestKind, Hlc, Version};

/// Average number of records per page.
const PAGE_RECORDS: u64 = 1024;
/// Bytes of keys after which a page ends.
const PAGE_KEY_BYTES_MAX: usize = 1 << 20;

/// The digest of a slot's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotDigest {
    /// Equal on replicas with the same values.
    pub sum: u64,
    /// A write may still be reverted or arrive late, so equal sums prove nothing.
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

/// Some of a slot's records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordPage {
    /// In no order.
    pub records: Vec<RecordMeta>,
    /// Where the next page begins; `None` if this was the last one.
    pub next: Option<u32>,
}

impl LocalKvStore {
    /// The digest of a slot at `now`. Expired records are turned into tombstones first.
    #[must_use]
    #[inline]
    pub fn digest(&self, slot: Slot, kind: DigestKind, now: UnixMs) -> SlotDigest {
        if self.is_unused(slot) { SlotDigest { sum: 0, is_busy: false } } else { self.digest_of_used(slot, kind, now) }
    }

    fn digest_of_used(&self, slot: Slot, kind: DigestKind, now: UnixMs) -> SlotDigest {
        {
            let table = self.slots[slot.as_usize()].lock();
            if table.pending.is_empty() && !table.stats.may_have_expired(now) {
                return SlotDigest { sum: table.digest(slot, kind), is_busy: false };
            }
        }
        self.change(slot, now, |table, context| {
            if table.stats.may_have_expired(now) {
                table.expire(context);
            }
            SlotDigest { sum: table.digest(slot, kind), is_busy: !table.pending.is_empty() }
        })
    }

    /// A page of a slot's records, tombstones included, from the position `from` on (0 is the beginning). This does not
    /// count as a read.
    #[must_use]
    pub fn page(&self, slot: Slot, from: u32, now: UnixMs) -> RecordPage {
        self.page_since((slot, from), Hlc::default(), now).0
    }

    /// The sum of a slot's records before `since` that cannot be reverted, as [`Self::page_since`] makes it.
    #[must_use]
    pub fn sum_before(&self, slot: Slot, since: Hlc) -> u64 {
        let table = self.slots[slot.as_usize()].lock();
        sum(table.records.iter().filter(|record| record.version().hlc() < since && record.is_observed()))
    }

    /// As [`Self::page`], but records before `since` are only summed up. Unlike a digest, the sum counts tombstones.
    #[must_use]
    pub fn page_since(&self, (slot, from): (Slot, u32), since: Hlc, now: UnixMs) -> (RecordPage, u64) {
        let context = self.context(slot, now);
        let table = self.slots[slot.as_usize()].lock();
        let (mut chosen, next) = select_page(&table, from, &context);
        let older_sum = sum(chosen.extract_if(.., |record| record.version().hlc() < since));
        let mut keys = Vec::with_capacity(chosen.iter().map(|record| record.key().len()).sum());
        for record in &chosen {
            keys.extend_from_slice(record.key());
        }
        let mut keys = Bytes::from(keys);
        let listed = |record: &StoredRecord| {
            let value = record.value().filter(|_| record.is_live(now));
            let (is_gone, value_bytes) = (value.is_none(), value.map_or(0, ValueRef::byte_len));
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
    /// The sum of the digest of this table, which is that of `slot`; 0 if no key has a value.
    pub(in crate::store) fn digest(&self, slot: Slot, kind: DigestKind) -> u64 {
        match kind {
            DigestKind::Versions => self.stats.digest,
            DigestKind::Keyed => {
                self.stats.digest.wrapping_add(self.records.live_keys.get().into()).wrapping_mul(weight(slot))
            }
        }
    }
}

/// The odd factor of a slot's digest, so that in a sum over slots a version of one does not count as that of another.
fn weight(slot: Slot) -> u64 {
    let product = (u64::from(slot.number()) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ (product >> 32)) | 1
}

/// The records of the page that begins at `from`, and where the next page begins.
pub(in crate::store) fn select_page<'a>(
    table: &'a SlotTable,
    from: u32,
    context: &SlotContext<'_>,
) -> (Vec<&'a StoredRecord>, Option<u32>) {
    let records = table.records.len() as u64;
    let width = POSITIONS * PAGE_RECORDS / records.max(PAGE_RECORDS);
    let end = u64::from(from) + width;
    let mut chosen: Vec<_> = table.records_in_range(from.into(), end, context).collect();
    let bytes = chosen.iter().map(|(_, record)| record.key().len()).sum::<usize>();
    let end = if bytes > PAGE_KEY_BYTES_MAX { cut(&mut chosen) } else { None }.unwrap_or(end);
    (chosen.into_iter().map(|(_, record)| record).collect(), u32::try_from(end).ok())
}

/// As [`select_page`], for a page that is not sent. A small slot is one page, which needs no hashes of keys.
pub(in crate::store) fn local_page<'a>(
    table: &'a SlotTable,
    from: u32,
    context: &SlotContext<'_>,
) -> (Vec<&'a StoredRecord>, Option<u32>) {
    if from > 0 || table.records.len() as u64 > PAGE_RECORDS {
        return select_page(table, from, context);
    }
    let mut records = Vec::with_capacity(table.records.len());
    table.records.iter().for_each(|record| {
        prefetch(record.address());
        records.push(record);
    });
    (records, None)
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

impl SlotTable {
    /// The records whose positions lie in a range, each with its position.
    fn records_in_range(
        &self,
        from: u64,
        end: u64,
        context: &SlotContext<'_>,
    ) -> impl Iterator<Item = (u32, &StoredRecord)> {
        self.records
            .approx_range(from, end)
            .map(move |record| (position(context.hash(record.key())), record))
            .filter(move |(position, _)| (from..end).contains(&u64::from(*position)))
    }
}

/// The position of a record with this hash in the order of pages.
pub(in crate::store) fn position(hash: u64) -> u32 {
    u32::try_from(hash >> 32).unwrap_or_default()
}

/// A sum that tells sets of records apart. The keys count, because all records of a transaction have one version.
fn sum<'a>(records: impl Iterator<Item = &'a StoredRecord>) -> u64 {
    let hash =
        |record: &StoredRecord| record.version().hash64().wrapping_mul(2 * u64::from(crc32c::crc32c(record.key())) + 1);
    records.map(hash).fold(0, u64::wrapping_add)
}
