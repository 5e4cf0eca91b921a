//! A leaf of the tree: entries packed into one allocation of 1 KB.
//!
//! A short entry is the length of its key, the length of its value, the key and the value. A long one lives in an
//! allocation of its own, which copies of the leaf share; in its place stand [`LONG`] and the prefix of its key.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use super::Entry;
use crate::value::affix::{common_prefix, common_suffix};
use crate::value::allocation::{ARC_BYTES, allocated};
use crate::value::wire::number_len;

/// With the other fields and the reference count, a leaf takes 1024 bytes.
const CAPACITY: usize = 976;
/// Bounds the linear search in a leaf of tiny entries.
const MAX_ENTRIES: usize = 128;
/// The two lengths before a short entry.
const HEADER: usize = 2;
/// A quarter of a leaf, so that any entry fits into either part of a leaf that was split.
const MAX_SHORT: usize = CAPACITY / 4;
/// The first byte of the placeholder of a long entry.
const LONG: u8 = u8::MAX;
/// A placeholder is padded, which bounds the reference counts that copying a leaf touches.
const PLACEHOLDER: usize = 24;

/// The first eight bytes of a key, padded with zeros. If the prefixes of two keys differ, they are ordered as the keys
/// are.
pub(super) fn prefix(key: &[u8]) -> u64 {
    u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 8];
        padded[..key.len()].copy_from_slice(key);
        padded
    }))
}

/// The header of an entry, if it is short.
fn short_header((key, value): Entry<'_>) -> Option<[u8; HEADER]> {
    let header = [u8::try_from(key.len()).ok()?, u8::try_from(value.len()).ok()?];
    (HEADER + key.len() + value.len() <= MAX_SHORT).then_some(header)
}

fn packed_len(entry: Entry<'_>) -> usize {
    short_header(entry).map_or(PLACEHOLDER, |_| HEADER + entry.0.len() + entry.1.len())
}

#[derive(Clone)]
struct LongEntry {
    key_len: usize,
    bytes: Arc<[u8]>,
}

/// Where an entry begins.
#[derive(Clone, Copy, Default)]
struct Cursor {
    offset: usize,
    /// The number of long entries before it.
    long: usize,
}

#[derive(Clone)]
pub(super) struct Leaf {
    len: u8,
    /// The short entries whose key or value has a length of two bytes in LEB128.
    wide: u8,
    used: usize,
    /// In the order of their placeholders.
    long: Vec<LongEntry>,
    packed: [u8; CAPACITY],
}

impl Leaf {
    const EMPTY: Self = Self { len: 0, wide: 0, used: 0, long: Vec::new(), packed: [0; CAPACITY] };

    pub(super) fn of(entry: Entry<'_>) -> Self {
        let mut leaf = Self::EMPTY;
        leaf.insert(0, entry);
        leaf
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    /// The number of its entries, and their size, the size of their encoding and their memory as a tree counts them.
    pub(super) fn sizes(&self) -> [usize; 4] {
        let mut byte_len = self.used;
        let mut encoded_len = self.used + usize::from(self.wide);
        let mut memory_len = allocated(size_of::<Self>()) + self.long.capacity() * size_of::<LongEntry>();
        for LongEntry { key_len, bytes } in &self.long {
            byte_len += HEADER + bytes.len() - PLACEHOLDER;
            encoded_len += number_len(*key_len) + number_len(bytes.len() - key_len) + bytes.len() - PLACEHOLDER;
            memory_len += allocated(ARC_BYTES + bytes.len());
        }
        [self.len(), byte_len, encoded_len, memory_len]
    }

    pub(super) fn first(&self) -> Entry<'_> {
        self.entry(Cursor::default())
    }

    pub(super) fn first_prefix(&self) -> u64 {
        self.prefix(Cursor::default())
    }

