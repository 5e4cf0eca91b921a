//! Entries: what the log and the snapshots consist of, and their bytes.
//!
//! Every later release reads these bytes, so they never change. An entry is a tag and its fields. Fixed numbers are
//! little endian, lengths are LEB128, and a version is its clock reading and its writer ID, eight bytes each.

use ringkv_base::database::Database;
use ringkv_base::flush::{FlushMarker, FlushMarkers, MarkerSet};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::wire::{Reader, put_bytes, put_number};
use ringkv_base::version::{Hlc, Incarnation, LogPosition, Version};

const STRING: u8 = 1;
const COLLECTION: u8 = 2;
const DELTA: u8 = 3;
const TOMBSTONE: u8 = 4;
const REMOVED: u8 = 5;
const FLUSHED: u8 = 6;
const INTENT: u8 = 7;
const RESOLVED: u8 = 8;
const DISCARDED: u8 = 9;
const COLLECTED: u8 = 10;
const POSITION: u8 = 11;
const END: u8 = 12;
/// Since format 3: as `FLUSHED`, with markers of databases.
const DATABASES_FLUSHED: u8 = 13;
/// Added to the tag of a record that has an expiry.
const EXPIRES: u8 = 0x80;

/// One change of a store, or one fact about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// This is the newest record of its key now, whatever was there before.
    Record {
        /// The key that was written.
        key: &'a [u8],
        /// The version of the write.
        version: Version,
        /// When the value expires; `None` for never.
        expires_at: Option<UnixMs>,
        /// The value, a delta to an earlier value, or a tombstone.
        body: Body<'a>,
    },
    /// The key has no record any more.
    Removed {
        /// The key, of which not even a tombstone is left.
        key: &'a [u8],
    },
    /// The flush markers have risen.
    Flushed(FlushMarkers),
    /// A transaction has begun.
    Intent {
        /// The version that identifies the transaction.
        ballot: Version,
        /// Whether it settles other transactions that were left undecided.
        settles: bool,
        /// The keys that it writes.
        keys: Names<'a>,
    },
    /// A transaction is decided.
    Resolved {
        /// The version that identifies the transaction.
        ballot: Version,
        /// Whether its writes stay and supersede those of the transactions that it was to settle.
        has_settled: bool,
    },
    /// A slot's records up to a version were dropped, because they came from an outdated directory.
    Discarded {
        /// The slot that held the records.
        slot: Slot,
        /// The version up to which records were dropped.
        up_to: Version,
    },
    /// A slot has dropped tombstones up to a version.
    Collected {
        /// The slot that held the tombstones.
        slot: Slot,
        /// The version up to which tombstones were dropped.
        up_to: Version,
    },
    /// A node, this one or a peer, has come this far.
    Position {
        /// The node that writes the log.
        node: NodeNumber,
        /// How far its log is known to have come.
        position: LogPosition,
    },
    /// The end of a snapshot, which is consistent together with this many bytes of its log.
    End {
        /// How many bytes of the log have to be replayed after the snapshot.
        log_bytes: u64,
    },
}

/// So many names of keys, each behind its length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Names<'a> {
    pub(crate) count: usize,
    pub(crate) encoded: &'a [u8],
}

impl<'a> Names<'a> {
    pub(crate) fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        let mut reader = Reader(self.encoded);
        (0..self.count).map(move |_| reader.bytes().expect("all names were written or checked"))
    }
}

