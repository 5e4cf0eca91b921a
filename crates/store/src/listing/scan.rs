//! The keys of a slot in the order of [`ScanPosition`], a page at a time.
//!
//! A table is ordered by a seeded hash, so a page in an order that all nodes share has to look at every record of the tables
//! that it touches. These are small: a large slot has one for each range of that order. The lock is held for one table at a
//! time. A record that stays is found whatever comes, goes or moves meanwhile.

use bytes::Bytes;
use ringkv_base::database::{Database, name_of};
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_base::scan_filter::ScanFilter;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use crate::LocalKvStore;
use crate::records::record::StoredRecord;
use crate::records::segments::{HASHES_PER_POSITION, position_of_hash};
use crate::records::slot_records::EVEN_PAGE_RECORDS;

/// However few keys are requested, a page has this fraction of its slot, or [`EVEN_PAGE_RECORDS`] if those are fewer. For each page,
/// the nodes that do not list the slot search the slots behind it in vain.
const SMALLEST_PAGE_DIVISOR: usize = 64;
/// Records that one call looks at: some milliseconds.
pub const RECORDS_PER_CALL: usize = 1 << 17;
/// Bytes of keys after which a page ends.
const KEY_BYTES_MAX: usize = 1 << 20;

/// A key that was found, existing or deleted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ScanEntry {
    /// Its position in its slot.
    pub(crate) hash: u64,
    /// The key.
    pub key: Bytes,
    /// The version of its newest record.
    pub version: Version,
    /// It is a tombstone, or has expired.
    pub is_gone: bool,
}

/// Some of a slot's keys, from a position on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanPage {
    /// In the order of their positions.
    pub keys: Vec<ScanEntry>,
    /// The hash before which the page ends; the number of hashes if it is the slot's last page.
    pub end: u64,
    /// How many records were looked at.
    pub scanned: usize,
    /// How many live keys the filter has left out.
    pub left_out: usize,
}

impl LocalKvStore {
    /// How many records a slot has, tombstones included.
    #[must_use]
    pub fn record_count(&self, slot: Slot) -> usize {
        self.slots[slot.as_usize()].lock().records.len()
    }

    /// False if a slot is known to have no record of a database, not even a tombstone.
    fn may_have_records(&self, slot: Slot, database: Database) -> bool {
        database == Database::DEFAULT || self.slots[slot.as_usize()].lock().extras.databases().contains_key(&database)
    }

    /// At least `count` keys of `slot` from the hash `from` on, if it has that many and they fit into a page. All returned keys
    /// count as read. With a `database`, the keys of the others are left out. So are those that the `filter` rules out,
    /// but these are a part of the `count`.
    #[must_use]
    pub fn scan(
        &self,
        slot: Slot,
        database: Option<Database>,
        filter: Option<&ScanFilter>,
        from: u64,
        count: usize,
        now: UnixMs,
    ) -> ScanPage {
        let records = self.record_count(slot);
        if records == 0 || database.is_some_and(|database| !self.may_have_records(slot, database)) {
            return ScanPage { keys: Vec::new(), end: ScanPosition::HASHES, scanned: 0, left_out: 0 };
        }
        let keys_min = (records / SMALLEST_PAGE_DIVISOR).clamp(1, EVEN_PAGE_RECORDS);
        let mut page = PageFilter::new(from, count.max(keys_min));
        let mut scanned = 0;
        while page.has_room() && scanned < RECORDS_PER_CALL {
            let table = self.slots[slot.as_usize()].lock();
            let (records, range) = table.records.table_at(position_of_hash(page.from));
            for record in records.iter() {
                if database.is_some_and(|database| Database::of(record.key()) != database) {
                    continue;
                }
                if filter.is_some_and(|filter| rules_out(filter, record, now)) {
                    page.left_out += usize::from(record.is_live(now));
                } else if page.offer(record, now) {
                    record.mark_observed();
                }
            }
            scanned += records.len();
            page.from = range.end * HASHES_PER_POSITION;
        }
        let reached = page.from;
        let left_out = page.left_out;
        let (keys, end) = page.finish();
        ScanPage { keys, end: end.min(reached), scanned, left_out }
    }
}

/// Whether a scan with this filter has no use for a record. It needs each tombstone whose name matches, since another
/// replica may list an older value of that key.
fn rules_out(filter: &ScanFilter, record: &StoredRecord, now: UnixMs) -> bool {
    if !filter.may_match(name_of(record.key())) {
        return true;
    }
    let Some(wanted) = filter.kind() else { return false };
    if !record.is_live(now) {
        return false;
    }
    // A revert could bring back a value of the wanted kind, which the scan would have missed.
    record.mark_observed();
    record.info().is_some_and(|info| info.kind != wanted)
}

/// Collects the first keys from a position on.
struct PageFilter {
    /// Keys before this hash are not wanted, or have been offered.
    from: u64,
    /// Keys from this hash on do not belong to the page.
    end: u64,
    keys_max: usize,
    keys: Vec<ScanEntry>,
    key_bytes: usize,
    /// How many live keys were passed over, which take room as the others do.
    left_out: usize,
    /// The numbers of keys, and of bytes of keys, at which the last ones in order are dropped.
    cut_at: (usize, usize),
}

