//! The keys of a slot in the order of [`ScanPosition`], a page at a time.
//!
//! A table is ordered by a seeded hash, so a page in an order that all nodes share has to look at every record of its
//! slot. That is cheap for a slot of some dozen keys; but a slot may hold a million, all with one hash tag. So a page
//! holds at least 1/[`PAGES_MAX`] of its slot, whatever was requested, which keeps a whole scan linear. The lock is
//! held for [`RECORDS_PER_LOCK`] records at a time, which are prefetched, and one call looks at [`RECORDS_PER_CALL`]:
//! the next call continues the page from a position as in [`page`](LocalKvStore::page). A record that stays is found
//! whatever comes, goes or moves meanwhile; one that was replaced may be found twice, with two versions.

use bytes::Bytes;

use crate::prefetch::prefetch;
use crate::ring::{ScanPosition, Slot};
use crate::store::LocalKvStore;
use crate::store::records::record::StoredRecord;
use crate::store::records::slot_table::SlotTable;
use crate::store::records::table::POSITIONS;
use crate::time::UnixMs;
use crate::version::Version;

/// A slot takes about this many pages at most, however few keys are requested at a time.
const PAGES_MAX: usize = 64;
/// Records that are looked at while the lock is held.
const RECORDS_PER_LOCK: u64 = 2048;
/// Records that one call looks at: some milliseconds.
pub const RECORDS_PER_CALL: usize = 1 << 17;
/// Bytes of keys after which a page ends.
const KEY_BYTES_MAX: usize = 1 << 20;
/// How many records ahead are prefetched.
const PREFETCH_DISTANCE: usize = 12;

/// A key that was found, existing or deleted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ScanEntry {
    /// Its position in its slot.
    pub hash: u64,
    /// The key.
    pub key: Bytes,
    /// The version of its newest record.
    pub version: Version,
    /// It is a tombstone, or has expired.
    pub is_gone: bool,
}

/// Where to continue a page of a large slot. Means nothing to another process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TableCursor {
    /// Where in the table to continue.
    pub position: u32,
    /// The hash before which the page ends.
    pub end: u64,
}

/// Some of a slot's keys, from a position on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanPage {
    /// In the order of their positions; a key may appear with two versions.
    pub keys: Vec<ScanEntry>,
    /// The hash before which the page ends; the number of hashes if it is the slot's last page.
    pub end: u64,
    /// Where the next call continues the page; `None` if it is complete.
    pub resume: Option<TableCursor>,
    /// How many records were looked at.
    pub scanned: usize,
}

impl LocalKvStore {
    /// How many records a slot has, tombstones included.
    #[must_use]
    pub fn record_count(&self, slot: Slot) -> usize {
        self.slots[slot.as_usize()].lock().records.len()
    }

    /// At least `count` keys of `slot`, if it has that many, from the hash `from` on; or the continuation of such a
    /// page. All returned keys count as read.
    #[must_use]
    pub fn scan(&self, slot: Slot, from: u64, count: usize, resume: Option<TableCursor>, now: UnixMs) -> ScanPage {
        let records = self.record_count(slot);
        let step = (POSITIONS * RECORDS_PER_LOCK / (records as u64).max(RECORDS_PER_LOCK)).max(1);
        let (mut position, mut page) = match resume {
            Some(resume) => (u64::from(resume.position), PageFilter::new(from, resume.end, usize::MAX)),
            None => (0, PageFilter::for_page(from, count, records)),
        };
        let mut scanned = 0;
        while position < POSITIONS && scanned < RECORDS_PER_CALL {
            let table = self.slots[slot.as_usize()].lock();
            scanned += table.filter_range(position, position + step, &mut page, now);
            position += step;
        }
        let (keys, end) = page.finish();
        let resume = u32::try_from(position).ok().map(|position| TableCursor { position, end });
        ScanPage { keys, end, resume, scanned }
    }
}

impl SlotTable {
    /// Offers the records of a part of the table to the page. Returns how many there were.
    fn filter_range(&self, from: u64, end: u64, page: &mut PageFilter, now: UnixMs) -> usize {
        let mut ahead = self.records.approx_range(from, end).map(StoredRecord::address);
        ahead.by_ref().take(PREFETCH_DISTANCE).for_each(prefetch);
        let mut scanned = 0;
        for record in self.records.approx_range(from, end) {
            ahead.next().into_iter().for_each(prefetch);
            scanned += 1;
            if page.offer(record, now) {
                record.mark_observed();
            }
        }
        scanned
    }
}