/// What a record holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Body<'a> {
    /// The bytes of a string, as they are.
    String(&'a [u8]),
    /// An encoded collection.
    Collection(&'a [u8]),
    /// The difference to the value with the version `base`.
    Delta {
        /// The version of the value to which the delta applies.
        base: Version,
        /// The encoded changes.
        delta: &'a [u8],
    },
    /// No value: the key is deleted.
    Tombstone,
}

impl<'a> Entry<'a> {
    /// Appends the entry to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Record { key, version, expires_at, body } => encode_record(key, version, expires_at, body, out),
            Self::Removed { key } => {
                out.push(REMOVED);
                put_bytes(out, key);
            }
            Self::Flushed(FlushMarkers { ref started, ref committed }) => {
                if started.has_databases() || committed.has_databases() {
                    out.push(DATABASES_FLUSHED);
                    put_markers(started, out);
                    put_markers(committed, out);
                } else {
                    put_head(FLUSHED, started.of_all(), out);
                    put_version(committed.of_all(), out);
                }
            }
            Self::Intent { ballot, settles, keys } => {
                put_head(INTENT, ballot, out);
                out.push(settles.into());
                put_number(out, keys.count);
                out.extend_from_slice(keys.encoded);
            }
            Self::Resolved { ballot, has_settled } => {
                put_head(RESOLVED, ballot, out);
                out.push(has_settled.into());
            }
            Self::Discarded { slot, up_to } => {
                put_head(DISCARDED, up_to, out);
                out.extend_from_slice(&slot.number().to_le_bytes());
            }
            Self::Collected { slot, up_to } => {
                put_head(COLLECTED, up_to, out);
                out.extend_from_slice(&slot.number().to_le_bytes());
            }
            Self::Position { node, position } => {
                out.push(POSITION);
                out.extend_from_slice(&node.0.to_le_bytes());
                out.extend_from_slice(&position.incarnation.get().to_le_bytes());
                out.extend_from_slice(&position.sequence.to_le_bytes());
            }
            Self::End { log_bytes } => {
                out.push(END);
                out.extend_from_slice(&log_bytes.to_le_bytes());
            }
        }
    }

    /// Takes one entry from the front of `input`; `None` if it does not begin with one.
    pub fn decode(input: &mut &'a [u8]) -> Option<Self> {
        let [tag] = take(input)?;
        Some(match tag {
            REMOVED => Self::Removed { key: take_bytes(input)? },
            FLUSHED => Self::Flushed(FlushMarkers {
                started: take_version(input)?.into(),
                committed: take_version(input)?.into(),
            }),
            DATABASES_FLUSHED => {
                Self::Flushed(FlushMarkers { started: take_markers(input)?, committed: take_markers(input)? })
            }
            INTENT => {
                Self::Intent { ballot: take_version(input)?, settles: take(input)? != [0], keys: take_names(input)? }
            }
            RESOLVED => Self::Resolved { ballot: take_version(input)?, has_settled: take(input)? != [0] },
            DISCARDED => Self::Discarded { up_to: take_version(input)?, slot: take_slot(input)? },
            COLLECTED => Self::Collected { up_to: take_version(input)?, slot: take_slot(input)? },
            POSITION => Self::Position {
                node: NodeNumber(u16::from_le_bytes(take(input)?)),
                position: LogPosition { incarnation: Incarnation::new(take_word(input)?), sequence: take_word(input)? },
            },
            END => Self::End { log_bytes: take_word(input)? },
            _ => Self::Record {
                version: take_version(input)?,
                expires_at: if tag & EXPIRES == 0 { None } else { Some(UnixMs(take_word(input)?)) },
                key: take_bytes(input)?,
                body: match tag & !EXPIRES {
                    STRING => Body::String(take_bytes(input)?),
                    COLLECTION => Body::Collection(take_bytes(input)?),
                    DELTA => Body::Delta { base: take_version(input)?, delta: take_bytes(input)? },
                    TOMBSTONE => Body::Tombstone,
                    _ => return None,
                },
            },
        })
    }
}

/// An [`Entry::Record`] with a whole value, up to where the bytes of that value begin.
#[derive(Clone, Copy)]
pub struct ValueHead<'a> {
    /// The key that was written.
    pub key: &'a [u8],
    /// The version of the write.
    pub version: Version,
    /// When the value expires; `None` for never.
    pub expires_at: Option<UnixMs>,
    /// Whether the value is a string rather than an encoded collection.
    pub is_string: bool,
    /// The length of the encoded value that follows.
    pub value_bytes: usize,
}

impl<'a> ValueHead<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let tag = if self.is_string { STRING } else { COLLECTION };
        put_record_head(tag, self.key, self.version, self.expires_at, out);
        put_number(out, self.value_bytes);
    }

    /// Takes one from the front of `input`; `None` if it does not begin with one.
    pub fn decode(input: &mut &'a [u8]) -> Option<Self> {
        let [tag] = take(input).filter(|[tag]| matches!(tag & !EXPIRES, STRING | COLLECTION))?;
        Some(Self {
            is_string: tag & !EXPIRES == STRING,
            version: take_version(input)?,
            expires_at: if tag & EXPIRES == 0 { None } else { Some(UnixMs(take_word(input)?)) },
            key: take_bytes(input)?,
            value_bytes: take_length(input)?,
        })
    }
}

/// Appends an [`Entry::Record`].
#[inline(always)]
#[expect(clippy::inline_always, reason = "once per write, where the kind of the body is known")]
pub(super) fn encode_record(
    key: &[u8],
    version: Version,
    expires_at: Option<UnixMs>,
    body: Body<'_>,
    out: &mut Vec<u8>,
) {
    let tag = match body {
        Body::String(_) => STRING,
        Body::Collection(_) => COLLECTION,
        Body::Delta { .. } => DELTA,
        Body::Tombstone => TOMBSTONE,
    };
    put_record_head(tag, key, version, expires_at, out);
    match body {
        Body::String(bytes) | Body::Collection(bytes) => put_bytes(out, bytes),
        Body::Delta { base, delta } => {
            put_version(base, out);
            put_bytes(out, delta);
        }
        Body::Tombstone => {}
    }
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "it is a part of `encode_record`")]
fn put_record_head(tag: u8, key: &[u8], version: Version, expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
    put_head(if expires_at.is_some() { tag | EXPIRES } else { tag }, version, out);
    if let Some(at) = expires_at {
        out.extend_from_slice(&at.0.to_le_bytes());
    }
    put_bytes(out, key);
}

