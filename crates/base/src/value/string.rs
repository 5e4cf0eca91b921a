//! Strings. One that is only set and read is a single block of bytes. A long one that is edited in parts is divided into
//! *pages*, so that an edit copies a page and the old value stays valid.
//!
//! The pages are the entries of a tree, each under its number. They exist only in memory: between nodes and on disk a string
//! is always its bytes, and replicas may hold the same string in different ways.

use std::borrow::Cow;
use std::iter;
use std::ops::Range;
use std::sync::Arc;

use smallvec::smallvec;

use super::affix::{common_prefix, common_suffix};
use super::storage::{Either, Trees};
use super::tree::TreeBuilder;
use super::{Kind, Tree, TreeValue, Value, ValueRef, WrongType};

/// From this length on an edit divides a string into pages. A shorter one is copied in about a microsecond.
pub const PAGED_BYTES_MIN: usize = 32 << 10;
/// The length of each page but the last. With its number and its reference counts, a page takes 4 KiB.
const PAGE_BYTES: usize = 4076;
/// What [`Tree::byte_len`] counts for a page beside its bytes: its number, and two lengths.
const PAGE_OVERHEAD: usize = size_of::<u32>() + 2;

/// A borrowed string. Strings with the same bytes are equal.
#[derive(Clone, Copy, Debug)]
pub enum StringRef<'a> {
    /// It is in one piece.
    Block(&'a [u8]),
    /// It is divided into pages.
    Pages(&'a Tree),
}

impl<'a> StringRef<'a> {
    /// The empty string.
    pub const EMPTY: Self = Self::Block(&[]);

    /// The number of its bytes.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Block(bytes) => bytes.len(),
            Self::Pages(pages) => pages.byte_len() - pages.len() * PAGE_OVERHEAD,
        }
    }

    /// Whether it has no bytes.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Its bytes, unless it is divided into pages. Then it is too long to be a number or a `HyperLogLog`.
    #[must_use]
    #[inline]
    pub fn as_block(self) -> Option<&'a [u8]> {
        if let Self::Block(bytes) = self { Some(bytes) } else { None }
    }

    /// The byte at `position`; zero beyond the end.
    #[must_use]
    pub fn byte(self, position: usize) -> u8 {
        let byte = match self {
            Self::Block(bytes) => bytes.get(position),
            Self::Pages(pages) => {
                pages.get_at(position / PAGE_BYTES).and_then(|(_, page)| page.get(position % PAGE_BYTES))
            }
        };
        byte.copied().unwrap_or(0)
    }

    /// The bytes at those of `positions` that exist, in the pieces in which they are kept.
    pub fn parts(self, positions: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let end = positions.end.min(self.len());
        let start = positions.start.min(end);
        match self {
            Self::Block(bytes) => Either::Flat(iter::once(&bytes[start..end])),
            Self::Pages(pages) => {
                let numbers = start / PAGE_BYTES..end.div_ceil(PAGE_BYTES);
                Either::Tree(pages.range(numbers.clone()).zip(numbers).map(move |((_, page), number)| {
                    let first = number * PAGE_BYTES;
                    &page[start.saturating_sub(first)..page.len().min(end - first)]
                }))
            }
        }
    }

    /// The same in one piece, which is a copy unless it is kept so.
    #[must_use]
    pub fn slice(self, positions: Range<usize>) -> Cow<'a, [u8]> {
        let (len, mut parts) = (positions.len().min(self.len()), self.parts(positions));
        match (parts.next(), parts.next()) {
            (Some(first), Some(second)) => {
                let mut bytes = Vec::with_capacity(len);
                [first, second].into_iter().chain(parts).for_each(|part| bytes.extend_from_slice(part));
                Cow::Owned(bytes)
            }
            (only, _) => Cow::Borrowed(only.unwrap_or_default()),
        }
    }

    /// All its bytes in one piece.
    #[must_use]
    pub fn to_bytes(self) -> Cow<'a, [u8]> {
        self.slice(0..self.len())
    }

    /// Whether it has `bytes` at `position`.
    fn has_at(self, position: usize, mut bytes: &[u8]) -> bool {
        self.parts(position..position + bytes.len()).all(|part| bytes.split_off(..part.len()) == Some(part))
            && bytes.is_empty()
    }

    /// The ascending ranges in which it differs from `base` or goes beyond it, until these exceed `max_bytes`. `None` then, and
    /// unless it is divided into pages and at least as long. Pages that both share are not looked at.
    pub(super) fn changed_ranges(self, base: Self, max_bytes: usize) -> Option<Vec<Range<usize>>> {
        let Self::Pages(pages) = self else { return None };
        self.len().checked_sub(base.len())?;
        let unshared: Vec<Range<usize>> = match base {
            Self::Pages(base) => {
                pages.splices_from(base, usize::MAX)?.into_iter().map(|splice| splice.inserted).collect()
            }
            Self::Block(_) => iter::once(0..pages.len()).collect(),
        };
        let (mut ranges, mut bytes_left) = (Vec::<Range<usize>>::new(), max_bytes);
        for (number, (_, page)) in unshared.into_iter().flat_map(|numbers| numbers.clone().zip(pages.range(numbers))) {
            let first = number * PAGE_BYTES;
            let old = base.slice(first..first + PAGE_BYTES);
            let prefix = common_prefix(&old, page);
            let suffix = if old.len() == page.len() { common_suffix(&old[prefix..], &page[prefix..]) } else { 0 };
            let changed = first + prefix..first + page.len() - suffix;
            bytes_left = bytes_left.checked_sub(changed.len())?;
            match ranges.last_mut() {
                _ if changed.is_empty() => {}
                Some(last) if last.end == changed.start => last.end = changed.end,
                _ => ranges.push(changed),
            }
        }
        Some(ranges)
    }
}

