//! The newest record of each key of a slot: in one hash table, or in [segments](super::segments) if they are many.
//!
//! Work on many records goes page by page, and releases the slot's lock in between. A page is a range of
//! [positions](position_of), so a record that stays is on exactly one page, whatever comes, goes or moves meanwhile.

use std::ops::Range;

use foldhash::fast::SeedableRandomState;
use ringkv_base::time::UnixMs;

use super::record::StoredRecord;
use super::segments::{ExpiryPass, Segments, position_of};
use super::slot_table::HashedKey;
use super::table::{HashTable, POSITIONS};
use crate::listing::keys_digest::KeysDigest;
use crate::writes::commit::hash;

/// A slot with more records is split. Without hash tags that takes 33 million keys.
const WHOLE_RECORDS_MAX: usize = 2048;
/// A page ends with the table in which it reaches this many records, or earlier.
const PAGE_RECORDS: usize = 1280;
/// Pages of equal width have at most so many records on average. By chance alone none of them reaches [`PAGE_RECORDS`].
pub(crate) const EVEN_PAGE_RECORDS: usize = 1024;

/// The records of a slot.
pub(crate) enum SlotRecords {
    Whole(HashTable<StoredRecord>),
    Split(Box<Segments>),
}

/// Records from a range of positions.
pub(crate) struct Page<R> {
    /// In no order.
    pub(crate) records: Vec<R>,
    /// How many records were looked at. A segment that was passed over counts as one.
    pub(crate) visited: usize,
    /// Where the next page begins; `None` if this is the last one.
    pub(crate) next: Option<u32>,
}

/// What one step of an [`ExpiryPass`] has done.
pub(crate) struct ExpiryStep {
    pub(crate) visited: usize,
    /// What is left of the pass, if anything.
    pub(crate) rest: Option<ExpiryPass>,
    /// Nothing in the slot expires earlier.
    pub(super) earliest_due_time: Option<UnixMs>,
}

impl Default for SlotRecords {
    fn default() -> Self {
        Self::Whole(HashTable::default())
    }
}

