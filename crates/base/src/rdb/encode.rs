//! Encodes values in the plainest record type of their kind. A server that loads them packs them as it likes.

use bytes::Bytes;

use super::format::{FIELD_EXPIRY_MAX, RdbVersion, value_type};
use super::{StreamFormat, module, output, stream};
use crate::value::json::Document;
use crate::value::pieces::{Cursor, Piece};
use crate::value::{Hash, Kind, List, Set, SortedSet, Stream, StringRef, ValueRef, WrongType};

const OPENS: &str = "a value opens as its own kind";

/// The oldest of Redis' versions that hold all of a value.
pub(super) fn oldest_version(value: ValueRef<'_>) -> RdbVersion {
    if Hash::open(Some(value)).is_ok_and(|hash| hash.first_expiry().is_some()) {
        return RdbVersion::Redis74;
    }
    match Stream::open(Some(value)) {
        Ok(stream) if stream::needs_counters(&stream) => RdbVersion::Redis7,
        _ => RdbVersion::Redis5,
    }
}

impl RdbVersion {
    /// Whether this version has a place for all of a value.
    #[must_use]
    pub fn holds(self, value: ValueRef<'_>) -> bool {
        self as u16 >= oldest_version(value) as u16
    }
}

/// The record type in which `version` holds a value.
pub(super) fn record_type(value: ValueRef<'_>, version: RdbVersion) -> u8 {
    match (value.kind(), version) {
        (Kind::String, _) => value_type::STRING,
        (Kind::List, _) => value_type::LIST,
        (Kind::Set, _) => value_type::SET,
        (Kind::SortedSet, _) => value_type::SORTED_SET,
        (Kind::Json, _) => value_type::MODULE,
        (Kind::Stream, RdbVersion::Redis5) => value_type::STREAM_1,
        (Kind::Stream, _) => value_type::STREAM_2,
        (Kind::Hash, RdbVersion::Redis74) if !RdbVersion::Redis7.holds(value) => value_type::EXPIRING_HASH_2,
        (Kind::Hash, RdbVersion::Valkey9) if !RdbVersion::Redis7.holds(value) => value_type::VALKEY_EXPIRING_HASH,
        (Kind::Hash, _) => value_type::HASH,
    }
}

/// Encodes as much of a value as a version holds, piece by piece. Each call has to get the same value.
#[derive(Clone, Debug)]
pub(super) struct ValueEncoder {
    record_type: u8,
    streams: StreamFormat,
    elements: Cursor,
    /// How many entries of a stream are encoded.
    entries: usize,
    /// What follows the elements and cannot be made in pieces: the text of a document, or the groups of a stream.
    tail: Bytes,
    in_tail: Cursor,
}

impl ValueEncoder {
    /// Appends the few bytes that precede the elements. For a stream or a document, this takes a pass over the value.
    pub(super) fn begin(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion, streams: StreamFormat) -> Self {
        let record_type = record_type(value, version);
        let mut tail = Vec::new();
        match value.kind() {
            Kind::String => {}
            Kind::Json => module::encode(&mut tail, &Document::open(value).expect(OPENS)),
            Kind::Stream => {
                let stream = Stream::open(Some(value)).expect(OPENS);
                output::length(out, stream::node_count(&stream));
                stream::encode_end(&mut tail, &stream, record_type);
            }
            Kind::List | Kind::Set | Kind::SortedSet | Kind::Hash => {
                if record_type == value_type::EXPIRING_HASH_2 {
                    out.extend_from_slice(&earliest_expiry(&Hash::open(Some(value)).expect(OPENS)).to_le_bytes());
                }
                output::length(out, value.length() as u64);
            }
        }
        let start = Cursor::default();
        Self { record_type, streams, elements: start, entries: 0, tail: tail.into(), in_tail: start }
    }

    /// The memory that it holds beside the value.
    pub(super) fn memory_len(&self) -> usize {
        self.tail.len()
    }

    /// Appends what follows until `out` has about `end` bytes, and returns whether the value is complete.
    pub(super) fn append(&mut self, out: &mut Vec<u8>, end: usize, value: ValueRef<'_>) -> bool {
        if !self.append_elements(out, end, value).expect(OPENS) {
            return false;
        }
        self.tail.is_empty()
            || self.in_tail.append(out, end, [StringRef::Block(&self.tail)], |piece, tail| piece.put(tail))
    }

    fn append_elements(&mut self, out: &mut Vec<u8>, end: usize, value: ValueRef<'_>) -> Result<bool, WrongType> {
        let cursor = &mut self.elements;
        let done = cursor.elements();
        Ok(match value.kind() {
            Kind::String => cursor.append(out, end, value.as_string(), output::put_stored_string),
            Kind::List => {
                let list = List::open(Some(value))?;
                cursor.append(out, end, list.range(done..list.len()), output::put_string)
            }
            Kind::Set => {
                let set = Set::open(Some(value))?;
                cursor.append(out, end, set.range(done..set.len()), output::put_string)
            }
            Kind::Hash => {
                let hash = Hash::open(Some(value))?;
                let earliest = earliest_expiry(&hash);
                let fields = hash.range(done..hash.iter().len());
                cursor
                    .append(out, end, fields, |piece, entry| put_field(piece, &hash, entry, self.record_type, earliest))
            }
            Kind::SortedSet => {
                let set = SortedSet::open(Some(value))?;
                // Redis loads a sorted set fastest from the highest score down.
                cursor.append(out, end, set.range(0..set.len() - done).rev(), |piece, (member, score)| {
                    output::put_string(piece, member);
                    piece.put_short(|out| out.extend_from_slice(&score.to_le_bytes()));
                })
            }
            Kind::Stream => {
                let stream = Stream::open(Some(value))?;
                while self.entries < stream.len() && out.len() < end {
                    self.entries += stream::encode_node(out, &stream, self.entries, self.streams);
                }
                self.entries == stream.len()
            }
            Kind::Json => true,
        })
    }
}

/// The time from which Redis counts the expiries of a hash. Only a field that has come from Valkey can expire later than Redis allows.
fn earliest_expiry(hash: &Hash<'_>) -> u64 {
    hash.first_expiry().map_or(0, |at| at.min(FIELD_EXPIRY_MAX).0)
}

fn put_field(piece: &mut Piece<'_>, hash: &Hash<'_>, (field, value): (&[u8], &[u8]), record_type: u8, earliest: u64) {
    if record_type == value_type::EXPIRING_HASH_2 {
        let later = hash.expiry(field).map_or(0, |at| at.min(FIELD_EXPIRY_MAX).0 - earliest + 1);
        piece.put_short(|out| output::length(out, later));
    }
    output::put_string(piece, field);
    output::put_string(piece, value);
    if record_type == value_type::VALKEY_EXPIRING_HASH {
        // No expiry is -1.
        let time = hash.expiry(field).map_or(u64::MAX, |at| at.0);
        piece.put_short(|out| out.extend_from_slice(&time.to_le_bytes()));
    }
}