impl PartialEq for StringRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (*self, *other) {
            (Self::Pages(one), Self::Pages(other)) => one == other,
            (Self::Block(bytes), string) | (string, Self::Block(bytes)) => {
                string.len() == bytes.len() && string.has_at(0, bytes)
            }
        }
    }
}

impl Eq for StringRef<'_> {}

/// A string that is changed in parts. It is borrowed until it is written to.
#[derive(Debug)]
pub struct StringEditor<'a>(Edited<'a>);

#[derive(Debug)]
enum Edited<'a> {
    Block(Cow<'a, [u8]>),
    Pages(Trees<'a>),
}

impl<'a> StringEditor<'a> {
    /// Opens a string; a missing one is empty.
    ///
    /// # Errors
    /// The value is a collection.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Ok(Self(match value {
            None => Edited::Block(Cow::Borrowed(&[])),
            Some(ValueRef::String(bytes)) => Edited::Block(Cow::Borrowed(bytes)),
            Some(ValueRef::Tree(value)) if value.kind == Kind::String => Edited::Pages(Trees::Borrowed(value)),
            Some(ValueRef::Flat(_) | ValueRef::Tree(_) | ValueRef::Packed(_)) => return Err(WrongType),
        }))
    }

    /// Opens pages that are changed where they are.
    ///
    /// # Errors
    /// The value is a collection.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        (value.kind == Kind::String).then_some(Self(Edited::Pages(Trees::InPlace(value)))).ok_or(WrongType)
    }

    /// The string as it is now.
    #[must_use]
    pub fn get(&self) -> StringRef<'_> {
        match &self.0 {
            Edited::Block(bytes) => StringRef::Block(bytes),
            Edited::Pages(trees) => StringRef::Pages(trees.get(0)),
        }
    }

    /// How many bytes are copied or filled in by the first write that reaches up to `end`, beside its own pages.
    #[must_use]
    pub fn bytes_to_copy(&self, end: usize) -> usize {
        match &self.0 {
            Edited::Block(bytes) => bytes.len().max(end),
            Edited::Pages(_) => end.saturating_sub(self.get().len()),
        }
    }

    /// Writes `bytes` at `position`. A gap between the end of the string and that position is filled with zeros.
    pub fn write(&mut self, position: usize, bytes: &[u8]) {
        let (end, len) = (position + bytes.len(), self.get().len());
        match &mut self.0 {
            _ if bytes.is_empty() && end <= len => {}
            Edited::Block(block) if end.max(len) < PAGED_BYTES_MIN => {
                if let Cow::Borrowed(borrowed) = *block {
                    *block = Cow::Owned(Vec::with_capacity(end.max(len)));
                    block.to_mut().extend_from_slice(borrowed);
                }
                write_to_block(block.to_mut(), position, bytes);
            }
            Edited::Block(block) => {
                let mut builder = TreeBuilder::default();
                block.chunks(PAGE_BYTES).enumerate().for_each(|(number, page)| builder.push((&key_of(number), page)));
                let value = TreeValue { kind: Kind::String, trees: smallvec![builder.finish()] };
                self.0 = Edited::Pages(Trees::Owned(Arc::new(value)));
                self.write(position, bytes);
            }
            Edited::Pages(trees) => write_to_pages(trees.get_mut(0), len, position, bytes),
        }
    }

    /// The new value.
    #[must_use]
    pub fn into_value(self) -> Value {
        match self.0 {
            Edited::Block(bytes) => bytes.into_owned().into(),
            Edited::Pages(trees) => trees.into_value(),
        }
    }
}

fn key_of(number: usize) -> [u8; size_of::<u32>()] {
    u32::try_from(number).expect("a string is far shorter than 16 TB").to_be_bytes()
}

fn write_to_block(block: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    block.resize(end.max(block.len()), 0);
    block[position..end].copy_from_slice(bytes);
}

/// Writes to a string of `len` bytes.
fn write_to_pages(pages: &mut Tree, len: usize, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    for number in position.min(len) / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
        let first = number * PAGE_BYTES;
        let in_page = |position: usize| position.clamp(first, first + PAGE_BYTES) - first;
        let in_bytes = |at: usize| at.clamp(position, end) - position;
        let written = &bytes[in_bytes(first)..in_bytes(first + PAGE_BYTES)];
        if first + in_page(end) <= len
            && let Some(page) = pages.value_mut_at(number)
        {
            page[in_page(position)..in_page(end)].copy_from_slice(written);
            continue;
        }
        let mut page = Vec::with_capacity(PAGE_BYTES);
        page.extend_from_slice(pages.get_at(number).map_or(&[], |(_, page)| page));
        write_to_block(&mut page, in_page(position), written);
        match number < pages.len() {
            true => pages.replace_at(number, &key_of(number), &page),
            false => pages.insert_at(number, &key_of(number), &page),
        }
    }
}
