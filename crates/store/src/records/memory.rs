//! The memory of a key, as `maxmemory` counts it and MEMORY USAGE tells it.

use std::ops::RangeInclusive;

use ringkv_base::database::Database;
use ringkv_base::value::{ValueRef, allocated};

use super::header::{ExternalValue, WORD_BYTES};
use super::record::{HEAD_BYTES, StoredRecord};
use super::table::ITEM_BYTES;
use crate::cold::stub::Stub;

/// A key's share of its slot's table. A table keeps the size of its fullest moment, so where keys come and go that is a
/// third more than on average.
const TABLE_BYTES: usize = ITEM_BYTES * 4 / 3;

/// The memory of a cold key beside its name and its expiry.
pub(crate) const STUB_BYTES_MIN: usize = HEAD_BYTES + TABLE_BYTES + size_of::<Stub>();

/// The sizes of the values that may become cold. A stub would save little of a smaller one, and a larger one takes too long to load.
pub(crate) const COLD_BYTES: RangeInclusive<usize> = 256..=16 << 20;

/// The memory that a key takes once this value is stored.
#[must_use]
pub fn key_memory(key_bytes: usize, value: ValueRef<'_>, expires: bool) -> usize {
    let packed = value.pack();
    let stored = packed.as_deref().map_or(value, |bytes| ValueRef::split_collection(bytes).0);
    record_memory(key_bytes, stored, expires)
}

/// The same for a value in the form that its record has.
#[inline]
pub(crate) fn record_memory(key_bytes: usize, value: ValueRef<'_>, expires: bool) -> usize {
    let times = if value.has_field_expiries() { 3 } else { usize::from(expires) };
    let block = HEAD_BYTES + times * WORD_BYTES + key_bytes;
    let record = match value {
        ValueRef::Tree(_) => allocated(block) + allocated(size_of::<ExternalValue>()) + value.memory_len(),
        ValueRef::String(_) | ValueRef::Flat(_) | ValueRef::Packed(_) => allocated(block + value.memory_len()),
    };
    record + TABLE_BYTES
}

/// The memory of a record with a value. What a stub has loaded is counted apart.
pub(crate) fn used_bytes(record: &StoredRecord) -> usize {
    if record.stub().is_some() {
        return stub_memory(record);
    }
    let Some(value) = record.value() else { return 0 };
    record_memory(record.key().len(), value, record.expires_at().is_some())
}

#[inline(never)]
fn stub_memory(record: &StoredRecord) -> usize {
    record_memory(record.key().len(), ValueRef::String(b""), record.expires_at().is_some())
        + allocated(size_of::<Stub>())
}

/// About how much of a value of this size stays in memory if it moves to the disk when it can.
#[must_use]
pub fn unmovable_value_bytes(value_bytes: usize) -> usize {
    if COLD_BYTES.contains(&value_bytes) { allocated(size_of::<Stub>()) } else { value_bytes }
}

/// Whether a stub can take the place of a record. Those that the node itself looks at stay whole.
pub(crate) fn may_be_cold(record: &StoredRecord) -> bool {
    record.stub().is_none()
        && !record.is_tombstone()
        && !record.has_field_expiries()
        && Database::of(record.key()) != Database::INTERNAL
}

/// How much of the memory that a record has `used` is freed if its value moves to the disk; 0 if it cannot.
#[inline]
pub(crate) fn movable_bytes(record: &StoredRecord, used: usize) -> usize {
    let is_movable = used > *COLD_BYTES.start() && COLD_BYTES.contains(&record.value_bytes()) && may_be_cold(record);
    if is_movable { used.saturating_sub(stub_memory(record)) } else { 0 }
}
