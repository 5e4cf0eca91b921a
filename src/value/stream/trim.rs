//! Removing the oldest entries of a stream.
//!
//! Redis stores entries in blocks, and approximate trimming removes only whole ones. Here blocks are not stored but
//! computed, as if all entries ever added had the size of the oldest one and only trimming had removed any. For small
//! entries without deletions, that gives the blocks of Redis.

use super::layout::ENTRIES;
use super::{Entry, Stream, StreamId};
use crate::value::limits::{STREAM_BLOCK_BYTES, STREAM_BLOCK_ENTRIES};

/// About what an entry, and each of its values, take in a block of Redis beyond the values' bytes.
const ENTRY_OVERHEAD: usize = 8;
const VALUE_OVERHEAD: usize = 2;

/// Which entries are to be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// So many of the newest.
    MaxLen(usize),
    /// Those from this ID on.
    MinId(StreamId),
}

/// How a stream is to be trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// Which entries are to be kept.
    pub threshold: Threshold,
    /// Whether only whole blocks are removed.
    pub is_approximate: bool,
    /// The maximum number of entries to remove.
    pub limit: usize,
}

impl Stream<'_> {
    /// Removes old entries, and returns how many.
    pub fn trim(&mut self, trim: Trim) -> usize {
        let mut count = self.excess(trim);
        if trim.is_approximate && (1..self.len()).contains(&count) {
            let (size, removed) = self.first_block();
            count = count.saturating_sub((removed + count) % size);
        }
        self.remove_range(ENTRIES, 0..count)
    }

    /// The number of entries that exact trimming removes.
    #[must_use]
    pub fn excess(&self, trim: Trim) -> usize {
        trim.limit.min(match trim.threshold {
            Threshold::MaxLen(len) => self.len().saturating_sub(len),
            Threshold::MinId(id) => self.tree(ENTRIES).lower_bound(&id.to_bytes()),
        })
    }

    /// Removes one entry. Unlike [`Self::remove`] it leaves the metadata alone, as all trimming does.
    pub fn trim_entry(&mut self, id: StreamId) {
        self.tree_mut(ENTRIES).remove(&id.to_bytes());
    }

    /// The number of blocks, as approximate trimming counts them.
    #[must_use]
    pub fn blocks(&self) -> usize {
        let (size, removed) = self.first_block();
        if self.is_empty() { 0 } else { (removed + self.len()).div_ceil(size) }
    }

    /// The number of entries in a full block, and how many have been removed from the first one.
    #[expect(clippy::cast_possible_truncation, reason = "the remainder is below the size of a block")]
    fn first_block(&self) -> (usize, usize) {
        let fields = self.first().into_iter().flat_map(Entry::fields);
        let bytes = fields.fold(ENTRY_OVERHEAD, |bytes, (_, value)| bytes + value.len() + VALUE_OVERHEAD);
        let [bytes_max, entries_max] = [&STREAM_BLOCK_BYTES, &STREAM_BLOCK_ENTRIES]
            .map(|limit| if limit.get() == 0 { usize::MAX } else { limit.get() });
        let size = (bytes_max / bytes).clamp(1, entries_max);
        let removed = self.metadata().entries_added.saturating_sub(self.len() as u64);
        (size, (removed % size as u64) as usize)
    }
}
