//! Writes of values that are too large to copy and stay where they were received: see `header.rs`.
//!
//! Nothing is copied, so such a write takes no longer than that of a small value. It never overwrites a record in
//! place, because that would be a copy, too.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{TreeValue, Value, ValueRef};
use ringkv_base::version::Version;

use super::field_times;
use super::record::{StoredRecord, arriving};
use super::slot_table::SlotTable;
use crate::LocalKvStore;
use crate::cold::edit::Edit;
use crate::outcome::{Prior, WriteResult};

/// A record to be stored.
pub type NewRecord<'a> = Record<'a, Option<NewValue<'a>>>;

/// A value to be stored.
#[derive(Clone, Copy, Debug)]
pub enum NewValue<'a> {
    /// A string to be copied.
    Copied(&'a [u8]),
    /// A string in a buffer that is kept as it is, with whatever else lies in its memory.
    Shared(&'a Bytes),
    /// A flat collection, which is copied or packed, or one that is packed already.
    Flat(&'a [u8]),
    /// A large collection or a string in pages, which is shared.
    Tree(&'a Arc<TreeValue>),
    /// A cold value with a delta, which stays on the disk.
    Edited(&'a triomphe::Arc<Edit>),
}

impl<'a> From<&'a Value> for NewValue<'a> {
    /// A large string is shared, so its buffer should not hold much else.
    fn from(value: &'a Value) -> Self {
        match value {
            Value::String(string) if string.len() >= LARGE_BULK_BYTES => Self::Shared(string),
            Value::String(string) => Self::Copied(string),
            Value::Flat(flat) | Value::Packed(flat) => Self::Flat(flat),
            Value::Tree(tree) => Self::Tree(tree),
        }
    }
}

/// Builds a record with `make`; without a value, a tombstone that arrives at `now`.
pub(crate) fn build_record(
    record: NewRecord<'_>,
    now: UnixMs,
    make: impl FnOnce(Record<'_>) -> StoredRecord,
) -> StoredRecord {
    match record.value {
        None => make(arriving(record.with_value(None), now)),
        Some(NewValue::Copied(value)) => make(arriving(record.with_value(Some(value)), now)),
        Some(NewValue::Shared(value)) => {
            make(record.with_value(None)).with_external_value(Value::String(value.clone()))
        }
        Some(NewValue::Flat(flat)) => {
            let packed = ValueRef::Flat(flat).pack();
            make(record.with_value(Some(packed.as_deref().unwrap_or(flat)))).into_flat()
        }
        Some(NewValue::Tree(hash)) if hash.has_field_expiries() => {
            field_times::build_record(record.with_value(hash), make)
        }
        Some(NewValue::Tree(tree)) => make(record.with_value(None)).with_external_value(Value::Tree(Arc::clone(tree))),
        Some(NewValue::Edited(edit)) => make(record.with_value(None)).with_stub(Edit::to_stub(edit)),
    }
}

impl StoredRecord {
    /// A record of a live value that is in no store.
    #[must_use]
    pub fn detached(record: NewRecord<'_>, version: Version) -> Self {
        build_record(record, UnixMs(0), |content| Self::committed(content, version))
    }
}

impl LocalKvStore {
    /// As [`Self::write`], for a value that is kept as it is, with whatever else lies in its memory.
    pub fn write_external(&self, slot: Slot, record: Record<'_, Bytes>, version: Version, now: UnixMs) -> WriteResult {
        let (content, is_uncommitted) = (record.with_value(None), self.context(slot, now).arrives_uncommitted(version));
        let stored = if is_uncommitted {
            StoredRecord::uncommitted(content, version)
        } else {
            StoredRecord::committed(content, version)
        };
        let stored = stored.with_external_value(Value::String(record.value));
        self.write_record(slot, self.hashed(record.key), (stored, is_uncommitted, version), now, SlotTable::write)
    }

    /// As [`Self::stamp_and_write`], for a value that is kept as it is, with whatever else lies in its memory.
    pub fn stamp_and_write_external(
        &self,
        slot: Slot,
        record: Record<'_, Bytes>,
        now: UnixMs,
        clock: impl Fn(Version) -> Version,
    ) -> (Version, Prior) {
        let content = record.with_value(None);
        let stored = StoredRecord::unstamped(content, self.commit_rules.is_replicated())
            .with_external_value(Value::String(record.value));
        self.stamp_and_insert(slot, self.hashed(record.key), stored, now, clock)
    }
}
