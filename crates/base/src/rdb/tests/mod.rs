//! Tests of payloads and files, and what they share.

mod collections;
mod documents;
mod files;
mod large_values;
mod strings;

use super::*;
use crate::value::json::{Budget, Document};
use crate::value::stream::StreamId;
use crate::value::{Hash, Kind, List, Set, SortedSet, Stream, ValueRef};

/// `object` with a valid version and checksum.
fn payload(object: &[u8]) -> Vec<u8> {
    versioned(object, RdbVersion::Redis7 as u16)
}

fn versioned(object: &[u8], version: u16) -> Vec<u8> {
    let checked = [object, &version.to_le_bytes()].concat();
    [&checked[..], &crc64::update(0, &checked).to_le_bytes()].concat()
}

fn restore(payload: &[u8]) -> Result<Decoded, RdbError> {
    Payload::parse(payload)?.decode()
}

/// The elements of a value in its own order, separated by spaces.
fn text(decoded: &Decoded) -> String {
    let value = decoded.value.as_ref().unwrap().as_ref();
    let one = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let pair = |(field, value): (&[u8], &[u8])| format!("{}={}", one(field), one(value));
    let elements: Vec<String> = match value.kind() {
        Kind::String => vec![one(&value.as_string().unwrap().to_bytes())],
        Kind::List => List::open(Some(value)).unwrap().iter().map(one).collect(),
        Kind::Set => Set::open(Some(value)).unwrap().iter().map(one).collect(),
        Kind::Hash => {
            let hash = Hash::open(Some(value)).unwrap();
            let expiry = |field| hash.expiry(field).map(|at| format!("@{}", at.0)).unwrap_or_default();
            hash.iter().map(|entry| pair(entry) + &expiry(entry.0)).collect()
        }
        Kind::SortedSet => SortedSet::open(Some(value))
            .unwrap()
            .iter()
            .map(|(member, score)| format!("{}={score:?}", one(member)))
            .collect(),
        Kind::Json => {
            let document = Document::open(value).unwrap();
            vec![one(&document.root().text(&mut Budget::default()).unwrap())]
        }
        Kind::Stream => {
            let stream = Stream::open(Some(value)).unwrap();
            let entries = stream.range(StreamId::ALL);
            entries.flat_map(|entry| std::iter::once(entry.id.to_string()).chain(entry.fields().map(pair))).collect()
        }
    };
    elements.join(" ")
}
