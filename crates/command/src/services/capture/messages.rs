//! The argument of `RCAPTURE`, and its reply. Each is a tag and then its fields, in the forms of `binary.rs`. A list comes last.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ringkv_base::binary::{put_bytes, put_version, take_all, take_bytes, take_flag, take_version};
use ringkv_base::flush::MarkerSet;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_store::{Position, RecordMeta};

/// What one node asks of another about a capture.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Request {
    pub(super) id: Version,
    /// The epoch of the sender's placement.
    pub(super) epoch: u64,
    pub(super) step: Step,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Could the receiver pause for a snapshot now?
    Check,
    /// It begins no more operations, for this time at most. Done when those in flight have ended.
    Pause(Duration),
    /// It begins the snapshot. Done once it has no intents.
    Mark,
    /// Ends the pause. Done if that has lasted until now, and only these nodes have written since the mark.
    Resume(Vec<NodeNumber>),
    /// Begins a live capture. The answer is an empty batch of changes.
    Follow,
    /// Asks for the batch of changes after the one with this number.
    Changes(u64),
    /// Lists the records from a position on.
    List(Position),
    /// Lists the records of these keys.
    Find(Vec<Bytes>),
    /// Begins a dump of these keys under this name. The answer is its first chunk.
    Dump(Version, Vec<Bytes>),
    /// Asks for the chunk at this offset.
    Chunk(Version, usize),
    Close,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Done,
    /// The step is under way, and is to be asked for again.
    NotYet,
    /// The receiver cannot take part at the moment.
    Busy,
    /// It has as many captures as it may.
    Full,
    /// It is catching up, so its records do not count.
    Syncing,
    /// It does not have this capture, or no longer.
    Lost,
    Changes(Batch),
    Listing(Listing),
    Chunk {
        is_last: bool,
        bytes: Bytes,
    },
}

/// Keys that have changed at one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Batch {
    pub(super) number: u64,
    /// Whether no change before the request is left.
    pub(super) is_last: bool,
    /// Whether a transaction may still have keys to write.
    pub(super) has_intents: bool,
    pub(super) keys: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Listing {
    /// The flushes that the node had applied at the moment of a snapshot.
    pub(super) markers: MarkerSet,
    /// The records are complete before this position.
    pub(super) end: Position,
    pub(super) records: Vec<RecordMeta>,
}

/// What precedes the payload of a key in a dump.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct DumpHeader {
    pub(super) version: Version,
    pub(super) expires_at: Option<UnixMs>,
    /// The length of the payload of DUMP, or 0 if there is no value.
    pub(super) payload_len: usize,
}

impl Request {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_version(self.id, &mut out);
        out.put_u64(self.epoch);
        match &self.step {
            Step::Check => out.push(b'?'),
            Step::Pause(limit) => {
                out.push(b'P');
                out.put_u64(limit.as_millis().try_into().unwrap_or(u64::MAX));
            }
            Step::Mark => out.push(b'M'),
            Step::Resume(nodes) => {
                out.push(b'R');
                out.extend(nodes.iter().flat_map(|node| node.0.to_be_bytes()));
            }
            Step::Follow => out.push(b'F'),
            Step::Changes(after) => {
                out.push(b'C');
                out.put_u64(*after);
            }
            Step::List(from) => {
                out.push(b'L');
                out.put_u64(from.0);
            }
            Step::Find(keys) => {
                out.push(b'K');
                put_keys(keys, &mut out);
            }
            Step::Dump(name, keys) => {
                out.push(b'D');
                put_version(*name, &mut out);
                put_keys(keys, &mut out);
            }
            Step::Chunk(name, offset) => {
                out.push(b'B');
                put_version(*name, &mut out);
                out.put_u64(*offset as u64);
            }
            Step::Close => out.push(b'X'),
        }
        out
    }

    pub(super) fn decode(mut input: &[u8]) -> Option<Self> {
        let input = &mut input;
        let id = take_version(input)?;
        let epoch = take_number(input)?;
        let step = match input.split_off_first()? {
            b'?' => Step::Check,
            b'P' => Step::Pause(Duration::from_millis(take_number(input)?)),
            b'M' => Step::Mark,
            b'R' => Step::Resume(take_all(input, |input| input.try_get_u16().ok().map(NodeNumber))?),
            b'F' => Step::Follow,
            b'C' => Step::Changes(take_number(input)?),
            b'L' => Step::List(Position(take_number(input)?)),
            b'K' => Step::Find(take_all(input, take_key)?),
            b'D' => Step::Dump(take_version(input)?, take_all(input, take_key)?),
            b'B' => Step::Chunk(take_version(input)?, take_size(input)?),
            b'X' => Step::Close,
            _ => return None,
        };
        Some(Self { id, epoch, step })
    }
}

