//! The rows that an index finds, and their order.

use std::cmp::Ordering;

use bytes::Bytes;
use ringkv_base::memory::job::{self, Use};
use ringkv_base::memory::working::SMALL_BYTES;

use super::cell::Cell;
use super::error::{Result, invalid};

/// The bound of the offset and the limit of a search together, and of its neighbours.
pub(super) const ROWS_MAX: usize = 1_000_000;
/// The bound of the memory of the rows of one search, at each node.
const BYTES_MAX: usize = 512 << 20;

/// The place of a document among the results.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Rank {
    /// What is sorted by: a field, a distance or a score.
    pub value: Cell,
    /// Of equal documents, the one that was written first comes first, as in Redis.
    pub written_at: u64,
    /// The document's key, which breaks any remaining tie.
    pub key: Bytes,
}

/// A document that has matched, or a row of an aggregation.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Row {
    /// What decides its position among the results.
    pub rank: Rank,
    /// How relevant the document is to the query; higher is better.
    pub score: f64,
    /// From the vector whose nearest documents are wanted.
    pub distance: f64,
    /// One for each column.
    pub cells: Vec<Cell>,
    /// All its fields, if these are wanted.
    pub content: Vec<(Bytes, Bytes)>,
}

/// The rows of some shards, in order.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Rows {
    /// How many documents have matched.
    pub total: u64,
    /// The rows that were asked for, which may be fewer than `total`.
    pub rows: Vec<Row>,
}

/// A document that has matched, and whose row is loaded later.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The time of its version. The rows of an aggregation come in the order of this time and the key.
    pub written_at: u64,
    /// The document's key.
    pub key: Bytes,
    /// About the size of its row.
    pub row_bytes: usize,
}

impl Listed {
    /// About its own memory.
    pub fn byte_len(&self) -> usize {
        size_of::<Self>() + self.key.len()
    }
}

/// Which of its rows an index is to return.
#[derive(Clone, PartialEq, Debug)]
pub struct Page {
    /// Those before this are left out.
    pub from: Option<Rank>,
    /// So many more are left out.
    pub skip: usize,
    /// The most rows to return; with 0, matches are only counted.
    pub count: usize,
    /// Whether they have cells and content, or only their ranks.
    pub is_loaded: bool,
}

impl Rank {
    pub(super) fn order(&self, other: &Self, is_descending: bool) -> Ordering {
        self.value.order(&other.value, is_descending).then_with(|| self.order_of_writes(other))
    }

    pub(super) fn order_of_writes(&self, other: &Self) -> Ordering {
        (self.written_at, &self.key).cmp(&(other.written_at, &other.key))
    }
}

impl Row {
    /// About its memory.
    pub fn byte_len(&self) -> usize {
        let content = self.content.iter().map(|(name, value)| size_of::<(Bytes, Bytes)>() + name.len() + value.len());
        let cells = self.cells.iter().map(Cell::byte_len);
        size_of::<Self>() + self.rank.key.len() + self.rank.value.byte_len() + cells.chain(content).sum::<usize>()
    }
}

impl Rows {
    /// About their memory.
    pub fn byte_len(&self) -> usize {
        self.rows.iter().map(Row::byte_len).sum()
    }
}

/// Counts the memory of rows against its bound. It reserves twice as much, since they become a reply or a message.
#[derive(Default)]
pub(super) struct RowBytes {
    bytes: usize,
    reserved: usize,
}

impl RowBytes {
    pub(super) fn add(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > self.reserved + SMALL_BYTES {
            check_bytes(self.bytes)?;
            job::reserve_more(2 * (self.bytes - self.reserved))?;
            self.reserved = self.bytes;
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }
}

/// Fails if rows of so many bytes exceed their bound.
pub(super) fn check_bytes(bytes: usize) -> Result<()> {
    if bytes > BYTES_MAX {
        return invalid(format_args!("The rows of a search may take {BYTES_MAX} bytes; ask for fewer rows or fields"));
    }
    Ok(())
}

/// Reserves memory that is free again before the next row or document.
pub(super) fn reserve_for_one_row(bytes: usize) -> Result<()> {
    check_bytes(bytes)?;
    Ok(job::reserve(Use::Document, bytes)?)
}