/// Collects the first keys from a position on.
struct PageFilter {
    from: u64,
    /// Keys from this hash on do not belong to the page.
    end: u64,
    keys_max: usize,
    keys: Vec<ScanEntry>,
    key_bytes: usize,
    /// The numbers of keys, and of bytes of keys, at which the last ones in order are dropped.
    cut_at: (usize, usize),
}

impl PageFilter {
    /// For `count` keys, or the smallest page that a slot of `records` records allows.
    fn for_page(from: u64, count: usize, records: usize) -> Self {
        let keys_max = count.max(records / PAGES_MAX).max(1);
        if records <= RECORDS_PER_CALL {
            return Self::new(from, ScanPosition::HASHES, keys_max);
        }
        // Several calls find the page, and none knows what the others find, so its end is estimated now.
        let width = u128::from(ScanPosition::HASHES) * keys_max as u128 / records as u128;
        let width = u64::try_from(width).unwrap_or(ScanPosition::HASHES).max(1);
        Self::new(from, from.saturating_add(width), usize::MAX)
    }

    fn new(from: u64, end: u64, keys_max: usize) -> Self {
        let cut_at = (keys_max.saturating_mul(2), 2 * KEY_BYTES_MAX);
        Self { from, end: end.min(ScanPosition::HASHES), keys_max, keys: Vec::new(), key_bytes: 0, cut_at }
    }

    /// Adds a record if its key may be one of the first; true if so.
    fn offer(&mut self, record: &StoredRecord, now: UnixMs) -> bool {
        let hash = ScanPosition::hash_of(record.key());
        if !(self.from..self.end).contains(&hash) {
            return false;
        }
        let (key, version) = (Bytes::copy_from_slice(record.key()), record.version());
        self.push(ScanEntry { hash, key, version, is_gone: !record.is_live(now) });
        true
    }

    fn push(&mut self, key: ScanEntry) {
        self.key_bytes += key.key.len();
        self.keys.push(key);
        if self.keys.len() >= self.cut_at.0 || self.key_bytes >= self.cut_at.1 {
            self.cut();
            // Many keys may share a position, so the limits double: a cut costs no more than the page has grown by.
            self.cut_at = (self.cut_at.0.max(2 * self.keys.len()), self.cut_at.1.max(2 * self.key_bytes));
        }
    }

    /// Drops the keys beyond the page's limits; keys at one position stay together.
    fn cut(&mut self) {
        self.keys.sort_unstable();
        self.keys.dedup();
        let mut bytes = 0;
        let full = self.keys.iter().enumerate().position(|(index, key)| {
            bytes += key.key.len();
            index > 0 && (index >= self.keys_max || bytes > KEY_BYTES_MAX)
        });
        if let Some(full) = full {
            // If all keys before it share a position, that position is the page.
            self.end = self.keys[full].hash.max(self.keys[0].hash + 1);
            self.keys.retain(|key| key.hash < self.end);
        }
        self.key_bytes = self.keys.iter().map(|key| key.key.len()).sum();
    }

