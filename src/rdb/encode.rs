//! Encodes values in the plainest record type of their kind. A server that loads them packs them as it likes.

use super::format::{RdbVersion, value_type};
use super::{output, stream};
use crate::value::{Hash, Kind, List, Set, SortedSet, Stream, ValueRef, WrongType};

/// The older of the versions that hold all of a value.
pub(super) fn oldest_version(value: ValueRef<'_>) -> RdbVersion {
    match Stream::open(Some(value)) {
        Ok(stream) if stream::needs_counters(&stream) => RdbVersion::Redis7,
        _ => RdbVersion::Redis5,
    }
}

impl RdbVersion {
    /// Whether this version has a place for all of a value.
    #[must_use]
    pub fn holds(self, value: ValueRef<'_>) -> bool {
        self == Self::Redis7 || self == oldest_version(value)
    }
}

/// Appends as much of the value as `version` holds, and returns its record type.
pub(super) fn value(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion) -> u8 {
    by_kind(out, value, version).expect("a value opens as its own kind")
}

fn by_kind(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion) -> Result<u8, WrongType> {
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
        Kind::Hash => {
            output::sequence(out, Hash::open(Some(value))?.iter(), |out, (field, value)| {
                output::string(out, field);
                output::string(out, value);
            });
            value_type::HASH
        }
        Kind::SortedSet => {
            // Redis loads a sorted set fastest from the highest score down.
            output::sequence(out, SortedSet::open(Some(value))?.iter().rev(), |out, (member, score)| {
                output::string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
            });
            value_type::SORTED_SET
        }
        Kind::Stream => stream::encode(out, &Stream::open(Some(value))?, version),
    })
}
