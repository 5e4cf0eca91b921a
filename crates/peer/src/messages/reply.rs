//! The replies between nodes.
//!
//! Every reply is one flat frame, so that a link can match replies to requests by counting frames. Each variant names
//! the requests that it answers; the link does not check that, the caller does.

use bytes::Bytes;
use ringkv_base::codec::{CompleteArray, Protocol, ReplyFrame, reply};
use ringkv_base::flush::FlushMarkers;
use ringkv_base::pubsub::SubscriberCount;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{VERSION_TEXT_BYTES, Version, parse_hex, to_hex};

use super::records::{ListedRecord, ReadRecord};
use super::wire::{NO_EXPIRY, bulk_number, bulk_version, excerpt, parse_number};
use super::{disk_request, publish, scan, transaction_request};
use crate::{Digest, DiskReport, Format, Intent, Payload, PayloadRef, PeerScanReply, ReadResults, ReadValue, Steps};

/// The reply to one [`PeerRequest`](crate::PeerRequest).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerReply {
    /// Done: `+OK`. To every request without a result.
    Ok,
    /// The write is done, and the key had this record before: `+LIVE version` or `+GONE version`. Only to RDEL, whose
    /// client wants to know whether there was something to delete.
    Prior {
        /// The version of the record before.
        version: Version,
        /// Whether that was a live value and not a tombstone.
        live: bool,
    },
    /// The key has a newer version here, and the write is refused from now on: `-STALE version`. To RSET and RDEL.
    Stale(Version),
    /// As [`Stale`](Self::Stale), but the receiver has not caught up on the slot, so it may lack still newer versions:
    /// `-STALESYNCING version`.
    StaleSyncing(Version),
    /// An update with this larger ballot is under way, or this version arrived before the update's write. Nothing was
    /// done: `-PROMISED version`. To RSET, RDEL, RCOPY, RPREPARE, RACCEPT and RBASE.
    Promised(Version),
    /// The newest record, which has this version, may still be reverted and is not returned: `+WITHHELD version`. To an
    /// RPREPARE without `INSIST`, where the ballot is promised nevertheless, and to an RGET of a key whose transaction is
    /// not decided.
    Unstable(Version),
    /// The replies to several writes, if not all are `+OK`: an array of `EACH` and one line for each write. To RSETS.
    WriteReplies(Vec<PeerReply>),
    /// The replies to several steps, if not all are `+OK`: see `steps.rs`. To RSTEPS.
    StepReplies(Vec<PeerReply>),
    /// The version was already reverted here. Nothing was done: `-VOID`. To RSET, RDEL and RACCEPT.
    Aborted,
    /// The revert is refused, because the version is committed, has been read or is unknown: `-KEPT`. To RREVERT.
    NotReverted,
    /// The receiver has not caught up on the slot: `+SYNCING`. A write is stored, but does not count toward the quorum.
    Syncing,
    /// The version is further ahead of the receiver's wall clock than allowed. Nothing was done: `-DRIFT text`. The
    /// text names both clocks.
    Drift(String),
    /// There is no record of the key, not even a tombstone: a null. To RGET. To RPUBLISH: there are no
    /// subscribers at all, and there will be none for [`IDLE_PROMISE`](ringkv_base::pubsub::IDLE_PROMISE).
    Missing,
    /// The key has no value here, but the receiver may have missed its move to another hash tag: `+UNSURE version`, with
    /// the version of its tombstone, or 0 without one. To RGET and RBRIEF of one key, and only from 0.7.0 on.
    Unsure(Version),
    /// The newest record of the key: an array of version, expiry or `-`, and value; for a tombstone an array of the
    /// version alone. To RGET.
    Record(ReadRecord),
    /// The newest records of several keys. To RGETS.
    ReadResults(ReadResults),
    /// The list of a slot's records: an array of `KEYS`, the position of the next page or `-`, then the key and the
    /// version of each record, with the value's size or, for a tombstone, the word `gone` after the version. To RKEYS.
    Keys {
        /// The records of this page, in no particular order.
        records: Vec<ListedRecord>,
        /// Where the next page begins; `None` if this is the last one.
        next: Option<u32>,
    },
    /// As [`Keys`](Self::Keys), with `HELD`, `1` or `0`, and the sum in place of `KEYS`. To RDISK KEYS.
    Held {
        /// Whether the receiver is still syncing the slot.
        is_syncing: bool,
        /// The sum of the records of this page that are too old to be listed.
        older_sum: u64,
        /// The other records of this page.
        records: Vec<ListedRecord>,
        /// Where the next page begins; `None` if this is the last one.
        next: Option<u32>,
    },
    /// The state of the receiver's disk. To RDISK REPORT and RDISK SYNC.
    Disk(Box<DiskReport>),
    /// Digests in the order of the slots or groups: an array of `DIGESTS`, the flush markers, and the digests. To
    /// RDIGEST and RSUMS.
    Digests {
        /// The flushes that the receiver knows of. To a node that has missed one, the dropped records must not appear
        /// as lacking here.
        flush_markers: FlushMarkers,
        /// The digest of each slot or group.
        digests: Vec<Digest>,
    },
    /// Keys of many slots. To RSCAN.
    Scan(PeerScanReply),
    /// The transactions that may not be decided: see [`TransactionRequest::List`](crate::TransactionRequest).
    Intents(Vec<Intent>),
    /// Names with their numbers of subscribers: an array of `SUBS`, then each name and its number. To RSUBS.
    Subscribers(Vec<SubscriberCount>),
    /// A number: live keys to RCOUNT, subscribers to RPUBLISH, the hybrid clock's bits to RCLOCK, the wall clock's
    /// milliseconds to RBEAT, awaited results to RSTOP. From 2^63 on it is negative on the wire.
    Integer(u64),
    /// Text: a bulk string. To RMEMBER, to RDISK SLOTS, and to INFO, which the dashboard sends over the links.
    Text(Bytes),
    /// Any other error, with its whole text. The receiver did not serve the request and changed nothing.
    Refused(String),
}

