//! The records of a large slot, in many small hash tables.
//!
//! All keys with one hash tag are in one slot, so a slot may hold millions. Each *segment* holds the keys of one range of
//! [positions](position_of), about as many as a slot has among a million keys without a tag. Growing, expiry and a page of
//! a listing then cost what they cost in such a slot.
//!
//! The ranges are those of linear hashing (Litwin, 1980), applied to the reversed bits of a position. As records come,
//! one segment after the other is halved; as they go, the last split is undone. So a key's segment follows from its position
//! and the number of segments, without a directory. A copy arrives in the order of positions, and fills some segments before
//! their turn: up to eight times the square root of the number of its records.
//!
//! Positions have no seed, so a client can choose keys of one segment. Lookups stay quick, since each table has a seed.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use foldhash::fast::SeedableRandomState;
use ringkv_base::ring::ScanPosition;
use ringkv_base::time::UnixMs;

use super::record::StoredRecord;
use super::table::{HashTable, POSITIONS};
use crate::listing::keys_digest::KeysDigest;
use crate::writes::commit::hash;

/// The average number of records in a segment stays between these.
const AVERAGE_RECORDS_MIN: usize = 16;
const AVERAGE_RECORDS_MAX: usize = 64;
/// How many hashes of a [`ScanPosition`] share a position.
pub(crate) const HASHES_PER_POSITION: u64 = ScanPosition::HASHES / POSITIONS;

/// The position of a key within its slot. It is the same on all nodes, and follows the order of SCAN.
pub(crate) fn position_of(key: &[u8]) -> u32 {
    position_of_hash(ScanPosition::hash_of(key))
}

/// The position that the hash of a [`ScanPosition`] belongs to.
pub(crate) fn position_of_hash(hash: u64) -> u32 {
    u32::try_from(hash / HASHES_PER_POSITION).unwrap_or(u32::MAX)
}

/// The segments of one slot; at least one.
pub(crate) struct Segments {
    all: Vec<Segment>,
    records: usize,
    /// The [`Segment::due_at`] of each segment that has one, with its index.
    by_due_time: BTreeSet<(UnixMs, usize)>,
    hash_state: SeedableRandomState,
    pub(super) live_keys: KeysDigest,
}

/// The records of one range of positions.
#[derive(Default)]
pub(super) struct Segment {
    pub(super) table: HashTable<StoredRecord>,
    /// Nothing here expires earlier. It may be too early after a record was replaced.
    due_at: Option<UnixMs>,
    /// Set when a tombstone comes, and cleared by a search that finds none.
    pub(super) may_have_tombstones: Cell<bool>,
}

/// One pass over the segments in which something was due when it began. It ends however many keys expire meanwhile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiryPass {
    began_at: UnixMs,
    /// Excludes the segments that were visited. One with expired hash fields is still due afterwards.
    rest: Bound<(UnixMs, usize)>,
}

impl ExpiryPass {
    pub(crate) fn new(now: UnixMs) -> Self {
        Self { began_at: now, rest: Bound::Unbounded }
    }
}

impl Segments {
    /// Divides the table of a slot.
    pub(super) fn new(table: HashTable<StoredRecord>, hash_state: &SeedableRandomState) -> Self {
        let mut segments = Self {
            all: vec![Segment::default()],
            records: table.len(),
            by_due_time: BTreeSet::new(),
            hash_state: hash_state.clone(),
            live_keys: table.live_keys,
        };
        segments.fill(0, table.into_items().collect());
        segments.rebalance();
        segments
    }

    /// Takes the table of the whole slot, if only one segment is left.
    pub(super) fn take_only_table(&mut self) -> Option<HashTable<StoredRecord>> {
        let [only] = &mut self.all[..] else { return None };
        only.table.live_keys = self.live_keys;
        Some(std::mem::take(&mut only.table))
    }

    /// The number of records.
    pub(super) fn len(&self) -> usize {
        self.records
    }

    pub(super) fn as_slice(&self) -> &[Segment] {
        &self.all
    }

    /// The index of the segment that holds a position.
    pub(super) fn index_at(&self, position: u32) -> usize {
        let indices = self.all.len().next_power_of_two();
        let index = position.reverse_bits() as usize & (indices - 1);
        if index < self.all.len() { index } else { index - indices / 2 }
    }

