//! Whole values as bytes, for other nodes and for the disk. Bytes that were once written must be read for ever.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::flat::Flat;
use super::wire::{self, Reader, TREE, ensure};
use super::{DecodeError, Kind, Tree, TreeValue, Value, ValueRef, members, set, sorted_set, stream};

/// More trees than any kind has.
const MAX_TREES: usize = 16;
const INVALID_ENTRIES: &str = "the entries do not fit the type of the collection";

impl ValueRef<'_> {
    /// Appends the bytes of the value. Those of a collection tell its kind; that a value is a string must be told
    /// beside them.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::String(bytes) | Self::Flat(bytes) => out.extend_from_slice(bytes),
            Self::Tree(value) => {
                // A length of 128 or more takes more bytes than `byte_len` counts, and so do the numbers of entries.
                out.reserve(self.byte_len() + self.byte_len() / 128 + 64);
                out.push(TREE | wire::tag_of(value.kind));
                wire::put_number(out, value.trees.len());
                value.trees.iter().for_each(|tree| wire::put_entries(out, tree.iter()));
            }
        }
    }
}

impl Value {
    /// Reads what [`ValueRef::encode`] wrote of a collection, into the same representation.
    ///
    /// # Errors
    /// If the bytes are malformed, or the entries break a rule of their kind.
    pub fn decode_collection(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader(&bytes);
        let tag = reader.byte()?;
        if tag & TREE == 0 {
            ensure(is_valid_flat(&Flat::parse(&bytes)?), INVALID_ENTRIES)?;
            return Ok(Self::Flat(bytes));
        }
        let kind = wire::kind_of(tag & !TREE).ok_or(DecodeError("the type of the collection is unknown"))?;
        let count = reader.number()?;
        ensure(count <= MAX_TREES, "the collection has too many trees")?;
        let mut value = TreeValue::new(kind, count);
        for tree in &mut value.trees {
            *tree = (0..reader.number()?).map(|_| Ok((reader.bytes()?, reader.bytes()?))).collect::<Result<_, _>>()?;
        }
        reader.finish()?;
        ensure(are_valid_trees(&value), INVALID_ENTRIES)?;
        Ok(Self::Tree(Arc::new(value)))
    }
}

fn is_valid_flat(flat: &Flat<'_>) -> bool {
    let is_distinct = || {
        let mut keys: SmallVec<[&[u8]; 32]> = flat.iter().map(|(key, _)| key).collect();
        keys.sort_unstable();
        keys.is_sorted_by(|a, b| a < b)
    };
    match flat.kind() {
        Kind::Hash => is_distinct(),
        Kind::List => !flat.is_compact(),
        Kind::Set => set::is_valid_flat(flat) && is_distinct(),
        Kind::SortedSet => sorted_set::is_valid_flat(flat) && is_distinct(),
        Kind::String | Kind::Stream => false,
    }
}

fn are_valid_trees(value: &TreeValue) -> bool {
    let ascends = |tree: &Tree| tree.iter().is_sorted_by(|a, b| a.0 < b.0);
    let is_by_member =
        |tree: &Tree| !tree.is_empty() && ascends(tree) && tree.iter().all(|(key, _)| members::is_key(key));
    match (value.kind, value.trees.as_slice()) {
        (Kind::Hash, [tree]) => is_by_member(tree),
        (Kind::List, [tree]) => !tree.is_empty() && tree.iter().all(|(key, _)| key.is_empty()),
        (Kind::Set, [tree]) => is_by_member(tree) && tree.iter().all(|(_, value)| value.is_empty()),
        (Kind::SortedSet, [by_member, by_score]) => {
            is_by_member(by_member) && ascends(by_score) && sorted_set::trees_agree(by_member, by_score)
        }
        (Kind::Stream, trees) => trees.iter().all(ascends) && stream::is_valid(value),
        _ => false,
    }
}