    fn finish(mut self) -> (Vec<ScanEntry>, u64) {
        self.cut();
        (self.keys, self.end)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::record::Record;
    use crate::ring::NodeNumber;
    use crate::store::tests::single_node_store;
    use crate::version::{Hlc, Incarnation};

    const NOW: UnixMs = UnixMs(1_000_000);

    fn write(store: &LocalKvStore, number: u32, hlc: u64, value: Option<&[u8]>) {
        let (key, version) = (key(number), Version::new(Hlc(hlc), NodeNumber(0), Incarnation::new(1)));
        let _ = store.write(Slot::of_key(&key), Record::new(&key, value, None), version, NOW);
    }

    fn key(number: u32) -> Vec<u8> {
        format!("{{tag}}{number}").into_bytes()
    }

    fn slot() -> Slot {
        Slot::of_key(&key(0))
    }

    /// All pages of the slot, each put together from its calls; `between` is called after each call.
    fn pages(store: &LocalKvStore, count: usize, mut between: impl FnMut()) -> Vec<Vec<ScanEntry>> {
        let (mut pages, mut from) = (Vec::new(), 0);
        while from < ScanPosition::HASHES {
            let (mut keys, mut resume) = (Vec::new(), None);
            loop {
                let page = store.scan(slot(), from, count, resume, NOW);
                keys.extend(page.keys);
                resume = page.resume;
                between();
                if resume.is_none() {
                    assert!(page.end > from);
                    keys.retain(|key: &ScanEntry| key.hash < page.end);
                    from = page.end;
                    break;
                }
            }
            pages.push(keys);
        }
        pages
    }

    #[test]
    fn pages_hold_what_was_asked_for_and_each_key_is_on_one_of_them() {
        let store = single_node_store(true);
        (0..1000).for_each(|number| write(&store, number, 1, (number % 10 > 0).then_some(b"v".as_slice())));
        let pages = pages(&store, 100, || ());
        assert!(pages[..10].iter().all(|page| page.len() == 100) && pages.len() <= 11);
        let found: Vec<ScanEntry> = pages.concat();
        assert!(found.is_sorted());
        assert_eq!(found.iter().map(|key| &key.key).collect::<BTreeSet<_>>().len(), 1000);
        assert_eq!(found.iter().filter(|key| key.is_gone).count(), 100);
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn a_huge_slot_takes_few_pages_and_each_call_looks_at_a_part() {
        let store = single_node_store(true);
        let count = 400_000;
        (0..count).for_each(|number| write(&store, number, 1, Some(b"v")));
        let first = store.scan(slot(), 0, 10, None, NOW);
        assert!((RECORDS_PER_CALL..2 * RECORDS_PER_CALL).contains(&first.scanned), "{}", first.scanned);
        let pages = pages(&store, 10, || ());
        assert!((60..=70).contains(&pages.len()), "{}", pages.len());
        // A record that went on to another group may be looked at by two calls.
        let found: BTreeSet<ScanEntry> = pages.concat().into_iter().collect();
        assert_eq!(found.len(), count as usize);
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn keys_that_stay_are_found_while_others_come_and_the_table_grows() {
        let store = single_node_store(true);
        (0..200_000).for_each(|number| write(&store, number, 1, Some(b"v")));
        let mut next = 200_000;
        let found: BTreeSet<Bytes> = pages(&store, 10, || {
            (next..next + 2_000).for_each(|number| write(&store, number, 1, Some(b"v")));
            (0..200).for_each(|number| write(&store, (next * 7 + number * 13) % 200_000, u64::from(next), Some(b"w")));
            next += 2_000;
        })
        .concat()
        .into_iter()
        .map(|key| key.key)
        .collect();
        assert!((0..200_000).all(|number| found.contains(key(number).as_slice())));
    }

    #[test]
    fn large_keys_end_a_page_early() {
        let store = single_node_store(true);
        for number in 0..9 {
            let key = [key(number), vec![b'x'; 300_000]].concat();
            let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::new(1));
            let _ = store.write(slot(), Record::new(&key, Some(b"v"), None), version, NOW);
        }
        assert_eq!(pages(&store, 100, || ()).iter().map(Vec::len).collect::<Vec<_>>(), [3, 3, 3]);
    }

    #[test]
    fn what_was_scanned_counts_as_read() {
        let store = single_node_store(true);
        write(&store, 1, 5, Some(b"v"));
        assert_eq!(store.scan(slot(), 0, 10, None, NOW).keys.len(), 1);
        let version = Version::new(Hlc(5), NodeNumber(0), Incarnation::new(1));
        assert_eq!(store.revert(slot(), &key(1), version, NOW), crate::store::RevertResult::Refused);
    }

    proptest! {
        #[test]
        fn a_page_filter_keeps_the_first_keys_and_splits_no_position(
            hashes in prop::collection::vec(0..40_u64, 0..200),
            keys_max in 1..20_usize,
            from in 0..40_u64,
        ) {
            let mut filter = PageFilter::new(from, ScanPosition::HASHES, keys_max);
            let key = |(number, hash): (usize, u64)| {
                let key = Bytes::from(number.to_string());
                ScanEntry { hash, key, version: Version::default(), is_gone: false }
            };
            let mut expected: Vec<ScanEntry> =
                hashes.into_iter().enumerate().map(key).filter(|key| key.hash >= from).collect();
            for key in &expected {
                if key.hash < filter.end {
                    filter.push(key.clone());
                }
            }
            let (found, end) = filter.finish();
            expected.sort_unstable();
            let all = expected.len();
            expected.retain(|key| key.hash < end);
            prop_assert_eq!(&found, &expected);
            prop_assert!(found.len() <= keys_max || found.iter().all(|key| key.hash == found[0].hash));
            prop_assert!(found.len() == all || !found.is_empty());
        }
    }
}