    /// The positions of a segment.
    pub(super) fn range(&self, index: usize) -> Range<u64> {
        let indices = self.all.len().next_power_of_two();
        let is_halved = (index | (indices / 2)) < self.all.len();
        let parts = if is_halved { indices } else { indices / 2 };
        let start = (index as u64).reverse_bits() >> u32::BITS;
        start..start + POSITIONS / parts as u64
    }

    /// The table that holds a key.
    #[cold]
    #[inline(never)]
    pub(super) fn table_of(&self, key: &[u8]) -> &HashTable<StoredRecord> {
        &self.all[self.index_at(position_of(key))].table
    }

    /// The same, to replace a record.
    #[cold]
    #[inline(never)]
    pub(super) fn table_of_mut(&mut self, key: &[u8]) -> &mut HashTable<StoredRecord> {
        let index = self.index_at(position_of(key));
        &mut self.all[index].table
    }

    /// Lets `act` add records to a segment or remove some. [`Self::rebalance`] has to follow.
    pub(super) fn edit<T>(&mut self, index: usize, act: impl FnOnce(&mut HashTable<StoredRecord>) -> T) -> T {
        let table = &mut self.all[index].table;
        self.records -= table.len();
        let outcome = act(table);
        self.records += table.len();
        outcome
    }

    /// Splits or merges segments until their number suits that of the records.
    pub(super) fn rebalance(&mut self) {
        while self.records > self.all.len() * AVERAGE_RECORDS_MAX {
            self.split_next();
        }
        while self.records < self.all.len() * AVERAGE_RECORDS_MIN && self.all.len() > 1 {
            self.merge_last();
        }
    }

    /// Notes that a key, or a field of its hash, expires at this time.
    #[cold]
    pub(super) fn note_expiry(&mut self, key: &[u8], at: UnixMs) {
        let index = self.index_at(position_of(key));
        if self.all[index].due_at.is_none_or(|due_at| at < due_at) {
            self.set_due_time(index, Some(at));
        }
    }

    /// Notes that the record of a key is a tombstone.
    #[cold]
    pub(super) fn note_tombstone(&self, key: &[u8]) {
        self.all[self.index_at(position_of(key))].may_have_tombstones.set(true);
    }

    /// Nothing in the slot expires earlier.
    pub(super) fn earliest_due_time(&self) -> Option<UnixMs> {
        self.by_due_time.first().map(|&(due_at, _)| due_at)
    }

    /// The index of the next segment of a pass, and the pass after it.
    pub(super) fn next_due(&self, pass: ExpiryPass) -> Option<(usize, ExpiryPass)> {
        let &(due_at, index) = self.by_due_time.range((pass.rest, Bound::Unbounded)).next()?;
        (due_at <= pass.began_at).then_some((index, ExpiryPass { rest: Bound::Excluded((due_at, index)), ..pass }))
    }

    /// Finds out from its records when a segment is due, and whether it has tombstones.
    pub(super) fn reindex(&mut self, index: usize) {
        let segment = &self.all[index];
        segment.may_have_tombstones.set(segment.table.iter().any(StoredRecord::is_tombstone));
        let due_at = segment.table.iter().filter_map(StoredRecord::due_at).min();
        self.set_due_time(index, due_at);
    }

    fn set_due_time(&mut self, index: usize, due_at: Option<UnixMs>) {
        if let Some(before) = std::mem::replace(&mut self.all[index].due_at, due_at) {
            self.by_due_time.remove(&(before, index));
        }
        self.by_due_time.extend(due_at.map(|due_at| (due_at, index)));
    }

    fn split_next(&mut self) {
        let upper = self.all.len();
        let lower = split_from(upper);
        self.all.push(Segment::default());
        let records = std::mem::take(&mut self.all[lower].table).into_items();
        let (staying, moving) = records.partition(|record| self.index_at(position_of(record.key())) == lower);
        self.fill(lower, staying);
        self.fill(upper, moving);
    }

    fn merge_last(&mut self) {
        let upper = self.all.len() - 1;
        let lower = split_from(upper);
        self.set_due_time(upper, None);
        let moving = self.all.remove(upper).table.into_items();
        let staying = std::mem::take(&mut self.all[lower].table).into_items();
        self.fill(lower, staying.chain(moving).collect());
    }

    fn fill(&mut self, index: usize, records: Vec<StoredRecord>) {
        self.all[index].table = HashTable::of(records, |record| hash(&self.hash_state, record.key()));
        self.reindex(index);
    }
}

/// The segment whose upper half the one with this index has taken over.
fn split_from(index: usize) -> usize {
    index - (1 << index.ilog2())
}