    pub(super) fn entries_from(&self, index: usize) -> Entries<'_> {
        Entries { leaf: self, at: self.seek(index) }
    }

    /// The number of keys below `key`, and the value of `key`.
    pub(super) fn search(&self, key: &[u8]) -> (usize, Option<&[u8]>) {
        let (wanted, mut at) = (prefix(key), Cursor::default());
        for index in 0..self.len() {
            match self.prefix(at).cmp(&wanted).then_with(|| self.entry(at).0.cmp(key)) {
                Ordering::Less => at = self.step(at),
                Ordering::Equal => return (index, Some(self.entry(at).1)),
                Ordering::Greater => return (index, None),
            }
        }
        (self.len(), None)
    }

    pub(super) fn has_room_for(&self, entry: Entry<'_>) -> bool {
        self.len() < MAX_ENTRIES && self.used + packed_len(entry) <= CAPACITY
    }

    /// Replaces a short entry by one with the same lengths. False, and nothing has changed, if they are not such.
    pub(super) fn overwrite(&mut self, index: usize, entry @ (key, value): Entry<'_>) -> bool {
        let at = self.seek(index).offset;
        let (header, body) = self.packed[at..].split_at_mut(HEADER);
        let is_alike = short_header(entry).is_some_and(|lengths| lengths == *header);
        if is_alike {
            body[..key.len()].copy_from_slice(key);
            body[key.len()..][..value.len()].copy_from_slice(value);
        }
        is_alike
    }

    /// The value of an entry, to be changed where it is. A long entry is copied if another leaf shares it.
    pub(super) fn value_mut(&mut self, index: usize) -> &mut [u8] {
        let at = self.seek(index);
        if self.packed[at.offset] == LONG {
            let LongEntry { key_len, bytes } = &mut self.long[at.long];
            return &mut Arc::make_mut(bytes)[*key_len..];
        }
        let start = at.offset + HEADER + usize::from(self.packed[at.offset]);
        let end = self.step(at).offset;
        &mut self.packed[start..end]
    }

    /// Inserts an entry for which there is room.
    pub(super) fn insert(&mut self, index: usize, entry @ (key, value): Entry<'_>) {
        let (at, size) = (self.seek(index), packed_len(entry));
        self.packed.copy_within(at.offset..self.used, at.offset + size);
        let (header, body) = self.packed[at.offset..at.offset + size].split_at_mut(HEADER);
        if let Some(lengths) = short_header(entry) {
            header.copy_from_slice(&lengths);
            body[..key.len()].copy_from_slice(key);
            body[key.len()..].copy_from_slice(value);
        } else {
            header[0] = LONG;
            body[..8].copy_from_slice(&prefix(key).to_be_bytes());
            // Two copies of whole slices are many times quicker than one of an iterator, which goes byte by byte.
            let bytes = [key, value].concat().into();
            self.long.insert(at.long, LongEntry { key_len: key.len(), bytes });
        }
        self.used += size;
        self.len += 1;
        self.wide += u8::from(self.is_wide(at));
    }

    pub(super) fn remove(&mut self, indices: Range<usize>) {
        let start = self.seek(indices.start);
        let mut end = start;
        for _ in indices {
            self.len -= 1;
            self.wide -= u8::from(self.is_wide(end));
            end = self.step(end);
        }
        self.packed.copy_within(end.offset..self.used, start.offset);
        self.long.drain(start.long..end.long);
        self.used -= end.offset - start.offset;
    }

    /// Moves about half of the bytes of a full leaf into a new one.
    pub(super) fn split(&mut self) -> Self {
        let (mut at, mut kept, mut wide) = (Cursor::default(), 0, 0);
        while at.offset < self.used / 2 && kept + 1 < self.len {
            (at, kept, wide) = (self.step(at), kept + 1, wide + u8::from(self.is_wide(at)));
        }
        let mut right = Self {
            len: self.len - kept,
            wide: self.wide - wide,
            used: self.used - at.offset,
            long: self.long.split_off(at.long),
            ..Self::EMPTY
        };
        right.packed[..right.used].copy_from_slice(&self.packed[at.offset..self.used]);
        (self.len, self.wide, self.used) = (kept, wide, at.offset);
        right
    }

    pub(super) fn is_sparse(&self) -> bool {
        self.used <= CAPACITY / 2
    }

    pub(super) fn common_ends<'a>(&'a self, other: &'a Self) -> CommonEnds<'a> {
        let rests = |at| (Entries { leaf: self, at }, Entries { leaf: other, at });
        if !self.long.is_empty() || !other.long.is_empty() {
            let (first, last) = self.common_long_ends(other);
            let at = Cursor { offset: first * PLACEHOLDER, long: first };
            return CommonEnds { first, last, rests: rests(at) };
        }
        let (ours, theirs) = (&self.packed[..self.used], &other.packed[..other.used]);
        let (equal_bytes, mut at, mut first) = (common_prefix(ours, theirs), Cursor::default(), 0);
        while first < self.len() && self.step(at).offset <= equal_bytes {
            (at, first) = (self.step(at), first + 1);
        }
        let equal_bytes = common_suffix(&ours[at.offset..], &theirs[at.offset..]);
        let (rests, mut other_at, mut last) = (rests(at), at, self.len() - first);
        loop {
            match (self.used - at.offset).cmp(&(other.used - other_at.offset)) {
                Ordering::Equal if self.used - at.offset <= equal_bytes => return CommonEnds { first, last, rests },
                Ordering::Less => other_at = other.step(other_at),
                Ordering::Equal | Ordering::Greater => (at, last) = (self.step(at), last - 1),
            }
        }
    }

    /// How many long entries two leaves share at the beginning, and how many others at the end. Equal placeholders may stand for
    /// different entries, so nothing is known of a leaf that also has short ones.
    fn common_long_ends(&self, other: &Self) -> (usize, usize) {
        if self.long.len() < self.len() || other.long.len() < other.len() {
            return (0, 0);
        }
        let is_shared = |(ours, theirs): &(&LongEntry, &LongEntry)| Arc::ptr_eq(&ours.bytes, &theirs.bytes);
        let first = self.long.iter().zip(&other.long).take_while(is_shared).count();
        let last = self.long[first..].iter().rev().zip(other.long[first..].iter().rev()).take_while(is_shared).count();
        (first, last)
    }

    /// Whether both fit into one leaf that the next insertion would not split again.
    pub(super) fn can_merge(&self, right: &Self) -> bool {
        self.used + right.used <= CAPACITY * 3 / 4 && self.len() + right.len() <= MAX_ENTRIES * 3 / 4
    }

    pub(super) fn append(&mut self, right: &Self) {
        self.packed[self.used..self.used + right.used].copy_from_slice(&right.packed[..right.used]);
        self.long.extend_from_slice(&right.long);
        self.used += right.used;
        self.len += right.len;
        self.wide += right.wide;
    }

    fn seek(&self, index: usize) -> Cursor {
        if index == self.len() {
            Cursor { offset: self.used, long: self.long.len() }
        } else if self.long.len() == self.len() {
            Cursor { offset: index * PLACEHOLDER, long: index }
        } else {
            (0..index).fold(Cursor::default(), |at, _| self.step(at))
        }
    }

    fn step(&self, Cursor { offset, long }: Cursor) -> Cursor {
        match self.packed[offset] {
            LONG => Cursor { offset: offset + PLACEHOLDER, long: long + 1 },
            key_len => {
                Cursor { offset: offset + HEADER + usize::from(key_len) + usize::from(self.packed[offset + 1]), long }
            }
        }
    }

    fn is_wide(&self, at: Cursor) -> bool {
        self.packed[at.offset] != LONG && self.packed[at.offset].max(self.packed[at.offset + 1]) >= 0x80
    }

    fn prefix(&self, at: Cursor) -> u64 {
        match self.packed[at.offset..].first_chunk::<{ HEADER + 8 }>() {
            Some(&[8..=LONG, _, ref first @ ..]) => u64::from_be_bytes(*first),
            _ => prefix(&self.packed[at.offset + HEADER..][..usize::from(self.packed[at.offset]).min(8)]),
        }
    }

    fn entry(&self, at: Cursor) -> Entry<'_> {
        match self.packed[at.offset] {
            LONG => self.long[at.long].bytes.split_at(self.long[at.long].key_len),
            key_len => self.packed[at.offset + HEADER..self.step(at).offset].split_at(key_len.into()),
        }
    }
}

/// What is certain to be the same in two leaves.
pub(super) struct CommonEnds<'a> {
    /// So many entries at the beginning, and so many of the others at the end.
    pub(super) first: usize,
    pub(super) last: usize,
    /// The entries of each leaf behind the first ones.
    pub(super) rests: (Entries<'a>, Entries<'a>),
}

/// The entries of a leaf from some index to its end.
#[derive(Clone)]
pub(super) struct Entries<'a> {
    leaf: &'a Leaf,
    at: Cursor,
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        (self.at.offset < self.leaf.used).then(|| {
            let entry = self.leaf.entry(self.at);
            self.at = self.leaf.step(self.at);
            entry
        })
    }
}