/// A frame that no node sends as a reply. The peer's fault: the connection cannot be trusted any more.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a peer's reply: {0}")]
pub struct ReplyError(String);

/// The first element of the array of a slot's keys. No version begins like this, so it cannot be mistaken for a record.
const KEYS: &[u8] = b"KEYS";
/// The same for the keys that a node holds, whether it is syncing or not.
const HELD: &[u8] = b"HELD";
/// In place of a position if there is no next page.
const NO_NEXT: &[u8] = b"-";
/// Follows the version of a tombstone, where other records have the size of their values.
const GONE: &[u8] = b" gone";
/// The first element of the array of replies to several writes.
const EACH: &[u8] = b"EACH";
const LINE_END: &[u8] = b"\r\n";
/// The first element of the array of digests.
const DIGESTS: &[u8] = b"DIGESTS";

impl PeerReply {
    /// The refusal of work whose result would have to be sent on a link that is down.
    #[must_use]
    pub fn no_link_to_sender() -> Self {
        Self::Refused("ERR this node has no link to the sender".to_owned())
    }

    /// Whether a promise or an intent has made the replica refuse the request, or one of its writes.
    #[inline]
    pub fn has_conflict(&self) -> bool {
        let is_conflict = |reply: &Self| matches!(reply, Self::Promised(_));
        is_conflict(self)
            || matches!(self, Self::WriteReplies(each) | Self::StepReplies(each) if each.iter().any(is_conflict))
    }

    /// Appends the frame of a [`Record`](Self::Record) to `out`, straight from the store's memory.
    pub fn encode_record(
        version: Version,
        expires_at: Option<UnixMs>,
        value: Option<PayloadRef<'_>>,
        out: &mut Vec<u8>,
    ) {
        let Some(value) = value else {
            reply::array(out, 1);
            return bulk_version(version, out);
        };
        Self::encode_record_head(version, expires_at, value.format, out);
        reply::bulk(out, value.bytes);
    }

    /// The frame of a [`Record`](Self::Record) without the value, which the caller must append as a bulk string.
    pub fn encode_record_head(version: Version, expires_at: Option<UnixMs>, format: Format, out: &mut Vec<u8>) {
        reply::array(out, 3);
        bulk_version(version, out);
        format.bulk_word(expires_at, out);
    }

