//! Reads the entries of a valid block through a window, so that loading a large value takes little more than its own memory.

use std::io;
use std::ops::Range;

use ringkv_base::record::Record;
use ringkv_base::value::{DecodeError, TreeDecoder, Value};
use ringkv_base::version::Version;
use ringkv_store::{Body, Entry, NewRecord, ValueHead};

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
        take_entries(window, &unread, &mut visit, |_| true);
        if unread.len() == 0 {
            return if window.is_empty() { Ok(()) } else { Err(ReadError::Invalid) };
        }
        let mut input = &window[..];
        let Some(head) = ValueHead::decode(&mut input).filter(|head| head.value_bytes > READ_BYTES) else {
            // Any other entry has to fit into the window, which doubles until it does.
            unread.read(window.len().max(READ_BYTES), window)?;
            continue;
        };
        let ValueHead { version, expires_at, is_string, value_bytes, .. } = head;
        let key = head.key.to_vec();
        // The value is read again from its first byte.
        unread.range.start -= input.len() as u64;
        let bytes = unread.split_off(value_bytes)?;
        window.clear();
        unread.read(READ_BYTES, window)?;
        // After a RENAME, the former key has the same value. It goes first, so that both are not in memory together.
        take_entries(window, &unread, &mut visit, |entry| deletes_other_key(entry, &key));
        let value = if is_string { bytes.into_string()? } else { bytes.into_trees()? };
        visit(Item::Decoded(Record::new(&key, Some((&value).into()), expires_at), version));
    }
}

/// Takes entries from the front of `window`, which ends where `unread` begins, for as long as they are complete and `is_wanted`.
fn take_entries(
    window: &mut Vec<u8>,
    unread: &Unread<'_>,
    visit: &mut impl FnMut(Item<'_>),
    is_wanted: impl Fn(&Entry<'_>) -> bool,
) {
    let mut input = &window[..];
    let mut taken = 0;
    while let Some(entry) = Entry::decode(&mut input).filter(&is_wanted) {
        visit(Item::Entry(entry, unread.range.start - input.len() as u64));
        taken = window.len() - input.len();
    }
    window.drain(..taken);
}

fn deletes_other_key(entry: &Entry<'_>, own_key: &[u8]) -> bool {
    matches!(*entry, Entry::Removed { key } | Entry::Record { key, body: Body::Tombstone, .. } if key != own_key)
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
