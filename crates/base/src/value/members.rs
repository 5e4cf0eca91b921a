//! Finds the entries of a hash, set or sorted set by member, and scans them.
//!
//! The keys of their first tree are the CRC-32C of a member followed by the member. A scan cursor is such a checksum,
//! so it is good at every replica and across all writes. The function is part of the byte format and can never change.

use std::ops::Range;

use smallvec::SmallVec;

use super::Tree;
use super::flat::Flat;
use super::limits::Limit;
use super::storage::{Either, Storage, Trees};
use super::tree::Entry;

/// The index of the tree that is ordered by member.
pub(super) const BY_MEMBER: usize = 0;

/// A key of a tree, on the stack unless it is long.
pub(super) type Key = SmallVec<[u8; 128]>;

pub(super) fn join(prefix: &[u8], member: &[u8]) -> Key {
    let mut key = Key::from_slice(prefix);
    key.extend_from_slice(member);
    key
}

pub(super) fn key_of(member: &[u8]) -> Key {
    join(&crc32c::crc32c(member).to_be_bytes(), member)
}

/// The checksum and the member.
pub(super) fn split_key(key: &[u8]) -> (u32, &[u8]) {
    key.split_first_chunk().map_or((0, key), |(checksum, member)| (u32::from_be_bytes(*checksum), member))
}

pub(super) fn is_key(key: &[u8]) -> bool {
    key.split_first_chunk().is_some_and(|(checksum, member)| *checksum == crc32c::crc32c(member).to_be_bytes())
}

/// A flat hash or set as a tree, with one more entry.
pub(super) fn grow(flat: &Flat<'_>, entry: Entry<'_>) -> Storage<'static> {
    let mut trees = to_trees(flat);
    trees.get_mut(BY_MEMBER).insert(&key_of(entry.0), entry.1);
    Storage::Trees(trees)
}

/// A flat hash or set as a tree.
pub(super) fn to_trees(flat: &Flat<'_>) -> Trees<'static> {
    let mut trees = Trees::new(flat.kind(), 1);
    let tree = trees.get_mut(BY_MEMBER);
    for (member, value) in flat.iter() {
        tree.insert(&key_of(member), value);
    }
    trees
}

pub(super) fn get<'a>(storage: &'a Storage<'_>, member: &[u8]) -> Option<&'a [u8]> {
    match storage {
        Storage::Flat(flat) => flat.find(member).1,
        Storage::Trees(trees) => trees.get(BY_MEMBER).get(&key_of(member)),
    }
}

pub(super) fn remove(storage: &mut Storage<'_>, member: &[u8]) -> bool {
    match storage {
        Storage::Flat(flat) => {
            let (span, _) = flat.find(member);
            flat.remove(&span);
            !span.positions.is_empty()
        }
        Storage::Trees(trees) => trees.get_mut(BY_MEMBER).remove(&key_of(member)),
    }
}

pub(super) fn range<'a>(
    storage: &'a Storage<'_>,
    positions: Range<usize>,
) -> impl ExactSizeIterator<Item = Entry<'a>> + Clone + use<'a> {
    match storage {
        Storage::Flat(flat) => Either::Flat(flat.range(positions)),
        Storage::Trees(trees) => {
            Either::Tree(trees.get(BY_MEMBER).range(positions).map(|(key, value)| (split_key(key).1, value)))
        }
    }
}

/// Whether a collection has at most `entries_max` entries, which all `fit`.
pub(super) fn is_within(storage: &Storage<'_>, entries_max: &Limit, fit: impl Fn(Entry<'_>) -> bool) -> bool {
    storage.len() <= entries_max.get() && range(storage, 0..storage.len()).all(fit)
}

/// The next cursor, which is zero at the end, and the positions of a page of about `count` entries. A flat collection
/// is one page. So is one that Redis would pack, because clients rely on that.
pub(super) fn page(
    storage: &Storage<'_>,
    cursor: u64,
    count: usize,
    is_packed_in_redis: impl Fn() -> bool,
) -> (u64, Range<usize>) {
    match storage {
        Storage::Flat(flat) => (0, 0..flat.len()),
        Storage::Trees(_) if cursor == 0 && is_packed_in_redis() => (0, 0..storage.len()),
        Storage::Trees(trees) => {
            let tree = trees.get(BY_MEMBER);
            let start = position_of(tree, cursor);
            let Some((last, _)) = tree.get_at(start.saturating_add(count.saturating_sub(1))) else {
                return (0, start..tree.len());
            };
            // Members with equal checksums are on the same page.
            let next = u64::from(split_key(last).0) + 1;
            let end = position_of(tree, next);
            (if end == tree.len() { 0 } else { next }, start..end)
        }
    }
}

fn position_of(tree: &Tree, cursor: u64) -> usize {
    u32::try_from(cursor).map_or(tree.len(), |checksum| tree.lower_bound(&checksum.to_be_bytes()))
}
