//! Blocks: the units in which files are written and checked. A block counts whole or not at all.
//!
//! | bytes | field, little endian |
//! |---|---|
//! | 4 | `RKVB` |
//! | 8 | the length of the payload |
//! | 8 | how many bytes of the file were synced when the block was written |
//! | 4 | CRC-32C of the payload |
//! | 4 | CRC-32C of the file's number, the block's offset, and the fields above |
//!
//! The last checksum keeps a block from being believed anywhere else, such as within a client's value. The synced length
//! tells damage from a torn tail: a power cut can tear only what was not synced.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};
use ringkv_store::{EntryBuffer, Pieces};

use super::File;

const MAGIC: &[u8; 4] = b"RKVB";
pub(super) const HEAD_BYTES: usize = 28;
/// How much is read at a time in search of the next valid block.
const SEARCH_BYTES: usize = 64 << 10;
/// A payload up to this size is copied behind its head, which saves a system call.
const JOINED_BYTES_MAX: usize = 16 << 10;
/// A longer payload is read twice and in pieces of this size: for its checksum, and then for its entries.
pub(super) const READ_BYTES: usize = 1 << 20;

fn head_checksum(number: u64, offset: u64, fields: &[u8]) -> [u8; 4] {
    crc32c_append(crc32c([number.to_le_bytes(), offset.to_le_bytes()].as_flattened()), fields).to_le_bytes()
}

/// Appends blocks to a new file. It must not be used after an error. A clone can sync what has been appended so far.
#[derive(Clone)]
pub(super) struct BlockWriter {
    pub(super) file: Arc<dyn File>,
    pub(super) number: u64,
    /// Where the last complete block ends, and how much follows it.
    pub(super) bytes: u64,
    open_bytes: u64,
    pub(super) synced_bytes: u64,
}

impl BlockWriter {
    pub(super) fn new(file: Box<dyn File>, number: u64) -> Self {
        Self { file: file.into(), number, bytes: 0, open_bytes: 0, synced_bytes: 0 }
    }

    pub(super) fn append(&mut self, payload: &[u8]) -> io::Result<()> {
        let (joined, rest) = payload.split_at(if payload.len() <= JOINED_BYTES_MAX { payload.len() } else { 0 });
        self.write_head(payload.len(), crc32c(payload), joined)?;
        self.write(rest)?;
        self.end_block();
        Ok(())
    }

    /// Appends one block of entries, which may be taken from their buffer.
    pub(super) fn append_entries(&mut self, entries: &mut EntryBuffer) -> io::Result<()> {
        let Some(mut block) = entries.take_pieces().map(LargeBlock::new) else { return self.append(&entries.tail) };
        while !block.is_written() {
            block.advance(self)?;
        }
        Ok(())
    }

    /// Begins a block, and writes the first bytes of its payload.
    fn write_head(&mut self, payload_bytes: usize, checksum: u32, first: &[u8]) -> io::Result<()> {
        let mut block = Vec::with_capacity(HEAD_BYTES + first.len());
        block.extend(MAGIC);
        block.extend((payload_bytes as u64).to_le_bytes());
        block.extend(self.synced_bytes.to_le_bytes());
        block.extend(checksum.to_le_bytes());
        block.extend(head_checksum(self.number, self.bytes, &block));
        block.extend(first);
        self.write(&block)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.append(bytes)?;
        self.open_bytes += bytes.len() as u64;
        Ok(())
    }

    fn end_block(&mut self) {
        self.bytes += std::mem::take(&mut self.open_bytes);
    }

    /// How much has been appended, also of a block that is not complete.
    pub(super) fn written_bytes(&self) -> u64 {
        self.bytes + self.open_bytes
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.synced_bytes < self.written_bytes() {
            self.file.sync()?;
            self.synced_bytes = self.written_bytes();
        }
        Ok(())
    }
}

/// A block with large values, while it is written. Its checksum stands before them, so they are encoded twice.
pub(super) struct LargeBlock {
    /// What the checksum does not cover yet; `None` once the head is written.
    unchecked: Option<Pieces>,
    checksum: u32,
    unwritten: Pieces,
}

impl LargeBlock {
    pub(super) fn new(pieces: Pieces) -> Self {
        Self { unchecked: Some(pieces.clone()), checksum: 0, unwritten: pieces }
    }

    pub(super) fn is_written(&self) -> bool {
        self.unwritten.remaining() == 0
    }

