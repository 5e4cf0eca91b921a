//! The parts that all byte formats of values are made of: the tag, numbers, byte strings and entries.

use super::{DecodeError, Kind};

/// A key and its value.
pub(crate) type Entry<'a> = (&'a [u8], &'a [u8]);

/// In a tag: the collection is a [`super::TreeValue`].
pub(super) const TREE: u8 = 0x80;
/// In a tag: Redis would hold this flat collection as a listpack or an intset.
pub(super) const COMPACT: u8 = 0x40;

pub(super) const TRUNCATED: DecodeError = DecodeError("the bytes end too early");

/// The first byte of an encoded collection, without its flags.
pub(super) const fn tag_of(kind: Kind) -> u8 {
    match kind {
        Kind::String => 0,
        Kind::Hash => 1,
        Kind::List => 2,
        Kind::Set => 3,
        Kind::SortedSet => 4,
        Kind::Stream => 5,
        Kind::Json => 6,
    }
}

/// The kind of collection that a tag without flags stands for.
pub(super) fn kind_of(tag: u8) -> Option<Kind> {
    Kind::ALL.iter().copied().find(|&kind| tag_of(kind) == tag && kind != Kind::String)
}

/// Appends an unsigned LEB128 number.
#[inline]
pub fn put_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// How many bytes [`put_number`] appends.
pub(super) fn number_len(number: usize) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// Appends a length and as many bytes.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends the number of entries, and the entries.
pub(super) fn put_entries<'a>(out: &mut Vec<u8>, entries: impl ExactSizeIterator<Item = Entry<'a>>) {
    put_number(out, entries.len());
    entries.for_each(|entry| put_entry(out, entry));
}

pub(super) fn put_entry(out: &mut Vec<u8>, (key, value): Entry<'_>) {
    put_bytes(out, key);
    put_bytes(out, value);
}

pub(super) fn ensure(condition: bool, otherwise: &'static str) -> Result<(), DecodeError> {
    if condition { Ok(()) } else { Err(DecodeError(otherwise)) }
}

/// The bytes that have not been read yet.
#[derive(Clone, Copy)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.0.split_off_first().copied().ok_or(TRUNCATED)
    }

    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        self.0.split_off(..len).ok_or(TRUNCATED)
    }

    /// Consumes a variable-length integer with seven bits in each byte.
    ///
    /// # Errors
    /// The input is truncated, or the number is malformed or too large.
    #[inline]
    pub fn number(&mut self) -> Result<usize, DecodeError> {
        match self.byte()? {
            small @ ..0x80 => Ok(small.into()),
            first => self.long_number(first),
        }
    }

    fn long_number(&mut self, first: u8) -> Result<usize, DecodeError> {
        let mut number = usize::from(first & 0x7f);
        for shift in (7..usize::BITS - 7).step_by(7) {
            let byte = self.byte()?;
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return ensure(byte != 0, "a number is not in its shortest form").map(|()| number);
            }
        }
        Err(DecodeError("a number is too large"))
    }

    /// Consumes a length-prefixed byte string, without copying it.
    ///
    /// # Errors
    /// The length is invalid, or the input is truncated.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.number()?;
        self.take(len)
    }

    pub(super) fn finish(self) -> Result<(), DecodeError> {
        ensure(self.0.is_empty(), "there are bytes after the end")
    }
}
