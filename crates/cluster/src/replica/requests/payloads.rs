//! Turns the values in peers' requests into those of the store, and records into replies.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::value::{Value, ValueRef, delta};
use ringkv_base::version::Version;
use ringkv_peer::{ArrivedValue, Format, Payload, PayloadRef, PeerReply, Reference, Summary, VersionDelta, WireRecord};
use ringkv_store::{Lookup, NewValue};

use crate::replica::{LargeRecord, Replica};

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
            Format::Delta | Format::Reference | Format::Summary => {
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
    /// It came as a delta or as a reference, and this replica does not have the value that it is made from.
    NoBase,
    /// The request is wrong, and this is the reply.
    Malformed(PeerReply),
}

/// In how many rounds an update writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Rounds {
    /// Its base is only what its proposer holds.
    One,
    /// It has read its base from a quorum, so a replica that lacks that may store it.
    Two,
    /// The same, but that base may be one write of an undecided transaction, which must not be stored without the others.
    Settling,
}

impl Replica {
    /// The value that an update writes, which may have come as a delta of `base` or as a reference.
    #[inline]
    pub(in crate::replica) fn written_value<'a>(
        &self,
        record: WireRecord<'a>,
        (ballot, base): (Version, Version),
        rounds: Rounds,
        values: &[ArrivedValue],
    ) -> Result<Option<ReceivedValue<'a>>, UnknownValue> {
        let Some(payload) = record.value else { return Ok(None) };
        if let Some(Reference { key, mut version }) = Reference::parse(payload) {
            if is_on(Mutation::ReferenceToAnyVersion) {
                version = self.store.version_of(Slot::of_key(key), key).unwrap_or(version);
            }
            let value = self.stored_base(key, version).ok_or(UnknownValue::NoBase)?;
            self.working_memory.growth().note_shared(value.as_ref().byte_len());
            return Ok(Some(ReceivedValue::Owned(value)));
        }
        if payload.format != Format::Delta {
            return ReceivedValue::of(payload, values).map(Some).map_err(UnknownValue::Malformed);
        }
        let mut before = self.stored_base(record.key, base);
        if before.is_none() && rounds != Rounds::One {
            before = self.restore_base(record.key, (ballot, base), rounds);
        }
        let bytes = before.as_ref().map(|value| value.as_ref().byte_len());
        if bytes.is_none_or(|bytes| self.is_large_value(bytes)) {
            self.keep_delta(record, (ballot, base), bytes, values);
        }
        apply_delta(before.ok_or(UnknownValue::NoBase)?, payload, values).map(Some)
    }

    fn stored_base(&self, key: &[u8], base: Version) -> Option<Value> {
        let slot = Slot::of_key(key);
        let base =
            if is_on(Mutation::DeltaOnAnyBase) { self.store.version_of(slot, key).unwrap_or(base) } else { base };
        let is_expired = || is_on(Mutation::ExpiredBaseCounts) && self.store.expired_at(slot, key, base).is_some();
        self.store.value_at(slot, key, base).or_else(|| is_expired().then(|| Bytes::new().into()))
    }

    /// Takes the base of an update from the backlog, and stores it if it may.
    #[cold]
    fn restore_base(&self, key: &[u8], (ballot, base): (Version, Version), rounds: Rounds) -> Option<Value> {
        let now = self.wall.now();
        let LargeRecord { value, expires_at, .. } = self.backlog.derive(&self.store, key, base, now)?;
        if rounds == Rounds::Settling && !is_on(Mutation::SettlingCopiesBases) {
            return Some(value);
        }
        let reply = self.copy_base(Record::new(key, Some((&value).into()), expires_at), (base, ballot), now);
        matches!(reply, PeerReply::Ok | PeerReply::Syncing | PeerReply::Stale(_)).then_some(value)
    }

    /// Adds an update's write to the backlog, if it is a delta.
    pub(in crate::replica) fn keep_delta(
        &self,
        record: WireRecord<'_>,
        (version, base): (Version, Version),
        value_bytes: Option<usize>,
        values: &[ArrivedValue],
    ) {
        if let Record { key, value: Some(Payload { format: Format::Delta, bytes }), expires_at } = record {
            self.backlog.keep(
                &self.store,
                key,
                VersionDelta { base, version, expires_at, bytes: share(bytes, values) },
                value_bytes,
            );
        }
    }
}

fn apply_delta(
    base: Value,
    payload: PayloadRef<'_>,
    values: &[ArrivedValue],
) -> Result<ReceivedValue<'static>, UnknownValue> {
    if payload.bytes.is_empty() {
        return Ok(ReceivedValue::Owned(base));
    }
    find(payload.bytes, values)
        .and_then(|delta| delta.applied.clone())
        .unwrap_or_else(|| delta::apply(base.as_ref(), payload.bytes))
        .map(ReceivedValue::Owned)
        .map_err(|error| UnknownValue::Malformed(PeerReply::Refused(format!("ERR {error}"))))
}

impl LargeRecord {
    /// Appends it as a reply in one piece.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        PeerReply::encode_record(self.version, self.expires_at, Some(Payload::of(&self.value).as_ref()), out);
    }
}

/// What a reply has of a large collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trees {
    /// Its summary.
    Summarized,
    /// Its summary, and that of a long string, too.
    SummarizedWithStrings,
    /// All of it.
    Whole,
}

/// Appends what a key shows as a reply to a peer. A large record is returned instead.
pub(crate) fn encode_lookup(lookup: Lookup<'_>, trees: Trees, out: &mut Vec<u8>) -> Option<LargeRecord> {
    if let Some(record) = lookup.live()
        && let Some(stub) = record.unloaded().filter(|_| trees != Trees::Whole)
        && let Some(summary) = Summary::of_unloaded(stub.info(), trees == Trees::SummarizedWithStrings)
    {
        PeerReply::encode_record(record.version(), record.expires_at(), Some(summary.to_payload().as_ref()), out);
        return None;
    }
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