#[inline]
fn put_head(tag: u8, version: Version, out: &mut Vec<u8>) {
    let mut head = [tag; 17];
    head[1..].copy_from_slice(version_bytes(version).as_flattened());
    out.extend_from_slice(&head);
}

#[inline]
fn version_bytes(version: Version) -> [[u8; 8]; 2] {
    [version.hlc().0.to_le_bytes(), version.writer_id().to_le_bytes()]
}

fn put_version(version: Version, out: &mut Vec<u8>) {
    out.extend_from_slice(version_bytes(version).as_flattened());
}

fn take<const BYTES: usize>(input: &mut &[u8]) -> Option<[u8; BYTES]> {
    input.split_off(..BYTES)?.try_into().ok()
}

fn take_word(input: &mut &[u8]) -> Option<u64> {
    take(input).map(u64::from_le_bytes)
}

/// The marker of all keys, the number of databases with one of their own, and the number and marker of each.
fn put_markers(markers: &MarkerSet, out: &mut Vec<u8>) {
    let databases = || markers.iter().filter_map(|marker| Some((marker.database?, marker.version)));
    put_version(markers.of_all(), out);
    put_number(out, databases().count());
    for (database, version) in databases() {
        put_head(database.number().try_into().expect("no client flushes the internal database"), version, out);
    }
}

fn take_markers(input: &mut &[u8]) -> Option<MarkerSet> {
    let mut markers = MarkerSet::from(take_version(input)?);
    for _ in 0..take_length(input)? {
        let [number] = take(input)?;
        markers.insert(FlushMarker { database: Some(Database::new(number.into())?), version: take_version(input)? });
    }
    Some(markers)
}

fn take_slot(input: &mut &[u8]) -> Option<Slot> {
    Slot::new(u16::from_le_bytes(take(input)?))
}

fn take_version(input: &mut &[u8]) -> Option<Version> {
    Some(Version::of_writer(Hlc(take_word(input)?), take_word(input)?))
}

fn take_length(input: &mut &[u8]) -> Option<usize> {
    let mut reader = Reader(input);
    let length = reader.number().ok()?;
    *input = reader.0;
    Some(length)
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(input)?;
    input.split_off(..length)
}

fn take_names<'a>(input: &mut &'a [u8]) -> Option<Names<'a>> {
    let count = take_length(input)?;
    let all = *input;
    for _ in 0..count {
        take_bytes(input)?;
    }
    Some(Names { count, encoded: &all[..all.len() - input.len()] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_read_back_and_no_part_of_one() {
        let version = Version::new(Hlc(7), NodeNumber(2), Incarnation::new(9));
        let record = |expires_at, body| Entry::Record { key: b"\0key", version, expires_at, body };
        let position = LogPosition { incarnation: Incarnation::new(3), sequence: 4 };
        let entries = [
            record(None, Body::String(&[1; 300])),
            record(Some(UnixMs(5)), Body::Collection(b"abc")),
            record(Some(UnixMs(5)), Body::Delta { base: Version::default(), delta: b"d" }),
            record(None, Body::Tombstone),
            Entry::Removed { key: b"" },
            Entry::Flushed(FlushMarkers { started: version.into(), committed: MarkerSet::default() }),
            Entry::Flushed(FlushMarkers {
                started: MarkerSet::parse(format!("{} 0:{version} 15:{version}", Version::default()).as_bytes())
                    .unwrap(),
                committed: MarkerSet::default(),
            }),
            Entry::Intent { ballot: version, settles: true, keys: Names { count: 2, encoded: b"\x01a\x02bc" } },
            Entry::Resolved { ballot: version, has_settled: false },
            Entry::Discarded { slot: Slot::of_key(b"a"), up_to: version },
            Entry::Collected { slot: Slot::of_key(b"b"), up_to: version },
            Entry::Position { node: NodeNumber(1), position },
            Entry::End { log_bytes: 77 },
        ];
        for entry in entries {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            let mut input = bytes.as_slice();
            assert_eq!((Entry::decode(&mut input), input.len()), (Some(entry), 0));
            assert!((0..bytes.len()).all(|end| Entry::decode(&mut &bytes[..end]).is_none()));
        }
    }
}