impl Answer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Done => out.push(b'+'),
            Self::NotYet => out.push(b'.'),
            Self::Busy => out.push(b'-'),
            Self::Full => out.push(b'F'),
            Self::Syncing => out.push(b'S'),
            Self::Lost => out.push(b'X'),
            Self::Changes(batch) => {
                out.extend([b'C', batch.is_last.into(), batch.has_intents.into()]);
                out.put_u64(batch.number);
                put_keys(&batch.keys, &mut out);
            }
            Self::Listing(listing) => {
                out.push(b'L');
                put_bytes(&listing.markers.to_text(), &mut out);
                out.put_u64(listing.end.0);
                for record in &listing.records {
                    put_bytes(&record.key, &mut out);
                    put_version(record.version, &mut out);
                    out.push(record.is_gone.into());
                    out.put_u64(record.value_bytes as u64);
                }
            }
            Self::Chunk { is_last, bytes } => {
                out.extend([b'B', (*is_last).into()]);
                out.extend_from_slice(bytes);
            }
        }
        out
    }

    pub(super) fn decode(bytes: &Bytes) -> Option<Self> {
        let input = &mut &bytes[..];
        let take_record = |input: &mut &[u8]| {
            Some(RecordMeta {
                key: bytes.slice_ref(take_bytes(input)?),
                version: take_version(input)?,
                is_gone: take_flag(input)?,
                value_bytes: take_size(input)?,
            })
        };
        Some(match input.split_off_first()? {
            b'+' => Self::Done,
            b'.' => Self::NotYet,
            b'-' => Self::Busy,
            b'F' => Self::Full,
            b'S' => Self::Syncing,
            b'X' => Self::Lost,
            b'C' => Self::Changes(Batch {
                is_last: take_flag(input)?,
                has_intents: take_flag(input)?,
                number: take_number(input)?,
                keys: take_all(input, take_key)?,
            }),
            b'L' => Self::Listing(Listing {
                markers: MarkerSet::parse(take_bytes(input)?)?,
                end: Position(take_number(input)?),
                records: take_all(input, take_record)?,
            }),
            b'B' => Self::Chunk { is_last: take_flag(input)?, bytes: bytes.slice_ref(input) },
            _ => return None,
        })
    }
}

impl DumpHeader {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        put_version(self.version, out);
        out.put_u64(self.expires_at.map_or(0, |at| at.0));
        out.put_u64(self.payload_len as u64);
    }

    /// Takes a header from the front of `bytes`.
    pub(super) fn take(bytes: &mut Bytes) -> Option<Self> {
        let input = &mut &bytes[..];
        let version = take_version(input)?;
        let expires_at = Some(take_number(input)?).filter(|&at| at > 0).map(UnixMs);
        let payload_len = take_size(input)?;
        *bytes = bytes.slice_ref(input);
        Some(Self { version, expires_at, payload_len })
    }
}

fn put_keys(keys: &[Bytes], out: &mut Vec<u8>) {
    for key in keys {
        put_bytes(key, out);
    }
}

fn take_key(input: &mut &[u8]) -> Option<Bytes> {
    take_bytes(input).map(Bytes::copy_from_slice)
}

fn take_number(input: &mut &[u8]) -> Option<u64> {
    input.try_get_u64().ok()
}

fn take_size(input: &mut &[u8]) -> Option<usize> {
    take_number(input)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    const SEVEN: &str = "\0\0\0\0\0\0\0\x07";
    const KEY: &str = "\0\0\0\x01k";

    fn version() -> Version {
        Version::of_writer(Hlc(7), 7)
    }

    #[test]
    fn requests_keep_their_bytes() {
        for (step, expected) in [
            (Step::Check, "?"),
            (Step::Pause(Duration::from_millis(7)), &format!("P{SEVEN}")),
            (Step::Mark, "M"),
            (Step::Resume(vec![NodeNumber(2)]), "R\0\x02"),
            (Step::Follow, "F"),
            (Step::Changes(7), &format!("C{SEVEN}")),
            (Step::List(Position(7)), &format!("L{SEVEN}")),
            (Step::Find(vec!["k".into()]), &format!("K{KEY}")),
            (Step::Dump(version(), vec!["k".into()]), &format!("D{SEVEN}{SEVEN}{KEY}")),
            (Step::Chunk(version(), 7), &format!("B{SEVEN}{SEVEN}{SEVEN}")),
            (Step::Close, "X"),
        ] {
            let request = Request { id: version(), epoch: 7, step };
            let bytes = request.encode();
            assert_eq!(bytes, (SEVEN.repeat(3) + expected).as_bytes());
            assert_eq!(Request::decode(&bytes), Some(request));
            assert_eq!(Request::decode(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[test]
    fn answers_keep_their_bytes() {
        let batch = Batch { number: 7, is_last: true, has_intents: false, keys: vec!["k".into()] };
        let record = RecordMeta { key: "k".into(), version: version(), is_gone: false, value_bytes: 7 };
        let listing = Listing { markers: version().into(), end: Position(7), records: vec![record] };
        for (answer, expected) in [
            (Answer::Done, "+"),
            (Answer::NotYet, "."),
            (Answer::Busy, "-"),
            (Answer::Full, "F"),
            (Answer::Syncing, "S"),
            (Answer::Lost, "X"),
            (Answer::Changes(batch), &format!("C\x01\0{SEVEN}{KEY}")),
            (Answer::Listing(listing), &format!("L\0\0\0\x22{}{SEVEN}{KEY}{SEVEN}{SEVEN}\0{SEVEN}", version())),
            (Answer::Chunk { is_last: true, bytes: "v".into() }, "B\x01v"),
        ] {
            assert_eq!(answer.encode(), expected.as_bytes());
            assert_eq!(Answer::decode(&answer.encode().into()), Some(answer));
        }
        let header = DumpHeader { version: version(), expires_at: Some(UnixMs(7)), payload_len: 7 };
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        assert_eq!(bytes, SEVEN.repeat(4).as_bytes());
        assert_eq!(DumpHeader::take(&mut bytes.into()), Some(header));
    }
}
