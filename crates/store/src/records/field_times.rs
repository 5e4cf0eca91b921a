//! The times of a record whose hash has expiring fields.
//!
//! Such a record has three times, and all others have one at most. The word before the key is the earliest at which anything
//! in the record expires, so lookups and the sweep treat all records alike until then. The other two end the block: they follow
//! the key, or a packed hash. They stay right while the trees are changed in place.

use std::sync::Arc;

use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{TreeValue, Value, ValueRef};

use super::header::WORD_BYTES;
use super::record::StoredRecord;

/// Stands for no time.
const NEVER: u64 = u64::MAX;

/// The times at the end of the block.
#[derive(Clone, Copy)]
pub(super) struct KeyTimes {
    /// The expiry of the key itself.
    pub(super) expires_at: Option<UnixMs>,
    /// That, or the time at which no field is left, whichever is earlier.
    pub(super) ends_at: Option<UnixMs>,
}

impl KeyTimes {
    /// Reads the bytes behind the key and any packed value. Other hashes have none.
    #[inline]
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let ([expires_at, ends_at], []) = bytes.as_chunks::<WORD_BYTES>() else { return None };
        let time = |word| Some(u64::from_ne_bytes(word)).filter(|&time| time != NEVER).map(UnixMs);
        Some(Self { expires_at: time(*expires_at), ends_at: time(*ends_at) })
    }
}

/// Builds the record of a hash that [has expiries](TreeValue::has_field_expiries) with `make`.
#[cold]
pub(super) fn build_record(
    Record { key, value: hash, expires_at }: Record<'_, &Arc<TreeValue>>,
    make: impl FnOnce(Record<'_>) -> StoredRecord,
) -> StoredRecord {
    let words =
        [expires_at, ValueRef::Tree(hash).ends_at(expires_at)].map(|at| at.map_or(NEVER, |at| at.0).to_ne_bytes());
    let due_at = expires_at.into_iter().chain(hash.field_times().and_then(|times| times.first)).min();
    if let Some(mut packed) = ValueRef::Tree(hash).pack() {
        packed.extend(words.as_flattened());
        return make(Record::new(key, Some(&packed[..]), due_at)).into_flat();
    }
    make(Record::new(key, Some(words.as_flattened()), due_at)).with_external_value(Value::Tree(Arc::clone(hash)))
}
