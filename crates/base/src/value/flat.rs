//! A small collection as one block of bytes: a tag, the number of entries, and the entries.
//!
//! An entry of a hash or sorted set is two byte strings; one of a list or set is one, and its value reads as empty.
//! A document counts as one entry, which is all its text, without a length.

use std::borrow::Cow;
use std::ops::Range;

use super::tree::Entry;
use super::wire::{self, COMPACT, Reader, ensure};
use super::{DecodeError, Kind};

/// The tag and the number of entries.
pub(super) const HEADER: usize = 3;
/// The size limit of a compact collection, whose order clients can tell from that of a tree, and of a document.
pub(super) const MAX_COMPACT_BYTES: usize = 16 * 1024;
/// The size limit of any other flat collection: about a leaf, which is the least that a tree takes.
const MAX_BYTES: usize = 1024;
/// A hash of up to so many fields is searched quickly at any size, and often has a document as one value. So its size limit
/// is that from which on the leaf of a tree would add little.
pub(super) const SMALL_HASH_FIELDS: usize = 64;
pub(super) const SMALL_HASH_BYTES: usize = 8 * 1024;
/// The most that the lengths of an entry take.
const MAX_ENTRY_OVERHEAD: usize = 4;

/// Whether a compact collection certainly stays flat if a new entry brings it to this size.
pub(super) fn has_room_when_compact(bytes: usize) -> bool {
    bytes + MAX_ENTRY_OVERHEAD <= MAX_COMPACT_BYTES
}

#[derive(Clone, Debug)]
pub(super) struct Flat<'a>(Cow<'a, [u8]>);

/// Adjacent entries, or a place between two.
pub(super) struct Span {
    pub(super) positions: Range<usize>,
    bytes: Range<usize>,
}

impl<'a> Flat<'a> {
    /// The bytes of an empty collection.
    pub(super) const fn empty(kind: Kind) -> [u8; HEADER] {
        [wire::tag_of(kind) | if matches!(kind, Kind::List) { 0 } else { COMPACT }, 0, 0]
    }

    /// Borrows bytes that are known to be well formed.
    pub(super) fn open(bytes: &'a [u8]) -> Self {
        Self(Cow::Borrowed(bytes))
    }