    /// Appends the reply's frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Ok => out.extend_from_slice(b"+OK\r\n"),
            Self::Prior { version, live: true } => line(b"+LIVE ", *version, out),
            Self::Prior { version, live: false } => line(b"+GONE ", *version, out),
            Self::Stale(version) => line(b"-STALE ", *version, out),
            Self::StaleSyncing(version) => line(b"-STALESYNCING ", *version, out),
            Self::Promised(version) => line(b"-PROMISED ", *version, out),
            Self::Unstable(version) => line(b"+WITHHELD ", *version, out),
            Self::Unsure(version) => line(b"+UNSURE ", *version, out),
            Self::WriteReplies(replies) => encode_write_replies(replies, out),
            Self::StepReplies(replies) => {
                let mut frames = Vec::new();
                for reply in replies {
                    reply.encode(&mut frames);
                }
                Steps::encode_reply(&frames, out);
            }
            Self::Aborted => out.extend_from_slice(b"-VOID\r\n"),
            Self::NotReverted => out.extend_from_slice(b"-KEPT\r\n"),
            Self::Syncing => out.extend_from_slice(b"+SYNCING\r\n"),
            Self::Drift(text) => error_line(b"-DRIFT ", text, out),
            Self::Missing => reply::null(out, Protocol::Resp2),
            Self::Record(record) => {
                let value = record.value.as_ref().map(ReadValue::to_brief);
                Self::encode_record(record.version, record.expires_at, value.as_ref().map(Payload::as_ref), out);
            }
            Self::ReadResults(records) => records.encode(out),
            Self::Keys { records, next } => encode_keys(&[KEYS], records, *next, out),
            Self::Held { is_syncing, older_sum, records, next } => {
                encode_keys(&[HELD, if *is_syncing { b"1" } else { b"0" }, &to_hex(*older_sum)], records, *next, out);
            }
            Self::Disk(report) => report.encode(out),
            Self::Digests { flush_markers, digests } => {
                reply::array(out, digests.len() + 3);
                reply::bulk(out, DIGESTS);
                reply::bulk(out, &flush_markers.started.to_text());
                reply::bulk(out, &flush_markers.committed.to_text());
                for digest in digests {
                    digest.encode(out);
                }
            }
            Self::Scan(page) => page.encode(out),
            Self::Intents(intents) => transaction_request::encode_intents(intents, out),
            Self::Subscribers(found) => publish::encode_subscribers(found, out),
            Self::Integer(number) => reply::integer(out, number.cast_signed()),
            Self::Text(text) => reply::bulk(out, text),
            Self::Refused(text) => error_line(b"-", text, out),
        }
    }

    /// Reads a reply from its frame. The reader of the link takes [`Self::StepReplies`] apart.
    ///
    /// # Errors
    ///
    /// When no node sends such a frame.
    pub fn from_frame(frame: ReplyFrame) -> Result<Self, ReplyError> {
        match frame {
            ReplyFrame::Simple(text) => from_simple(&text),
            ReplyFrame::Error(text) => from_error(&text),
            ReplyFrame::Integer(number) => Ok(Self::Integer(number.cast_unsigned())),
            ReplyFrame::Null => Ok(Self::Missing),
            ReplyFrame::Array(parts) => from_array(&parts),
            ReplyFrame::Bulk(bytes) => Ok(Self::Text(bytes)),
        }
    }

    /// Whether an array with these elements is a reply to a read, for [`Self::from_complete_array`].
    pub(super) fn is_read_reply<'a>(mut parts: impl ExactSizeIterator<Item = &'a [u8]>) -> bool {
        let count = parts.len();
        parts.next().is_some_and(|head| head == ReadResults::HEAD || count == 3 && head.len() == VERSION_TEXT_BYTES)
    }

    /// Reads the reply to a read from an array that has arrived whole.
    ///
    /// # Errors
    ///
    /// When no node sends such an array.
    pub(super) fn from_complete_array(array: &CompleteArray, frame: Bytes) -> Result<Self, ReplyError> {
        let part = |index| array.elements(&frame).nth(index).unwrap_or_default();
        let (head, expiry) = (part(0), part(1));
        let unexpected = || unexpected("an array that begins with", head);
        if head == ReadResults::HEAD {
            return ReadResults::from_array(array, &frame).map(Self::ReadResults).ok_or_else(unexpected);
        }
        let (record, format) = parse_record(head, expiry).ok_or_else(unexpected)?;
        let value = ReadValue::decode(format, array.trim_to_element(2, frame));
        let value = value.ok_or_else(|| ReplyError("a record with a malformed value".to_owned()))?;
        Ok(Self::Record(ReadRecord { value: Some(value), ..record }))
    }
}

