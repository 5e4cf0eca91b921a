//! The commit record of a distributed transaction: an internal key whose value is all writes of the transaction.
//!
//! The value is a row of log entries (`store/changes/entry.rs`), so that every release which opens a directory can read it. A
//! long value is there as a delta.

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{DecodeError, Value, delta};
use ringkv_base::version::Version;
use ringkv_store::{Body, Entry, LARGE_RECORD_PREFIX};

use crate::coordinator::update::compute::content::KeyContent;

/// What a write takes in a commit record at most, beside its key and value.
pub(in crate::coordinator::update) const WRITE_OVERHEAD_BYTES: usize = 64;

/// A value whose expiry is put off is recorded whole, unless it is larger than this and has at least this long to live anyway.
const PROLONGED_BYTES_MAX: usize = 64 << 10;
const PROLONGED_LIFE_MS_MIN: u64 = 60_000;

/// One write in a commit record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) struct RecordedWrite<'a> {
    pub(in crate::coordinator::update) key: &'a [u8],
    pub(in crate::coordinator::update) ballot: Version,
    pub(in crate::coordinator::update) expires_at: Option<UnixMs>,
    /// An empty delta leaves the value as it is.
    pub(in crate::coordinator::update) body: Body<'a>,
}

impl RecordedWrite<'_> {
    /// The version of the value that it needs, if it is a delta.
    pub(in crate::coordinator::update) fn base(&self) -> Option<Version> {
        if let Body::Delta { base, .. } = self.body { Some(base) } else { None }
    }

    /// What the key has to hold, given the value of [`Self::base`]. If that has expired, nothing is left.
    pub(in crate::coordinator::update) fn content(&self, base: Option<&Value>) -> Result<KeyContent, DecodeError> {
        let value = match (self.body, base) {
            (Body::Tombstone, _) | (Body::Delta { .. }, None) => return Ok((None, None)),
            (Body::String(string), _) => Value::String(Bytes::copy_from_slice(string)),
            (Body::Collection(encoded), _) => Value::decode_collection(Bytes::copy_from_slice(encoded))?,
            (Body::Delta { delta: [], .. }, Some(base)) => base.clone(),
            (Body::Delta { delta, .. }, Some(base)) => delta::apply(base.as_ref(), delta)?,
        };
        Ok((Some(value), self.expires_at))
    }

    /// Appends it to a commit record.
    pub(in crate::coordinator::update) fn encode(self, out: &mut Vec<u8>) {
        Entry::Record { key: self.key, version: self.ballot, expires_at: self.expires_at, body: self.body }.encode(out);
    }
}

/// The key of a commit record in `slot`. No other has the same `id`.
pub(in crate::coordinator::update) fn key(id: Version, slot: Slot, is_large: bool) -> Bytes {
    let id = [if is_large { LARGE_RECORD_PREFIX } else { b"" }, &id.to_text()[..]].concat();
    Database::INTERNAL.qualify(&[&id[..], &slot.suffix_for(&id)].concat())
}

/// The writes in a commit record; `None` if it is none.
pub(in crate::coordinator::update) fn decode(mut bytes: &[u8]) -> Option<Vec<RecordedWrite<'_>>> {
    let mut writes = Vec::new();
    while !bytes.is_empty() {
        let Entry::Record { key, version, expires_at, body } = Entry::decode(&mut bytes)? else { return None };
        writes.push(RecordedWrite { key, ballot: version, expires_at, body });
    }
    Some(writes)
}

/// Whether a base of this size, which ends at `base_ends_at`, lasts long enough for the delta of a value that ends at `ends_at`.
pub(in crate::coordinator::update) fn base_lasts(
    base_bytes: usize,
    base_ends_at: Option<UnixMs>,
    ends_at: Option<UnixMs>,
    now: UnixMs,
) -> bool {
    let Some(base_ends_at) = base_ends_at else { return true };
    ends_at.is_some_and(|at| at <= base_ends_at)
        || base_bytes > PROLONGED_BYTES_MAX && base_ends_at.0 >= now.0 + PROLONGED_LIFE_MS_MIN
        || is_on(Mutation::RecordedBaseMayExpire)
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};
    use ringkv_store::{is_commit_record, is_large_record};

    use super::*;

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(2), Incarnation::new(7))
    }

    #[test]
    fn a_key_is_in_the_given_slot_and_no_client_can_name_it() {
        for slot in Slot::all() {
            let is_large = slot.number() % 2 == 1;
            let key = key(version(slot.number().into()), slot, is_large);
            assert_eq!((Slot::of_key(&key), is_large_record(&key)), (slot, is_large));
            assert!(is_commit_record(&key) && !is_commit_record(&Database::DEFAULT.qualify(&key)));
        }
    }

    #[test]
    fn writes_are_read_back() {
        let write = |key, body| RecordedWrite { key, ballot: version(9), expires_at: Some(UnixMs(5)), body };
        let writes = vec![write(b"a", Body::String(b"1")), write(b"", Body::Delta { base: version(3), delta: b"" })];
        let mut bytes = Vec::new();
        for write in &writes {
            write.encode(&mut bytes);
        }
        assert_eq!(decode(&bytes), Some(writes));
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
    }
}