    /// Takes bytes that are known to be well formed.
    pub(super) fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(Cow::Owned(bytes))
    }

    /// Borrows bytes if they have the layout of a flat collection. What the entries say is not checked.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let kind = wire::kind_of(reader.take(HEADER)?[0] & !COMPACT);
        ensure(kind.is_some_and(|kind| kind != Kind::Stream), "the type of the collection is unknown")?;
        let flat = Self::open(bytes);
        ensure(flat.len() > 0, "the collection is empty")?;
        ensure(bytes.len() <= MAX_COMPACT_BYTES, "the flat collection is too large")?;
        if kind == Some(Kind::Json) {
            return Ok(flat);
        }
        let has_values = flat.has_values();
        for _ in 0..flat.len() {
            read_entry(&mut reader, has_values)?;
        }
        reader.finish().map(|()| flat)
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_owned()
    }

    /// All bytes behind the header.
    pub(super) fn body(&self) -> &[u8] {
        &self.0[HEADER..]
    }

    pub(super) fn kind(&self) -> Kind {
        wire::kind_of(self.0[0] & !COMPACT).expect("the tag of a flat collection is checked when it is decoded")
    }

    pub(super) fn is_compact(&self) -> bool {
        self.0[0] & COMPACT != 0
    }

    pub(super) fn clear_compact(&mut self) {
        if self.is_compact() {
            self.0.to_mut()[0] &= !COMPACT;
        }
    }

    pub(super) fn len(&self) -> usize {
        u16::from_le_bytes([self.0[1], self.0[2]]).into()
    }

    fn has_values(&self) -> bool {
        match self.kind() {
            Kind::Hash | Kind::SortedSet => true,
            Kind::String | Kind::List | Kind::Set | Kind::Stream | Kind::Json => false,
        }
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter {
            reader: Reader(&self.0[HEADER..]),
            has_values: self.has_values(),
            remaining: self.len(),
            back: Vec::new(),
        }
    }

    /// The entries at those of `positions` that exist.
    pub(super) fn range(&self, positions: Range<usize>) -> Iter<'_> {
        let mut entries = self.iter();
        entries.advance(positions.start);
        entries.remaining = entries.remaining.min(positions.len());
        entries
    }

    /// Those of `positions` that exist.
    pub(super) fn span(&self, positions: Range<usize>) -> Span {
        let mut entries = self.iter();
        entries.advance(positions.start);
        let start = self.place_of(&entries);
        entries.advance(positions.len());
        let end = self.place_of(&entries);
        Span { positions: start.0..end.0, bytes: start.1..end.1 }
    }

    /// The entry of `key` and its value, or else the place after the last entry.
    pub(super) fn find(&self, key: &[u8]) -> (Span, Option<&[u8]>) {
        let mut entries = self.iter();
        loop {
            let start = self.place_of(&entries);
            let entry = entries.next();
            // Keys of one collection tend to differ at their ends, which saves most calls of `memcmp`.
            if entry.is_none_or(|(other, _)| other.last() == key.last() && other == key) {
                let end = self.place_of(&entries);
                return (Span { positions: start.0..end.0, bytes: start.1..end.1 }, entry.map(|(_, value)| value));
            }
        }
    }

    /// The position and the offset of the next of `entries`.
    fn place_of(&self, entries: &Iter<'_>) -> (usize, usize) {
        (self.len() - entries.remaining, self.0.len() - entries.reader.0.len())
    }

    /// Puts an entry in the place of `span`. Returns false, and changes nothing, if the collection would be too large.
    #[must_use]
    pub(super) fn try_put(&mut self, span: &Span, (key, value): Entry<'_>) -> bool {
        let added = MAX_ENTRY_OVERHEAD + key.len() + value.len();
        let len = self.len() - span.positions.len() + 1;
        if self.0.len() - span.bytes.len() + added > self.bytes_max(len) {
            return false;
        }
        let has_values = self.has_values();
        let size = |bytes: &[u8]| wire::number_len(bytes.len()) + bytes.len();
        self.splice(span, len, size(key) + if has_values { size(value) } else { 0 }, |bytes| {
            wire::put_bytes(bytes, key);
            if has_values {
                wire::put_bytes(bytes, value);
            }
        });
        true
    }

    /// The size limit with `len` entries.
    fn bytes_max(&self, len: usize) -> usize {
        if self.is_compact() {
            MAX_COMPACT_BYTES
        } else if self.kind() == Kind::Hash && len <= SMALL_HASH_FIELDS {
            SMALL_HASH_BYTES
        } else {
            MAX_BYTES
        }
    }

    pub(super) fn remove(&mut self, span: &Span) {
        if !span.positions.is_empty() {
            self.splice(span, self.len() - span.positions.len(), 0, |_| {});
        }
    }

    /// Replaces `span` by the `added` bytes that `write` appends, which leaves `len` entries. A block without spare room
    /// becomes a value without another allocation.
    fn splice(&mut self, span: &Span, len: usize, added: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::with_capacity(self.0.len() - span.bytes.len() + added);
        bytes.extend_from_slice(&self.0[..span.bytes.start]);
        write(&mut bytes);
        bytes.extend_from_slice(&self.0[span.bytes.end..]);
        bytes[1..HEADER].copy_from_slice(&len.to_le_bytes()[..2]);
        self.0 = Cow::Owned(bytes);
    }
}

#[inline]
fn read_entry<'a>(reader: &mut Reader<'a>, has_values: bool) -> Result<Entry<'a>, DecodeError> {
    Ok((reader.bytes()?, if has_values { reader.bytes()? } else { &[] }))
}

#[derive(Clone)]
pub(super) struct Iter<'a> {
    reader: Reader<'a>,
    has_values: bool,
    remaining: usize,
    /// The entries before the end. The bytes can only be read forwards, so the first step back reads them all.
    back: Vec<Entry<'a>>,
}

impl Iter<'_> {
    fn advance(&mut self, count: usize) {
        match count >= self.remaining {
            true => (self.reader, self.remaining) = (Reader(&[]), 0),
            false => self.take(count).for_each(drop),
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        read_entry(&mut self.reader, self.has_values).ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.remaining <= 1 {
            return self.next();
        }
        if self.back.is_empty() {
            self.back = self.clone().collect();
        }
        self.remaining -= 1;
        self.back.pop()
    }
}

impl ExactSizeIterator for Iter<'_> {}
