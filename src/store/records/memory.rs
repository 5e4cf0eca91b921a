//! The memory of a key, as `maxmemory` counts it and MEMORY USAGE tells it.

use super::header::{ExternalValue, WORD_BYTES};
use super::record::HEAD_BYTES;
use super::table::ITEM_BYTES;
use crate::value::{ValueRef, allocated};

/// A key's share of its slot's table. A table keeps the size of its fullest moment, so where keys come and go that is a
/// third more than on average.
const TABLE_BYTES: usize = ITEM_BYTES * 4 / 3;

/// The memory that a key takes once this value is stored.
pub(crate) fn key_memory(key_bytes: usize, value: ValueRef<'_>, expires: bool) -> usize {
    let packed = value.pack();
    let stored = packed.as_deref().map_or(value, |bytes| ValueRef::split_collection(bytes).0);
    record_memory(key_bytes, stored, expires)
}

/// The same for a value in the form that its record has.
#[inline]
pub(in crate::store) fn record_memory(key_bytes: usize, value: ValueRef<'_>, expires: bool) -> usize {
    let times = if value.has_field_expiries() { 3 } else { usize::from(expires) };
    let block = HEAD_BYTES + times * WORD_BYTES + key_bytes;
    let record = match value {
        ValueRef::Tree(_) => allocated(block) + allocated(size_of::<ExternalValue>()) + value.memory_len(),
        ValueRef::String(_) | ValueRef::Flat(_) | ValueRef::Packed(_) => allocated(block + value.memory_len()),
    };
    record + TABLE_BYTES
}
