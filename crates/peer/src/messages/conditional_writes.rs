//! The request of updates in one round: writes that name the version from which they were computed.
//!
//! `RCAS count entries` has all keys of a round in one binary argument, since a replica would spend more on parsing six
//! arguments for each key than on storing it. The entries form `count` groups, each of which is accepted whole or not at all. The reply
//! is `OK`, or one reply for each group. Numbers are big-endian:
//!
//! ```text
//! entry = flags:u8 base:version key:bytes [ballot:version [expiry:u64] [value:bytes] [entry of the ledger:bytes]]
//! version = clock:u64 writer:u64        bytes = length:u32 byte...
//! ```

use bytes::{Buf, BufMut};
use ringkv_base::binary::{put_bytes, put_version, take_bytes, take_version};
use ringkv_base::codec::reply;
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Base, Version};

use super::payload::{Format, Payload};
use super::wire::{ParseError, bulk_number, parse_number, wrong_argument};
use crate::WireRecord;

/// The bits of the flags that hold the value's position in [`FORMATS`].
const FORMAT_BITS: u8 = 0b11;
const FORMATS: [Option<Format>; 4] = [None, Some(Format::String), Some(Format::Collection), Some(Format::Delta)];
const HAS_WRITE: u8 = 1 << 2;
const HAS_EXPIRY: u8 = 1 << 3;
const BASE_IS_LIVE: u8 = 1 << 4;
const IS_LARGE: u8 = 1 << 5;
const HAS_LEDGER_ENTRY: u8 = 1 << 6;
const HAS_NEXT: u8 = 1 << 7;
const ENTRY_BYTES_MIN: usize = 21;
/// A group may have many keys, so room is made for so many if the bytes could hold them.
const USUAL_KEYS_MAX: usize = 128;

/// One key of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConditionalWrite<'a> {
    /// What is written.
    pub record: WireRecord<'a>,
    /// What the replica has to show.
    pub base: Base,
    /// The version of the write; `None` if the update changes nothing, and only the base is checked.
    pub ballot: Option<Version>,
    /// Whether the whole value is too large for a hint, so that a replica that refuses has to ask for a repair.
    pub is_large: bool,
    /// The encoded entry of the ledger, or nothing. The first key of a group has it.
    pub entry: &'a [u8],
    /// Whether the next key belongs to the same group.
    pub has_next: bool,
}

impl<'a> ConditionalWrite<'a> {
    /// Appends the entry.
    ///
    /// # Panics
    /// If the value is the summary of a collection, which no update writes.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let format = (0..).zip(FORMATS).find(|(_, format)| *format == self.record.value.map(|value| value.format));
        let flag = |is_set: bool, bit| if is_set { bit } else { 0 };
        out.push(
            format.expect("no update writes a summary").0
                | flag(self.ballot.is_some(), HAS_WRITE)
                | flag(self.record.expires_at.is_some(), HAS_EXPIRY)
                | flag(self.is_large, IS_LARGE)
                | flag(self.has_next, HAS_NEXT)
                | flag(!self.entry.is_empty(), HAS_LEDGER_ENTRY)
                | flag(self.base.is_live, BASE_IS_LIVE),
        );
        put_version(self.base.version, out);
        put_bytes(self.record.key, out);
        if let Some(ballot) = self.ballot {
            put_version(ballot, out);
        }
        if let Some(at) = self.record.expires_at {
            out.put_u64(at.0);
        }
        if let Some(value) = self.record.value {
            put_bytes(value.bytes, out);
        }
        if !self.entry.is_empty() {
            put_bytes(self.entry, out);
        }
    }

    /// The groups among the keys of a request.
    pub fn groups(keys: &[Self]) -> impl Iterator<Item = &[Self]> {
        keys.split_inclusive(|key| !key.has_next)
    }

    /// Appends the request for the encoded entries of `count` groups.
    pub(crate) fn encode_request(count: usize, entries: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(b"*3\r\n$4\r\nRCAS\r\n");
        bulk_number(count as u64, out);
        reply::bulk(out, entries);
    }

    /// Reads the arguments of the request.
    pub(super) fn parse_all(count: &[u8], mut entries: &'a [u8]) -> Result<Vec<Self>, ParseError> {
        // The entries hold clients' values, which do not belong in an error.
        let malformed = || wrong_argument("number of the entries that follow", count);
        let expected = parse_number(count).and_then(|count| usize::try_from(count).ok()).ok_or_else(malformed)?;
        let mut writes = Vec::with_capacity((entries.len() / ENTRY_BYTES_MIN).min(expected.max(USUAL_KEYS_MAX)));
        let mut groups = 0;
        while groups < expected {
            let write = Self::take(&mut entries).ok_or_else(malformed)?;
            groups += usize::from(!write.has_next);
            writes.push(write);
        }
        if entries.is_empty() { Ok(writes) } else { Err(malformed()) }
    }

    fn take(input: &mut &'a [u8]) -> Option<Self> {
        let flags = input.try_get_u8().ok()?;
        let has = |bit| flags & bit != 0;
        let base = Base { version: take_version(input)?, is_live: has(BASE_IS_LIVE) };
        let key = take_bytes(input)?;
        let ballot = if has(HAS_WRITE) { Some(take_version(input)?) } else { None };
        let expires_at = if has(HAS_EXPIRY) { Some(UnixMs(input.try_get_u64().ok()?)) } else { None };
        let value = match FORMATS[usize::from(flags & FORMAT_BITS)] {
            Some(format) => Some(Payload { format, bytes: take_bytes(input)? }),
            None => None,
        };
        let entry = if has(HAS_LEDGER_ENTRY) { take_bytes(input)? } else { &[] };
        Some(Self {
            record: Record { key, value, expires_at },
            base,
            ballot,
            entry,
            is_large: has(IS_LARGE),
            has_next: has(HAS_NEXT),
        })
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    fn write() -> ConditionalWrite<'static> {
        ConditionalWrite {
            record: Record::new(b"k", Some(Payload::string(b"v")), Some(UnixMs(9))),
            base: Base { version: Version::of_writer(Hlc(5), 7), is_live: true },
            ballot: Some(Version::of_writer(Hlc(6), 8)),
            is_large: false,
            has_next: false,
            entry: &[],
        }
    }

    #[test]
    fn entries_survive_a_round_trip_and_are_refused_if_cut_or_miscounted() {
        let delete = ConditionalWrite { record: Record::new(b"k", None, None), ..write() };
        let delta = ConditionalWrite {
            record: write().record.with_value(Some(Payload { format: Format::Delta, bytes: b"" })),
            is_large: true,
            ..write()
        };
        let (writes, mut bytes) = ([write(), delete, delta, ConditionalWrite { ballot: None, ..delete }], Vec::new());
        for write in writes {
            write.encode(&mut bytes);
        }
        assert_eq!(ConditionalWrite::parse_all(b"4", &bytes), Ok(writes.to_vec()));
        assert!((0..bytes.len()).all(|end| ConditionalWrite::parse_all(b"4", &bytes[..end]).is_err()));
        for count in ["3", "5", "x", "999999999999999"] {
            assert!(ConditionalWrite::parse_all(count.as_bytes(), &bytes).is_err(), "{count}");
        }
    }
}
