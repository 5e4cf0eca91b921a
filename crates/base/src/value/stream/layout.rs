//! How a stream is laid out in four trees. The layout is sent to other nodes and written to disk, so every later
//! release must be able to read it.
//!
//! A number has 64 bits and is big-endian, so that keys sort by their numbers. An ID is two numbers, a time is
//! milliseconds since 1970, and a name is the rest of its key or value. Groups and consumers get numbers from one
//! counter, so that pending entries do not repeat their names. One name of a consumer is reserved (`pending.rs`).
//!
//! | tree | key | value |
//! |---|---|---|
//! | 0, entries | ID | fields and their values in turn, each after its length in LEB128 |
//! | 1, directory | 0 | last ID, highest deleted ID, entries added; all 0 if the record is missing |
//! | | 1 | the next number for a group or consumer, whose highest bit is [`UNALIGNED`]; 0 if the record is missing |
//! | | 2, name | group, last delivered ID, entries read (all bits set if unknown) |
//! | | 3, group, name | consumer, time when it was last seen |
//! | | 4, consumer | name |
//! | 2, pending entries | group, ID | consumer, time of the last delivery, number of deliveries |
//! | 3, their index by consumer | consumer, ID | empty |
//!
//! A whole value is validated when it is decoded, but the result of a delta is not. So reading never relies on the
//! shape of a record: a missing number reads as 0, and a missing name as empty.

use std::ops::{Range, RangeInclusive};

use smallvec::SmallVec;

use super::StreamId;
use crate::value::Tree;

pub(super) const ENTRIES: usize = 0;
pub(super) const DIRECTORY: usize = 1;
pub(super) const PENDING: usize = 2;
pub(super) const PENDING_BY_CONSUMER: usize = 3;
pub(in crate::value) const TREES: usize = 4;

// The first number of a key in the directory.
pub(super) const METADATA: u64 = 0;
pub(super) const NEXT_NUMBER: u64 = 1;
pub(super) const GROUP: u64 = 2;
pub(super) const CONSUMER: u64 = 3;
pub(super) const CONSUMER_NAME: u64 = 4;

/// Set in the next number once the stream is not aligned (`blocks.rs`).
pub(super) const UNALIGNED: u64 = 1 << 63;

pub(super) const NUMBER_BYTES: usize = 8;

/// A key, or a value of numbers.
pub(super) type Encoded = SmallVec<[u8; 64]>;

/// The bytes of some numbers.
pub(super) fn encode(numbers: &[u64]) -> Encoded {
    let mut bytes = Encoded::new();
    for number in numbers {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    bytes
}

/// A key that ends with a name.
pub(super) fn name_key(prefix: &[u64], name: &[u8]) -> Encoded {
    let mut key = encode(prefix);
    key.extend_from_slice(name);
    key
}

/// A key that ends with an ID.
pub(super) fn id_key(prefix: &[u64], id: StreamId) -> Encoded {
    name_key(prefix, &id.to_bytes())
}

/// The first numbers of a key or value.
pub(super) fn numbers<const N: usize>(bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|index| bytes.as_chunks().0.get(index).copied().map_or(0, u64::from_be_bytes))
}

/// The name that follows so many numbers in a key.
pub(super) fn name_after(numbers: usize, key: &[u8]) -> &[u8] {
    key.get(numbers * NUMBER_BYTES..).unwrap_or_default()
}

/// The ID at the end of a key.
pub(super) fn id_of(key: &[u8]) -> StreamId {
    key.last_chunk().copied().map_or(StreamId::MIN, StreamId::from_bytes)
}

/// The positions of the keys that begin with `prefix`.
pub(super) fn with_prefix(tree: &Tree, prefix: &[u64]) -> Range<usize> {
    let prefix = &*encode(prefix);
    tree.lower_bound(prefix)..tree.partition_point(|(key, _)| key < prefix || key.starts_with(prefix))
}

/// The positions of the keys that consist of `prefix` and one of `ids`.
pub(super) fn with_ids(tree: &Tree, prefix: &[u64], ids: RangeInclusive<StreamId>) -> Range<usize> {
    let (first, last) = ids.into_inner();
    let start = tree.lower_bound(&id_key(prefix, first));
    start..tree.upper_bound(&id_key(prefix, last)).max(start)
}
