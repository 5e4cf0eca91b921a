//! Turns the values in peers' requests into those of the store, and records into replies.

use bytes::Bytes;

use crate::mutation::{Mutation, is_on};
use crate::peer::{ArrivedValue, Format, Payload, PayloadRef, PeerReply, Summary};
use crate::replica::Replica;
use crate::ring::Slot;
use crate::store::{Lookup, NewValue};
use crate::time::UnixMs;
use crate::value::{Value, ValueRef, delta};
use crate::version::Version;

/// A value that a request has brought.
pub(in crate::replica) enum ReceivedValue<'a> {
    /// A string within the request.
    Borrowed(&'a [u8]),
    Owned(Value),
}

impl<'a> ReceivedValue<'a> {
    /// A whole value. If it is among `values`, it is neither copied nor decoded again.
    pub(in crate::replica) fn of(payload: PayloadRef<'a>, values: &[ArrivedValue]) -> Result<Self, PeerReply> {
        match payload.format {
            Format::String => Ok(find(payload.bytes, values)
                .map_or(Self::Borrowed(payload.bytes), |shared| Self::Owned(shared.bytes.clone().into()))),
            Format::Collection => find(payload.bytes, values)
                .map_or_else(
                    || Value::decode_collection(Bytes::copy_from_slice(payload.bytes)),
                    ArrivedValue::collection,
                )
                .map(Self::Owned)
                .map_err(|error| PeerReply::Refused(format!("ERR {error}"))),
            Format::Delta | Format::Summary => {
                Err(PeerReply::Refused("ERR the request needs a whole value".to_owned()))
            }
        }
    }

    pub(in crate::replica) fn as_new(&self) -> NewValue<'_> {
        match self {
            Self::Borrowed(string) => NewValue::Copied(string),
            Self::Owned(value) => value.into(),
        }
    }
}

/// An argument of a request: a share of one of `values` if it lies there, else a copy.
pub(in crate::replica) fn share(argument: &[u8], values: &[ArrivedValue]) -> Bytes {
    find(argument, values).map_or_else(|| Bytes::copy_from_slice(argument), |value| value.bytes.clone())
}

fn find<'v>(argument: &[u8], values: &'v [ArrivedValue]) -> Option<&'v ArrivedValue> {
    values.iter().find(|value| value.bytes.as_ptr_range() == argument.as_ptr_range())
}

/// Why the value of an update's write is not known.
pub(in crate::replica) enum UnknownValue {
    /// It came as a delta, and this replica does not have the value of the base.
    NoBase,
    /// The request is wrong, and this is the reply.
    Malformed(PeerReply),
}

impl Replica {
    /// The value that an update writes, which may have come as a delta of `base`.
    pub(in crate::replica) fn written_value<'a>(
        &self,
        (key, base): (&[u8], Version),
        payload: PayloadRef<'a>,
        values: &[ArrivedValue],
    ) -> Result<ReceivedValue<'a>, UnknownValue> {
        if payload.format != Format::Delta {
            return ReceivedValue::of(payload, values).map_err(UnknownValue::Malformed);
        }
        let slot = Slot::of_key(key);
        let base =
            if is_on(Mutation::DeltaOnAnyBase) { self.store.version_of(slot, key).unwrap_or(base) } else { base };
        let is_expired = || is_on(Mutation::ExpiredBaseCounts) && self.store.expired_at(slot, key, base).is_some();
        let base = self.store.value_at(slot, key, base).or_else(|| is_expired().then(|| Bytes::new().into()));
        let base = base.ok_or(UnknownValue::NoBase)?;
        if payload.bytes.is_empty() {
            return Ok(ReceivedValue::Owned(base));
        }
        find(payload.bytes, values)
            .and_then(|delta| delta.applied.clone())
            .unwrap_or_else(|| delta::apply(base.as_ref(), payload.bytes))
            .map(ReceivedValue::Owned)
            .map_err(|error| UnknownValue::Malformed(PeerReply::Refused(format!("ERR {error}"))))
    }
}

/// A record that is too large to be written into a reply under the lock of its slot.
#[derive(Debug)]
pub struct LargeRecord {
    /// Its version.
    pub version: Version,
    /// When it expires.
    pub expires_at: Option<UnixMs>,
    /// Its value.
    pub value: Value,
}

impl LargeRecord {
    /// Appends it as a reply in one piece.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        PeerReply::encode_record(self.version, self.expires_at, Some(Payload::of(&self.value).as_ref()), out);
    }
}

/// What a reply has of a large collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trees {
    /// Its summary.
    Summarized,
    /// Its summary, and that of a long string, too.
    SummarizedWithStrings,
    /// All of it.
    Whole,
}

/// Appends what a key shows as a reply to a peer. A large record is returned instead.
pub(crate) fn encode_lookup(lookup: Lookup<'_>, trees: Trees, out: &mut Vec<u8>) -> Option<LargeRecord> {
    let Some((record, value)) = lookup.live().and_then(|record| Some((record, record.value()?))) else {
        match lookup.version() {
            None => PeerReply::Missing.encode(out),
            Some(version) => PeerReply::encode_record(version, None, None, out),
        }
        return None;
    };
    let (version, expires_at) = (record.version(), record.expires_at());
    if let Some(summary) = Summary::of_string(value).filter(|_| trees == Trees::SummarizedWithStrings) {
        PeerReply::encode_record(version, expires_at, Some(summary.to_payload().as_ref()), out);
        return None;
    }
    let large = match value {
        ValueRef::Tree(_) if trees == Trees::Whole => Some(value.to_value()),
        _ => record.large_value(),
    };
    if large.is_none() {
        Payload::with_brief(value, |value| PeerReply::encode_record(version, expires_at, Some(value), out));
    }
    large.map(|value| LargeRecord { version, expires_at, value })
}
