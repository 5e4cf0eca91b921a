//! Removing the oldest entries of a stream.
//!
//! Redis stores entries in blocks, and approximate trimming removes only whole ones. Here it removes the same entries where
//! those blocks can be found (`blocks.rs`), and is exact elsewhere. So it keeps no more than Redis.

use super::layout::ENTRIES;
use super::{Stream, StreamId, blocks};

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
    /// Whether the rest of a block may stay.
    pub is_approximate: bool,
    /// The maximum number of entries to remove.
    pub limit: usize,
}

impl Stream<'_> {
    /// Removes old entries, and returns how many.
    pub fn trim(&mut self, trim: Trim) -> usize {
        let excess = self.excess(trim);
        if excess == 0 {
            return 0;
        }
        let block = blocks::block_at(self, excess);
        let count = block.as_ref().filter(|_| trim.is_approximate).map_or(excess, |block| block.start);
        if count == 0 {
            return 0;
        }
        if !block.is_some_and(|block| blocks::stays_aligned(self, &block, count)) {
            self.forget_blocks();
        }
        self.remove_range(ENTRIES, 0..count)
    }

    /// About how many blocks the stream would have in Redis.
    #[must_use]
    pub fn blocks(&self) -> usize {
        blocks::count(self)
    }

    /// Makes all further trimming exact, because the blocks cannot be found any more.
    pub fn forget_blocks(&mut self) {
        blocks::forget(self);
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
        self.forget_blocks();
        self.tree_mut(ENTRIES).remove(&id.to_bytes());
    }
}
