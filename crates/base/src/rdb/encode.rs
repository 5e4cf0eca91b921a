//! Encodes values in the plainest record type of their kind. A server that loads them packs them as it likes.

use super::format::{FIELD_EXPIRY_MAX, RdbVersion, value_type};
use super::{StreamFormat, module, output, stream};
use crate::value::json::Document;
use crate::value::{Hash, Kind, List, Set, SortedSet, Stream, ValueRef, WrongType};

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

/// Appends as much of the value as `version` holds, and returns its record type.
pub(super) fn value(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion, streams: StreamFormat) -> u8 {
    by_kind(out, value, version, streams).expect("a value opens as its own kind")
}

fn by_kind(
    out: &mut Vec<u8>,
    value: ValueRef<'_>,
    version: RdbVersion,
    streams: StreamFormat,
) -> Result<u8, WrongType> {
    Ok(match value.kind() {
        Kind::String => {
            output::string(out, &value.as_string().ok_or(WrongType)?.to_bytes());
            value_type::STRING
        }
        Kind::List => {
            output::sequence(out, List::open(Some(value))?.iter(), output::string);
            value_type::LIST
        }
        Kind::Set => {
            output::sequence(out, Set::open(Some(value))?.iter(), output::string);
            value_type::SET
        }
        Kind::Hash => hash(out, &Hash::open(Some(value))?, version),
        Kind::SortedSet => {
            // Redis loads a sorted set fastest from the highest score down.
            output::sequence(out, SortedSet::open(Some(value))?.iter().rev(), |out, (member, score)| {
                output::string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
            });
            value_type::SORTED_SET
        }
        Kind::Stream => stream::encode(out, &Stream::open(Some(value))?, version, streams),
        Kind::Json => module::encode(out, &Document::open(value)?),
    })
}

fn hash(out: &mut Vec<u8>, hash: &Hash<'_>, version: RdbVersion) -> u8 {
    let pair = |out: &mut Vec<u8>, (field, value)| {
        output::string(out, field);
        output::string(out, value);
    };
    match (hash.first_expiry(), version) {
        (None, _) | (_, RdbVersion::Redis5 | RdbVersion::Redis7) => {
            output::sequence(out, hash.iter(), pair);
            value_type::HASH
        }
        (Some(earliest), RdbVersion::Redis74) => {
            // Only a field that has come from Valkey can expire later than Redis allows.
            let earliest = earliest.min(FIELD_EXPIRY_MAX).0;
            out.extend_from_slice(&earliest.to_le_bytes());
            output::sequence(out, hash.iter(), |out, entry| {
                output::length(out, hash.expiry(entry.0).map_or(0, |at| at.min(FIELD_EXPIRY_MAX).0 - earliest + 1));
                pair(out, entry);
            });
            value_type::EXPIRING_HASH_2
        }
        (Some(_), RdbVersion::Valkey9) => {
            output::sequence(out, hash.iter(), |out, entry| {
                pair(out, entry);
                // No expiry is -1.
                out.extend_from_slice(&hash.expiry(entry.0).map_or(u64::MAX, |at| at.0).to_le_bytes());
            });
            value_type::VALKEY_EXPIRING_HASH
        }
    }
}