impl SlotRecords {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Whole(table) => table.len(),
            Self::Split(segments) => segments.len(),
        }
    }

    /// The digest of the keys that have values.
    pub(crate) fn live_keys(&self) -> KeysDigest {
        match self {
            Self::Whole(table) => table.live_keys,
            Self::Split(segments) => segments.live_keys,
        }
    }

    pub(super) fn live_keys_mut(&mut self) -> &mut KeysDigest {
        match self {
            Self::Whole(table) => &mut table.live_keys,
            Self::Split(segments) => &mut segments.live_keys,
        }
    }

    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes as long as the search in a group")]
    pub(crate) fn find(&self, key: HashedKey<'_>) -> Option<&StoredRecord> {
        let table = match self {
            Self::Whole(table) => table,
            Self::Split(segments) => segments.table_of(key.bytes),
        };
        table.find(key.hash, |record| record.key() == key.bytes)
    }

    /// The record of a key, to change or replace. A new expiry or tombstone has to be noted.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "a call takes as long as the search in a group")]
    pub(crate) fn find_mut(&mut self, key: HashedKey<'_>) -> Option<&mut StoredRecord> {
        let table = match self {
            Self::Whole(table) => table,
            Self::Split(segments) => segments.table_of_mut(key.bytes),
        };
        table.find_mut(key.hash, |record| record.key() == key.bytes)
    }

    /// Adds the record of a key that has none. Its expiry, or that it is a tombstone, has to be noted.
    #[inline]
    pub(crate) fn insert(&mut self, key: HashedKey<'_>, record: StoredRecord, hash_state: &SeedableRandomState) {
        match self {
            Self::Whole(table) if table.len() < WHOLE_RECORDS_MAX => table.insert(key.hash, record, hasher(hash_state)),
            Self::Whole(_) | Self::Split(_) => self.insert_into_segment(key, record, hash_state),
        }
    }

    #[cold]
    fn insert_into_segment(&mut self, key: HashedKey<'_>, record: StoredRecord, hash_state: &SeedableRandomState) {
        if let Self::Whole(table) = self {
            *self = Self::Split(Box::new(Segments::new(std::mem::take(table), hash_state)));
        }
        self.edit(|| position_of(key.bytes), |table| table.insert(key.hash, record, hasher(hash_state)));
        self.rebalance();
    }

    pub(crate) fn remove(&mut self, key: HashedKey<'_>) -> Option<StoredRecord> {
        let is_key = |record: &StoredRecord| record.key() == key.bytes;
        let removed = self.edit(|| position_of(key.bytes), |table| table.remove(key.hash, is_key));
        self.rebalance();
        removed
    }

    /// Gives memory back if far more is held than the records need. Segments do that when they merge.
    pub(crate) fn shrink(&mut self, hash_state: &SeedableRandomState) {
        if let Self::Whole(table) = self {
            table.shrink(hasher(hash_state));
        }
    }

    /// Notes that a key, or a field of its hash, expires at this time.
    #[inline]
    pub(super) fn note_expiry(&mut self, key: &[u8], at: UnixMs) {
        if let Self::Split(segments) = self {
            segments.note_expiry(key, at);
        }
    }

    /// Notes that the record of a key is a tombstone.
    #[inline]
    pub(super) fn note_tombstone(&self, key: &[u8]) {
        if let Self::Split(segments) = self {
            segments.note_tombstone(key);
        }
    }

    /// All records, in an order that has nothing to do with their contents.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &StoredRecord> {
        let (whole, segments) = match self {
            Self::Whole(table) => (Some(table), &[][..]),
            Self::Split(segments) => (None, segments.as_slice()),
        };
        whole.into_iter().chain(segments.iter().map(|segment| &segment.table)).flat_map(HashTable::iter)
    }

    /// The table that holds a position, and all positions of that table.
    #[inline]
    pub(crate) fn table_at(&self, position: u32) -> (&HashTable<StoredRecord>, Range<u64>) {
        match self {
            Self::Whole(table) => (table, 0..POSITIONS),
            Self::Split(segments) => {
                let index = segments.index_at(position);
                (&segments.as_slice()[index].table, segments.range(index))
            }
        }
    }

    /// The page that begins at `from`. The first one begins at 0.
    ///
    /// Where keys are spread evenly, all pages are equally wide, so a reader can request several at once.
    pub(crate) fn page(&self, from: u32) -> Page<&StoredRecord> {
        let mut page = Page::at(from);
        let width = POSITIONS / self.len().div_ceil(EVEN_PAGE_RECORDS).next_power_of_two() as u64;
        let end = (u64::from(from) + 1).next_multiple_of(width);
        while let Some(position) = page.unfilled_at().filter(|&position| u64::from(position) < end) {
            let (table, range) = self.table_at(position);
            page.records.reserve(table.len());
            page.add(table.iter(), position, &range);
            page.pass(table.len(), &range);
        }
        page
    }

    /// A page of tombstones. Segments that have none are passed over.
    pub(crate) fn tombstone_page(&self, from: u32) -> Page<&StoredRecord> {
        let Self::Split(segments) = self else {
            let mut page = self.page(from);
            page.records.retain(|record| record.is_tombstone());
            return page;
        };
        let mut page = Page::at(from);
        while let Some(position) = page.unfilled_at() {
            let index = segments.index_at(position);
            let segment = &segments.as_slice()[index];
            let range = segments.range(index);
            if segment.may_have_tombstones.get() {
                let mut tombstones = segment.table.iter().filter(|record| record.is_tombstone()).peekable();
                segment.may_have_tombstones.set(tombstones.peek().is_some());
                page.add(tombstones, position, &range);
                page.pass(segment.table.len(), &range);
            } else {
                page.pass(1, &range);
            }
        }
        page
    }

    /// Removes and returns the unwanted records of a page, and perhaps some before it.
    pub(super) fn extract_page(
        &mut self,
        from: u32,
        hash_state: &SeedableRandomState,
        is_unwanted: impl Fn(&StoredRecord) -> bool,
    ) -> Page<StoredRecord> {
        let mut page = Page::at(from);
        while let Some(position) = page.unfilled_at() {
            let (table, range) = self.table_at(position);
            page.pass(table.len(), &range);
            let take = |record| page.records.push(record);
            self.edit(|| position, |table| table.extract(hasher(hash_state), |record| is_unwanted(record), take));
        }
        self.rebalance();
        page
    }

    /// Passes the records of the tables that are due to `keep`, which may replace them, and removes those for which it is
    /// false. It stops after the table in which it has visited `budget` records.
    pub(super) fn retain_due(
        &mut self,
        pass: ExpiryPass,
        budget: usize,
        hash_state: &SeedableRandomState,
        mut keep: impl FnMut(&mut StoredRecord) -> bool,
    ) -> ExpiryStep {
        let mut retain = |table: &mut HashTable<StoredRecord>| {
            let visited = table.len();
            table.retain(hasher(hash_state), &mut keep);
            table.shrink(hasher(hash_state));
            visited
        };
        let step = match self {
            Self::Whole(table) => {
                let visited = retain(table);
                ExpiryStep {
                    visited,
                    rest: None,
                    earliest_due_time: table.iter().filter_map(StoredRecord::due_at).min(),
                }
            }
            Self::Split(segments) => {
                let mut visited = 0;
                let mut pass = pass;
                while visited < budget
                    && let Some((index, rest)) = segments.next_due(pass)
                {
                    visited += 1 + segments.edit(index, &mut retain);
                    segments.reindex(index);
                    pass = rest;
                }
                let rest = segments.next_due(pass).is_some().then_some(pass);
                ExpiryStep { visited, rest, earliest_due_time: segments.earliest_due_time() }
            }
        };
        self.rebalance();
        step
    }

    /// Lets `act` add or remove records in the table of a position, which only a split slot has to compute.
    fn edit<T>(&mut self, position: impl FnOnce() -> u32, act: impl FnOnce(&mut HashTable<StoredRecord>) -> T) -> T {
        match self {
            Self::Whole(table) => act(table),
            Self::Split(segments) => {
                let index = segments.index_at(position());
                segments.edit(index, act)
            }
        }
    }

    fn rebalance(&mut self) {
        let Self::Split(segments) = self else { return };
        segments.rebalance();
        if let Some(table) = segments.take_only_table() {
            *self = Self::Whole(table);
        }
    }
}

impl<R> Page<R> {
    fn at(from: u32) -> Self {
        Self { records: Vec::new(), visited: 0, next: Some(from) }
    }

    /// Where the page goes on, unless it is complete.
    fn unfilled_at(&self) -> Option<u32> {
        if self.visited < PAGE_RECORDS { self.next } else { None }
    }

    /// Moves the end of the page behind a table.
    fn pass(&mut self, visited: usize, table_range: &Range<u64>) {
        self.visited += visited;
        self.next = u32::try_from(table_range.end).ok();
    }
}

impl<'a> Page<&'a StoredRecord> {
    /// Adds records of a table from a position on. Mostly the table begins there, and no key has to be hashed.
    fn add(&mut self, records: impl Iterator<Item = &'a StoredRecord>, from: u32, table_range: &Range<u64>) {
        let takes_all = table_range.start == u64::from(from);
        self.records.extend(records.filter(|record| takes_all || position_of(record.key()) >= from));
    }
}

fn hasher(hash_state: &SeedableRandomState) -> impl Fn(&StoredRecord) -> u64 {
    |record| hash(hash_state, record.key())
}