    /// Does the work of one piece. Nothing else may be appended to `file` until the block is written.
    pub(super) fn advance(&mut self, file: &mut BlockWriter) -> io::Result<()> {
        if let Some(piece) = self.unchecked.as_mut().and_then(Pieces::next) {
            self.checksum = crc32c_append(self.checksum, &piece);
        } else if self.unchecked.take().is_some() {
            file.write_head(self.unwritten.remaining(), self.checksum, &[])?;
        } else if let Some(piece) = self.unwritten.next() {
            file.write(&piece)?;
        }
        if self.is_written() {
            file.end_block();
        }
        Ok(())
    }
}

/// A valid block.
#[derive(Clone, Copy)]
pub(super) struct Block {
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) synced_bytes: u64,
}

impl Block {
    /// Where its payload is in the file.
    pub(super) fn payload(self) -> Range<u64> {
        self.begin + HEAD_BYTES as u64..self.end
    }
}

/// Reads the blocks of a file. It allocates no more than the file has bytes.
pub(super) struct BlockReader {
    pub(super) file: Arc<dyn File>,
    number: u64,
    /// Nothing is read from here on.
    pub(super) limit: u64,
    /// The payload of the block that was returned last, up to [`READ_BYTES`].
    pub(super) payload: Vec<u8>,
    /// The first error of the disk. What it cannot read counts as invalid.
    pub(super) error: Option<io::Error>,
}

impl BlockReader {
    pub(super) fn new(file: Box<dyn File>, number: u64) -> io::Result<Self> {
        Ok(Self { limit: file.size()?, file: file.into(), number, payload: Vec::new(), error: None })
    }

    /// The block at `begin`, if it is valid.
    pub(super) fn block_at(&mut self, begin: u64) -> Option<Block> {
        let payload_at = self.read(begin, HEAD_BYTES as u64)?;
        let (fields, checksum) = self.payload.split_last_chunk()?;
        if *checksum != head_checksum(self.number, begin, fields) {
            return None;
        }
        let (&length, rest) = fields.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (&synced_bytes, rest) = rest.split_first_chunk()?;
        let checksum = u32::from_le_bytes(*rest.first_chunk()?);
        let end = payload_at.checked_add(u64::from_le_bytes(length))?;
        let block = Block { begin, end, synced_bytes: u64::from_le_bytes(synced_bytes) };
        (self.read_payload(block.payload())? == checksum).then_some(block)
    }

    /// Returns the checksum of a payload, and keeps its first piece.
    fn read_payload(&mut self, Range { start, end }: Range<u64>) -> Option<u32> {
        let piece_bytes = |offset: u64| (end - offset).min(READ_BYTES as u64);
        let mut offset = self.read(start, piece_bytes(start))?;
        let first = std::mem::take(&mut self.payload);
        let mut checksum = crc32c(&first);
        while offset < end {
            offset = self.read(offset, piece_bytes(offset))?;
            checksum = crc32c_append(checksum, &self.payload);
        }
        self.payload = first;
        Some(checksum)
    }

    /// The first valid block that begins at `from` or later.
    pub(super) fn find(&mut self, from: u64) -> Option<Block> {
        self.block_at(from).or_else(|| {
            (from..self.limit).step_by(SEARCH_BYTES - MAGIC.len()).find_map(|window| {
                self.read(window, (self.limit - window).min(SEARCH_BYTES as u64))?;
                let candidates: Vec<usize> = memchr::memmem::find_iter(&self.payload, MAGIC).collect();
                candidates.into_iter().find_map(|at| self.block_at(window + at as u64))
            })
        })
    }

    /// Whether a later block says that the byte at `offset` had been synced.
    pub(super) fn was_synced(&mut self, offset: u64) -> bool {
        let mut from = offset;
        while let Some(block) = self.find(from) {
            if block.synced_bytes > offset {
                return true;
            }
            from = block.end;
        }
        false
    }

    /// Reads a range into `payload` and returns its end.
    fn read(&mut self, offset: u64, length: u64) -> Option<u64> {
        let end = offset.checked_add(length).filter(|&end| end <= self.limit)?;
        self.payload.resize(usize::try_from(length).ok()?, 0);
        if let Err(error) = self.file.read(offset, &mut self.payload) {
            self.error.get_or_insert(error);
            return None;
        }
        Some(end)
    }
}
