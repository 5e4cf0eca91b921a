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

/// Appends the record type and as much of the value as `version` holds.
pub(super) fn value(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion) {
    by_kind(out, value, version).expect("a value opens as its own kind");
}

fn by_kind(out: &mut Vec<u8>, value: ValueRef<'_>, version: RdbVersion) -> Result<(), WrongType> {
    match value.kind() {
        Kind::String => {
            out.push(value_type::STRING);
            output::string(out, value.as_string().ok_or(WrongType)?);
        }
        Kind::List => collection(out, value_type::LIST, List::open(Some(value))?.iter(), output::string),
        Kind::Set => collection(out, value_type::SET, Set::open(Some(value))?.iter(), output::string),
        Kind::Hash => collection(out, value_type::HASH, Hash::open(Some(value))?.iter(), |out, (field, value)| {
            output::string(out, field);
            output::string(out, value);
        }),
        // Redis loads a sorted set fastest from the highest score down.
        Kind::SortedSet => collection(
            out,
            value_type::SORTED_SET,
            SortedSet::open(Some(value))?.iter().rev(),
            |out, (member, score)| {
                output::string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
            },
        ),
        Kind::Stream => stream::encode(out, &Stream::open(Some(value))?, version),
    }
    Ok(())
}

fn collection<T>(
    out: &mut Vec<u8>,
    value_type: u8,
    elements: impl ExactSizeIterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    out.push(value_type);
    output::sequence(out, elements, write);
}
