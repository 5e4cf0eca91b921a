//! Reads the entries of a valid block through a window, so that loading a large value takes little more than its own memory.

use std::io;
use std::ops::Range;

use ringkv_base::record::Record;
use ringkv_base::value::{DecodeError, TreeDecoder, Value};
use ringkv_base::version::Version;
use ringkv_store::{Entry, NewRecord, ValueHead};

use super::File;
use super::block::{Block, BlockReader, READ_BYTES};

/// What a block consists of.
pub(super) enum Item<'a> {
    /// An entry, and where it ends in the file.
    Entry(Entry<'a>, u64),
    /// A record whose value was decoded while it was read.
    Decoded(NewRecord<'a>, Version),
}

/// Why the rest of a block was not read.
pub(super) enum ReadError {
    /// The bytes are no entry.
    Invalid,
    /// The disk has failed.
    Io(io::Error),
}

impl From<DecodeError> for ReadError {
    fn from(_: DecodeError) -> Self {
        Self::Invalid
    }
}

/// Shows `visit` the entries of the block that `reader` has returned last.
pub(super) fn read_entries(
    reader: &mut BlockReader,
    block: Block,
    mut visit: impl FnMut(Item<'_>),
) -> Result<(), ReadError> {
    let window = &mut reader.payload;
    let mut unread = Unread { file: &*reader.file, range: block.payload().start + window.len() as u64..block.end };
    loop {
        let mut input = &window[..];
        let mut decoded = 0;
        while let Some(entry) = Entry::decode(&mut input) {
            visit(Item::Entry(entry, unread.range.start - input.len() as u64));
            decoded = window.len() - input.len();
        }
        window.drain(..decoded);
        if unread.len() == 0 {
            return if window.is_empty() { Ok(()) } else { Err(ReadError::Invalid) };
        }
        let mut input = &window[..];
        if let Some(head) = ValueHead::decode(&mut input).filter(|head| head.value_bytes > READ_BYTES) {
            // The value is read again from its first byte.
            unread.range.start -= input.len() as u64;
            let bytes = unread.split_off(head.value_bytes)?;
            let value = if head.is_string { bytes.into_string()? } else { bytes.into_trees()? };
            visit(Item::Decoded(Record::new(head.key, Some((&value).into()), head.expires_at), head.version));
            window.clear();
        }
        // Any other entry has to fit into the window, which doubles until it does.
        unread.read(window.len().max(READ_BYTES), window)?;
    }
}

/// A part of a file that is still to be read.
struct Unread<'a> {
    file: &'a dyn File,
    range: Range<u64>,
}

impl Unread<'_> {
    fn len(&self) -> usize {
        usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX)
    }

    /// Takes its first `len` bytes.
    fn split_off(&mut self, len: usize) -> Result<Self, ReadError> {
        if len > self.len() {
            return Err(ReadError::Invalid);
        }
        let start = self.range.start;
        self.range.start += len as u64;
        Ok(Self { file: self.file, range: start..self.range.start })
    }

    /// Appends up to `bytes_max` of its first bytes to `out`.
    fn read(&mut self, bytes_max: usize, out: &mut Vec<u8>) -> Result<(), ReadError> {
        let first = self.split_off(bytes_max.min(self.len()))?;
        let at = out.len();
        out.resize(at + first.len(), 0);
        self.file.read(first.range.start, &mut out[at..]).map_err(ReadError::Io)
    }

    fn into_string(mut self) -> Result<Value, ReadError> {
        let mut bytes = Vec::new();
        self.read(self.len(), &mut bytes)?;
        Ok(bytes.into())
    }

    fn into_trees(mut self) -> Result<Value, ReadError> {
        let mut bytes = Vec::new();
        self.read(READ_BYTES, &mut bytes)?;
        let mut decoder = TreeDecoder::new(&bytes)?;
        while self.len() > 0 {
            decoder.advance(&bytes)?;
            decoder.discard_decoded(&mut bytes);
            self.read(READ_BYTES, &mut bytes)?;
        }
        Ok(decoder.finish(&bytes)?)
    }
}