fn line(head: &[u8], version: Version, out: &mut Vec<u8>) {
    out.extend_from_slice(head);
    out.extend_from_slice(&version.to_text());
    out.extend_from_slice(b"\r\n");
}

/// Appends an error line. Line ends within the text become spaces.
fn error_line(head: &[u8], text: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(head);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

fn encode_keys(head: &[&[u8]], records: &[ListedRecord], next: Option<u32>, out: &mut Vec<u8>) {
    reply::array(out, head.len() + 1 + 2 * records.len());
    for word in head {
        reply::bulk(out, word);
    }
    match next {
        Some(position) => bulk_number(position.into(), out),
        None => reply::bulk(out, NO_NEXT),
    }
    for ListedRecord { key, version, is_gone, value_bytes } in records {
        reply::bulk(out, key);
        let mut details = version.to_text().to_vec();
        match is_gone {
            true => details.extend_from_slice(GONE),
            false => {
                details.push(b' ');
                details.extend_from_slice(itoa::Buffer::new().format(*value_bytes).as_bytes());
            }
        }
        reply::bulk(out, &details);
    }
}

fn encode_write_replies(replies: &[PeerReply], out: &mut Vec<u8>) {
    reply::array(out, replies.len() + 1);
    reply::bulk(out, EACH);
    let mut line = Vec::new();
    for reply in replies {
        line.clear();
        reply.encode(&mut line);
        reply::bulk(out, line.strip_suffix(LINE_END).unwrap_or(&line));
    }
}

fn parse_write_replies(lines: &[Bytes]) -> Option<PeerReply> {
    let reply_of = |line: &Bytes| match line.split_first()? {
        (b'+', text) => from_simple(text).ok(),
        (b'-', text) => from_error(text).ok(),
        _ => None,
    };
    lines.iter().map(reply_of).collect::<Option<_>>().map(PeerReply::WriteReplies)
}

fn from_simple(text: &[u8]) -> Result<PeerReply, ReplyError> {
    let prior = |version: &[u8], live| Version::parse(version).map(|version| PeerReply::Prior { version, live });
    let reply = match text {
        b"OK" => Some(PeerReply::Ok),
        b"SYNCING" => Some(PeerReply::Syncing),
        [b'L', b'I', b'V', b'E', b' ', version @ ..] => prior(version, true),
        [b'G', b'O', b'N', b'E', b' ', version @ ..] => prior(version, false),
        _ if let Some(version) = text.strip_prefix(b"UNSURE ") => Version::parse(version).map(PeerReply::Unsure),
        _ => text.strip_prefix(b"WITHHELD ").and_then(Version::parse).map(PeerReply::Unstable),
    };
    reply.ok_or_else(|| unexpected("the status", text))
}

fn from_error(text: &[u8]) -> Result<PeerReply, ReplyError> {
    let words = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    let of_version = |version: &[u8], reply: fn(Version) -> PeerReply| {
        Version::parse(version).map(reply).ok_or_else(|| unexpected("the error", text))
    };
    match text {
        b"VOID" => Ok(PeerReply::Aborted),
        b"KEPT" => Ok(PeerReply::NotReverted),
        _ => match text.split_at(text.iter().position(|&byte| byte == b' ').map_or(0, |at| at + 1)) {
            (b"STALE ", version) => of_version(version, PeerReply::Stale),
            (b"STALESYNCING ", version) => of_version(version, PeerReply::StaleSyncing),
            (b"PROMISED ", version) => of_version(version, PeerReply::Promised),
            (b"DRIFT ", rest) => Ok(PeerReply::Drift(words(rest))),
            _ => Ok(PeerReply::Refused(words(text))),
        },
    }
}

fn from_array(parts: &[Bytes]) -> Result<PeerReply, ReplyError> {
    let reply = match parts {
        [head, next, rest @ ..] if head == KEYS => parse_keys(next, rest),
        [head, is_syncing, sum, next, rest @ ..] if head == HELD => parse_held(is_syncing, sum, parse_keys(next, rest)),
        [head, rest @ ..] if head == disk_request::DISK => DiskReport::parse(rest).map(Box::new).map(PeerReply::Disk),
        [head, lines @ ..] if head == EACH => parse_write_replies(lines),
        [head, rest @ ..] if head == ReadResults::HEAD => ReadResults::parse(rest).map(PeerReply::ReadResults),
        [head, rest @ ..] if head == transaction_request::INTENTS => {
            transaction_request::parse_intents(rest).map(PeerReply::Intents)
        }
        [head, rest @ ..] if head == scan::SCAN => PeerScanReply::parse(rest).map(PeerReply::Scan),
        [head, rest @ ..] if head == publish::SUBSCRIBERS => {
            publish::parse_subscribers(rest).map(PeerReply::Subscribers)
        }
        [head, started, committed, rest @ ..] if head == DIGESTS => parse_digests(started, committed, rest),
        [version] => parse_record(version, NO_EXPIRY).map(|(record, _)| PeerReply::Record(record)),
        [version, expiry, value] => parse_record(version, expiry).and_then(|(record, format)| {
            Some(PeerReply::Record(ReadRecord { value: Some(ReadValue::decode(format, value.clone())?), ..record }))
        }),
        _ => None,
    };
    reply.ok_or_else(|| unexpected("an array that begins with", parts.first().map_or(b"", |part| part)))
}

fn parse_keys(next: &[u8], parts: &[Bytes]) -> Option<PeerReply> {
    let next = if next == NO_NEXT { None } else { Some(u32::try_from(parse_number(next)?).ok()?) };
    let (pairs, []) = parts.as_chunks::<2>() else { return None };
    let listed = |[key, details]: &[Bytes; 2]| {
        let (version, word) = details.split_at_checked(VERSION_TEXT_BYTES)?;
        let (version, is_gone) = (Version::parse(version)?, word == GONE);
        let value_bytes = if is_gone { 0 } else { usize::try_from(parse_number(word.strip_prefix(b" ")?)?).ok()? };
        Some(ListedRecord { key: key.clone(), version, is_gone, value_bytes })
    };
    Some(PeerReply::Keys { records: pairs.iter().map(listed).collect::<Option<_>>()?, next })
}

fn parse_digests(started: &[u8], committed: &[u8], parts: &[Bytes]) -> Option<PeerReply> {
    let digests = parts.iter().map(Digest::parse).collect::<Option<_>>()?;
    Some(PeerReply::Digests { flush_markers: FlushMarkers::parse(started, committed)?, digests })
}

/// A record with this version and expiry. The caller adds the value, which has this format.
fn parse_record(version: &[u8], word: &[u8]) -> Option<(ReadRecord, Format)> {
    let (format, expires_at) = Format::parse_word(word).ok()?;
    Some((ReadRecord { version: Version::parse(version)?, expires_at, value: None }, format))
}

fn unexpected(what: &str, text: &[u8]) -> ReplyError {
    ReplyError(format!("{what} '{}'", excerpt(text)))
}

fn parse_held(is_syncing: &[u8], sum: &[u8], keys: Option<PeerReply>) -> Option<PeerReply> {
    let PeerReply::Keys { records, next } = keys? else { return None };
    Some(PeerReply::Held { is_syncing: is_syncing != b"0", older_sum: parse_hex(sum.try_into().ok()?)?, records, next })
}
#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{decode_replies, versions};
    use crate::{DigestState, ReadResult};

    fn values() -> impl Strategy<Value = Bytes> {
        any::<Vec<u8>>().prop_map(Bytes::from)
    }

    fn records() -> impl Strategy<Value = ReadRecord> {
        (versions(), any::<Option<u64>>(), prop::option::of(values())).prop_map(|(version, expiry, value)| ReadRecord {
            version,
            expires_at: value.as_ref().and(expiry).map(UnixMs),
            value: value.map(Into::into),
        })
    }

    fn read_results() -> impl Strategy<Value = ReadResult> {
        let others = prop::sample::select(vec![ReadResult::Missing, ReadResult::Syncing, ReadResult::Large]);
        prop_oneof![records().prop_map(ReadResult::Record), others]
    }

    fn listed() -> impl Strategy<Value = ListedRecord> {
        let parts = (values(), versions(), prop::option::of(0..1_usize << 40));
        parts.prop_map(|(key, version, size)| {
            let (is_gone, value_bytes) = (size.is_none(), size.unwrap_or_default());
            ListedRecord { key, version, is_gone, value_bytes }
        })
    }

    fn digests() -> impl Strategy<Value = Digest> {
        let certainty = prop::sample::select(vec![DigestState::Stable, DigestState::Unstable, DigestState::Syncing]);
        (any::<u64>(), certainty).prop_map(|(sum, certainty)| Digest { sum, state: certainty })
    }

    fn replies() -> impl Strategy<Value = PeerReply> {
        prop_oneof![
            prop::sample::select(vec![
                PeerReply::Ok,
                PeerReply::Aborted,
                PeerReply::NotReverted,
                PeerReply::Syncing,
                PeerReply::Missing
            ]),
            (versions(), any::<bool>()).prop_map(|(version, live)| PeerReply::Prior { version, live }),
            versions().prop_map(PeerReply::Stale),
            versions().prop_map(PeerReply::StaleSyncing),
            versions().prop_map(PeerReply::Unsure),
            versions().prop_map(PeerReply::Promised),
            versions().prop_map(PeerReply::Unstable),
            "[ -~]{0,40}".prop_map(PeerReply::Drift),
            records().prop_map(PeerReply::Record),
            (prop::collection::vec(listed(), 0..9), any::<Option<u32>>())
                .prop_map(|(records, next)| PeerReply::Keys { records, next }),
            ([versions(), versions()], prop::collection::vec(digests(), 0..9)).prop_map(
                |([started, committed], digests)| {
                    PeerReply::Digests {
                        flush_markers: FlushMarkers { started: started.into(), committed: committed.into() },
                        digests,
                    }
                }
            ),
            any::<u64>().prop_map(PeerReply::Integer),
            prop::collection::vec((values(), any::<u64>()), 0..5).prop_map(PeerReply::Subscribers),
            prop::collection::vec(read_results(), 0..5).prop_map(|shown| PeerReply::ReadResults(ReadResults(shown))),
            prop::collection::vec(versions().prop_map(PeerReply::Stale), 0..5).prop_map(|mut replies| {
                replies.extend([PeerReply::Ok, PeerReply::Drift("far".into()), PeerReply::Syncing]);
                PeerReply::WriteReplies(replies)
            }),
            "ERR [ -~]{0,40}".prop_map(PeerReply::Refused),
        ]
    }

    proptest! {
        #[test]
        fn every_reply_survives_a_round_trip(replies in prop::collection::vec(replies(), 1..8)) {
            let mut bytes = Vec::new();
            for reply in &replies {
                reply.encode(&mut bytes);
            }

            let decoded: Result<Vec<_>, _> = decode_replies(&bytes).into_iter().map(PeerReply::from_frame).collect();

            prop_assert_eq!(decoded, Ok(replies));
        }
    }

    #[test]
    fn line_ends_in_an_error_become_spaces() {
        let mut bytes = Vec::new();
        PeerReply::Refused("ERR a\r\nb".into()).encode(&mut bytes);
        assert_eq!(bytes, b"-ERR a  b\r\n");
    }

    #[test]
    fn frames_that_no_node_sends_are_refused() {
        let bytes = Bytes::from_static;
        for frame in [
            ReplyFrame::Simple(bytes(b"PONG")),
            ReplyFrame::Simple(bytes(b"LIVE one")),
            ReplyFrame::Error(bytes(b"STALE one")),
            ReplyFrame::Array(vec![]),
            ReplyFrame::Array(vec![bytes(b"1-1-1"), bytes(b"-")]),
            ReplyFrame::Array(vec![bytes(b"1-1-1"), bytes(b"soon"), bytes(b"v")]),
            ReplyFrame::Array(vec![bytes(b"KEYS")]),
            ReplyFrame::Array(vec![bytes(b"KEYS"), bytes(b"k")]),
            ReplyFrame::Array(vec![bytes(b"KEYS"), bytes(b"-"), bytes(b"k")]),
            ReplyFrame::Array(vec![bytes(b"KEYS"), bytes(b"-"), bytes(b"k"), bytes(b"one")]),
            ReplyFrame::Array(vec![bytes(b"DIGESTS"), bytes(b"one")]),
            ReplyFrame::Array(vec![bytes(b"SUBS"), bytes(b"c")]),
            ReplyFrame::Array(vec![bytes(b"SUBS"), bytes(b"c"), bytes(b"one")]),
            ReplyFrame::Array(vec![bytes(b"EACH"), bytes(b"OK")]),
            ReplyFrame::Array(vec![bytes(b"RECORDS"), bytes(b"-")]),
            ReplyFrame::Array(vec![bytes(b"RECORDS"), bytes(b"1-1-1"), bytes(b"v")]),
        ] {
            let reply = PeerReply::from_frame(frame);
            assert!(reply.is_err(), "became {reply:?}");
        }
    }
}
