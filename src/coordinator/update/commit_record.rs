//! The commit record of a distributed transaction: an internal key whose value is all writes of the transaction.
//!
//! The value is a row of log entries (`store/changes/entry.rs`), so that every release which opens a directory can read it.

use bytes::Bytes;

use crate::coordinator::update::key_write::KeyContent;
use crate::database::Database;
use crate::peer::{Format, Payload};
use crate::ring::Slot;
use crate::store::{Body, Entry};
use crate::value::Value;
use crate::version::Version;

/// One write in a commit record.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct RecordedWrite<'a> {
    pub(super) key: &'a [u8],
    pub(super) ballot: Version,
    pub(super) content: KeyContent,
}

/// The key of a commit record in `slot`. No other has the same `id`.
pub(super) fn key(id: Version, slot: Slot) -> Bytes {
    let id = id.to_text();
    Database::INTERNAL.qualify(&[&id[..], &slot.suffix_for(&id)].concat())
}

pub(super) fn encode<'a>(writes: impl Iterator<Item = RecordedWrite<'a>>) -> Bytes {
    let mut out = Vec::new();
    for RecordedWrite { key, ballot, content: (value, expires_at) } in writes {
        let payload = value.as_ref().map(Payload::of);
        let body = match &payload {
            None => Body::Tombstone,
            Some(Payload { format: Format::String, bytes }) => Body::String(bytes),
            Some(Payload { bytes, .. }) => Body::Collection(bytes),
        };
        Entry::Record { key, version: ballot, expires_at, body }.encode(&mut out);
    }
    out.into()
}

/// Reads what [`encode`] has written; `None` for anything else.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<RecordedWrite<'_>>> {
    let mut writes = Vec::new();
    while !bytes.is_empty() {
        let Entry::Record { key, version, expires_at, body } = Entry::decode(&mut bytes)? else { return None };
        let value = match body {
            Body::Tombstone => None,
            Body::String(string) => Some(Value::String(Bytes::copy_from_slice(string))),
            Body::Collection(encoded) => Some(Value::decode_collection(Bytes::copy_from_slice(encoded)).ok()?),
            Body::Delta { .. } => return None,
        };
        writes.push(RecordedWrite { key, ballot: version, content: (value, expires_at) });
    }
    Some(writes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::NodeNumber;
    use crate::store::is_commit_record;
    use crate::time::UnixMs;
    use crate::version::{Hlc, Incarnation};

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(2), Incarnation::new(7))
    }

    #[test]
    fn a_key_is_in_the_given_slot_and_no_client_can_name_it() {
        for slot in Slot::all() {
            let key = key(version(slot.number().into()), slot);
            assert_eq!(Slot::of_key(&key), slot);
            assert!(is_commit_record(&key) && !is_commit_record(&Database::DEFAULT.qualify(&key)));
        }
    }

    #[test]
    fn writes_are_read_back() {
        let write = |key, content| RecordedWrite { key, ballot: version(9), content };
        let writes = || vec![write(b"a", (Some(Value::String("1".into())), Some(UnixMs(5)))), write(b"", (None, None))];
        let bytes = encode(writes().into_iter());
        assert_eq!(decode(&bytes), Some(writes()));
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
    }
}