impl PageFilter {
    fn new(from: u64, keys_max: usize) -> Self {
        let cut_at = (keys_max.saturating_mul(2), 2 * KEY_BYTES_MAX);
        Self { from, end: ScanPosition::HASHES, keys_max, keys: Vec::new(), key_bytes: 0, left_out: 0, cut_at }
    }

    /// Whether keys of the next table may belong to the page.
    fn has_room(&self) -> bool {
        self.from < self.end && self.keys.len() + self.left_out < self.keys_max && self.key_bytes < KEY_BYTES_MAX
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
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::value::Kind;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;
    use crate::tests::single_node_store;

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

    /// All pages of the slot; `between` is called after each.
    fn pages(store: &LocalKvStore, count: usize, mut between: impl FnMut()) -> Vec<Vec<ScanEntry>> {
        let (mut pages, mut from) = (Vec::new(), 0);
        while from < ScanPosition::HASHES {
            let page = store.scan(slot(), None, None, from, count, NOW);
            assert!(page.end > from);
            assert!(page.scanned <= page.keys.len() + 1_000, "{}", page.scanned);
            from = page.end;
            pages.push(page.keys);
            between();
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
    fn a_page_of_a_huge_slot_looks_at_little_more_than_its_keys() {
        let store = single_node_store(true);
        let count = 100_000;
        (0..count).for_each(|number| write(&store, number, 1, Some(b"v")));
        let pages = pages(&store, 10, || ());
        assert!(pages.iter().all(|page| page.len() <= EVEN_PAGE_RECORDS));
        let found = pages.concat();
        assert!(found.is_sorted_by(|one, next| one < next));
        assert_eq!(found.len(), count as usize);
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn keys_that_stay_are_found_while_others_come_and_the_table_grows() {
        let store = single_node_store(true);
        (0..20_000).for_each(|number| write(&store, number, 1, Some(b"v")));
        let mut next = 20_000;
        let found: BTreeSet<Bytes> = pages(&store, 10, || {
            (next..next + 200).for_each(|number| write(&store, number, 1, Some(b"v")));
            (0..200).for_each(|number| write(&store, (next * 7 + number * 13) % 20_000, u64::from(next), Some(b"w")));
            next += 200;
        })
        .concat()
        .into_iter()
        .map(|key| key.key)
        .collect();
        assert!((0..20_000).all(|number| found.contains(key(number).as_slice())));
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
        assert_eq!(store.scan(slot(), None, None, 0, 10, NOW).keys.len(), 1);
        let version = Version::new(Hlc(5), NodeNumber(0), Incarnation::new(1));
        assert_eq!(store.revert(slot(), &key(1), version, NOW), crate::RevertResult::Refused);
    }

    #[test]
    fn a_filter_leaves_out_other_names_and_kinds_but_no_tombstone_of_a_wanted_name() {
        let store = single_node_store(true);
        (0..30).for_each(|number| write(&store, number, 1, (number % 10 > 0).then_some(b"v".as_slice())));
        for (kind, keys, left_out) in [(None, 11, 17), (Some(Kind::String), 11, 17), (Some(Kind::Set), 1, 27)] {
            let filter = ScanFilter::new(b"{tag}1*", kind);
            let page = store.scan(slot(), None, filter.as_ref(), 0, 100, NOW);
            assert_eq!((page.keys.len(), page.left_out, page.end), (keys, left_out, ScanPosition::HASHES), "{kind:?}");
            assert!(page.keys.iter().any(|found| found.key == key(10) && found.is_gone));
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn filtered_pages_of_a_large_slot_are_short_and_have_each_wanted_key_once() {
        let store = single_node_store(true);
        (0..20_000).for_each(|number| write(&store, number, 1, Some(b"v")));
        let filter = ScanFilter::new(b"*7", None);
        let (mut found, mut from) = (Vec::new(), 0);
        while from < ScanPosition::HASHES {
            let page = store.scan(slot(), None, filter.as_ref(), from, 10, NOW);
            assert!(page.end > from && page.scanned <= 1_000, "{}", page.scanned);
            from = page.end;
            found.extend(page.keys);
        }
        assert!(found.is_sorted_by(|one, next| one < next));
        assert_eq!(found.len(), 2_000);
    }

    #[test]
    fn a_value_that_hides_its_key_from_a_scan_counts_as_read() {
        let store = single_node_store(true);
        write(&store, 1, 5, Some(b"v"));
        let filter = ScanFilter::new(b"*", Some(Kind::Set));
        assert_eq!(store.scan(slot(), None, filter.as_ref(), 0, 10, NOW).keys, []);
        let version = Version::new(Hlc(5), NodeNumber(0), Incarnation::new(1));
        assert_eq!(store.revert(slot(), &key(1), version, NOW), crate::RevertResult::Refused);
    }

    proptest! {
        #[test]
        fn a_page_filter_keeps_the_first_keys_and_splits_no_position(
            hashes in prop::collection::vec(0..40_u64, 0..200),
            keys_max in 1..20_usize,
            from in 0..40_u64,
        ) {
            let mut filter = PageFilter::new(from, keys_max);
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
