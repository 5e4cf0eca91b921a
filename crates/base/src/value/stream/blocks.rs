//! Finds the blocks in which Redis would store the oldest entries of a stream.
//!
//! Redis ends a block at a number of entries or of bytes. Blocks are not stored here, so they are computed from the entries
//! that are left. That works while the stream is *aligned*: each block that was removed had the full number of entries, and
//! each entry that was removed from the first block took at most an even share of a block's bytes. The number of removed
//! entries then tells where the first block began.
//!
//! A stream at its `MAXLEN ~` is searched with each XADD, each time one entry further. So a thread remembers how far it has come.

use std::cell::RefCell;

use super::layout::{DIRECTORY, ENTRIES, NEXT_NUMBER, UNALIGNED, encode};
use super::{Entry, Stream, StreamId};
use crate::value::integers;
use crate::value::limits::{STREAM_BLOCK_BYTES, STREAM_BLOCK_ENTRIES};

/// The size of a block if the settings give none.
const BLOCK_BYTES_MAX: usize = 1 << 30;
/// The bytes of entries that one search reads at most, since a command that removes any number of them has to be quick.
const SEARCHED_BYTES_MAX: usize = 1 << 20;
/// The bytes of a block's frame, of its count of deleted entries, and of the end of its header.
const BLOCK_OVERHEAD: usize = 11;
/// The bytes of an entry's flags.
const FLAGS_BYTES: usize = 2;
/// The most bytes of an entry's ID.
const ID_BYTES_MAX: usize = 20;
/// A thread remembers the searches of up to so many streams.
const REMEMBERED_SEARCHES: u64 = 256;

thread_local! {
    /// Each is in the place that its origin gives it.
    static SEARCHES: RefCell<Vec<Option<Search>>> = RefCell::new((0..REMEMBERED_SEARCHES).map(|_| None).collect());
}

/// The sizes at which a block ends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Limits {
    entries: usize,
    bytes: usize,
}

impl Limits {
    fn current() -> Self {
        let [entries, bytes] = [&STREAM_BLOCK_ENTRIES, &STREAM_BLOCK_BYTES]
            .map(|limit| if limit.get() == 0 { BLOCK_BYTES_MAX } else { limit.get().min(BLOCK_BYTES_MAX) });
        Self { entries, bytes }
    }

    /// An even share of the bytes for each entry and for the header, which is smaller than the first entry can be.
    fn share(self) -> usize {
        self.bytes / (self.entries + 1)
    }
}

/// What a search depends on, beside the entries that it has read.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Start {
    /// That of the tree of entries.
    origin: u64,
    first: StreamId,
    /// How many entries were removed from the first block.
    removed: usize,
    limits: Limits,
}

/// A search that has not left the first block.
#[derive(Clone, Copy)]
struct Search {
    start: Start,
    /// The position and the ID of the last entry that it has read.
    position: usize,
    last: StreamId,
    block_bytes: usize,
    read_bytes: usize,
}

impl Search {
    fn with_place<T>(start: Start, use_place: impl FnOnce(&mut Option<Self>) -> T) -> T {
        SEARCHES.with_borrow_mut(|searches| use_place(&mut searches[(start.origin % REMEMBERED_SEARCHES) as usize]))
    }

    /// The last search of this stream, if it has not gone beyond `position`.
    fn remembered(stream: &Stream<'_>, start: Start, position: usize) -> Option<Self> {
        let search = Self::with_place(start, |place| *place)?;
        let is_same = search.start == start
            && search.position <= position
            && stream.at(search.position..search.position + 1).any(|entry| entry.id == search.last);
        is_same.then_some(search)
    }
}

/// A block, up to some entry.
pub(super) struct Block<'a> {
    /// The position in the stream of the first entry that is left of it.
    pub(super) start: usize,
    /// Whether all blocks before it have the full number of entries.
    follows_full_blocks: bool,
    /// Its first entry. If that was removed, `bytes` is only an upper bound.
    first: Option<Entry<'a>>,
    entries: usize,
    bytes: usize,
}

impl<'a> Block<'a> {
    fn new(start: usize, first: Entry<'a>, follows_full_blocks: bool) -> Self {
        let names: usize = first.fields().map(|(name, _)| string_bytes(name)).sum();
        let bytes = BLOCK_OVERHEAD + count_bytes(first.fields().count()) + names;
        Self { start, follows_full_blocks, first: Some(first), entries: 0, bytes }
    }

    /// Redis judges the next entry by the lengths of its strings alone.
    fn has_room_for(&self, entry: Entry<'_>, limits: Limits) -> bool {
        let strings: usize = entry.fields().map(|(name, value)| name.len() + value.len()).sum();
        self.bytes + count_bytes(self.entries) + strings < limits.bytes
    }
}

/// About how many blocks the stream has, as if all entries had the size of the oldest one.
pub(super) fn count(stream: &Stream<'_>) -> usize {
    let Some(first) = stream.first() else { return 0 };
    let limits = Limits::current();
    let size = (limits.bytes / entry_bytes(first, Some(first))).clamp(1, limits.entries);
    (removed_from_first_block(stream, size) + stream.len()).div_ceil(size)
}

/// The block of the entry at `position`, if there is such an entry and its block can be found.
pub(super) fn block_at<'a>(stream: &'a Stream<'_>, position: usize) -> Option<Block<'a>> {
    if position >= stream.len() || !is_aligned(stream) {
        return None;
    }
    let limits = Limits::current();
    let removed = removed_from_first_block(stream, limits.entries);
    let first = stream.first()?;
    let start = Start { origin: stream.tree(ENTRIES).origin(), first: first.id, removed, limits };
    let bytes = (removed + 1) * limits.share();
    let mut block = Block { start: 0, follows_full_blocks: true, first: None, entries: removed, bytes };
    let mut search = Search { start, position, last: first.id, block_bytes: 0, read_bytes: 0 };
    let mut next = 0;
    if let Some(earlier) = Search::remembered(stream, start, position) {
        next = earlier.position + 1;
        block.first = (removed == 0).then_some(first);
        block.entries = removed + next;
        block.bytes = earlier.block_bytes;
        search = Search { position, ..earlier };
    }
    for (at, entry) in (next..).zip(stream.at(next..position + 1)) {
        search.last = entry.id;
        search.read_bytes += ID_BYTES_MAX + entry.byte_len();
        if search.read_bytes > SEARCHED_BYTES_MAX {
            return None;
        }
        if block.entries == 0 || block.entries == limits.entries {
            block = Block::new(at, entry, block.follows_full_blocks);
        } else if !block.has_room_for(entry, limits) {
            block = block.first.is_some().then(|| Block::new(at, entry, false))?;
        }
        block.entries += 1;
        block.bytes += entry_bytes(entry, block.first);
    }
    if block.start == 0 {
        Search::with_place(start, |place| *place = Some(Search { block_bytes: block.bytes, ..search }));
    }
    Some(block)
}

/// Whether the stream is still aligned without the entries before `position`, which is in `block`.
pub(super) fn stays_aligned(stream: &Stream<'_>, block: &Block<'_>, position: usize) -> bool {
    let share = Limits::current().share();
    let mut removed = stream.range(StreamId::ALL).take(position).skip(block.start);
    block.follows_full_blocks && removed.all(|entry| entry_bytes(entry, None) <= share)
}

/// Notes for good that the blocks cannot be found any more.
pub(super) fn forget(stream: &mut Stream<'_>) {
    if is_aligned(stream) {
        stream.put(DIRECTORY, &encode(&[NEXT_NUMBER]), &encode(&[stream.next_number() | UNALIGNED]));
    }
}

fn is_aligned(stream: &Stream<'_>) -> bool {
    stream.next_number() & UNALIGNED == 0 && stream.metadata().max_deleted_id == StreamId::MIN
}

#[expect(clippy::cast_possible_truncation, reason = "the remainder is below the size of a block")]
fn removed_from_first_block(stream: &Stream<'_>, block_entries: usize) -> usize {
    (stream.metadata().entries_added.saturating_sub(stream.len() as u64) % block_entries as u64) as usize
}

/// The bytes of an entry in the block that begins with `first`, or the most that it takes in any block.
/// `rdb/stream/node.rs` describes the layout.
fn entry_bytes(entry: Entry<'_>, first: Option<Entry<'_>>) -> usize {
    let distance = |number: u64, base| integer_bytes(number.wrapping_sub(base).cast_signed());
    let id = first.map_or(ID_BYTES_MAX, |first| {
        distance(entry.id.ms, first.id.ms) + distance(entry.id.sequence, first.id.sequence)
    });
    let (fields, values) =
        entry.fields().fold((0, 0), |(fields, bytes), (_, value)| (fields + 1, bytes + string_bytes(value)));
    let names = entry.fields().map(|(name, _)| name);
    let names_and_counts = if first.is_some_and(|first| first.fields().map(|(name, _)| name).eq(names.clone())) {
        count_bytes(3 + fields)
    } else {
        count_bytes(fields) + names.map(string_bytes).sum::<usize>() + count_bytes(4 + 2 * fields)
    };
    FLAGS_BYTES + id + values + names_and_counts
}

/// The bytes of a string in a listpack, with its length before it and its size behind it.
fn string_bytes(text: &[u8]) -> usize {
    if let Some(number) = integers::parse(text) {
        return integer_bytes(number);
    }
    let size = match text.len() {
        len @ 0..0x40 => 1 + len,
        len @ 0x40..0x1000 => 2 + len,
        len => 5 + len,
    };
    size + size.ilog2() as usize / 7 + 1
}

fn count_bytes(count: usize) -> usize {
    integer_bytes((count as u64).cast_signed())
}

fn integer_bytes(number: i64) -> usize {
    match number {
        0..0x80 => 2,
        -0x1000..0x1000 => 3,
        -0x8000..0x8000 => 4,
        -0x80_0000..0x80_0000 => 5,
        -0x8000_0000..0x8000_0000 => 6,
        _ => 10,
    }
}
