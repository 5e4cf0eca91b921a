//! Many reads of one coordinator in one request.
//!
//! A request and a reply for each key would cost both nodes more than the reads. The reply to `RGETS key [key ...]` is
//! one array: `RECORDS`, then two bulk strings for each key, a description of the record and the value, which is empty
//! if there is none:
//!
//! | description | meaning |
//! |---|---|
//! | `version` or `version expiry` | a record with a value; the expiry also names its format (`payload.rs`) |
//! | `version gone` | a tombstone |
//! | `-` | no record |
//! | `SYNCING` | the replica is syncing the slot, and its reply does not count |
//! | `LARGE` | the record has to be requested alone: its value would make the reply too long, or it is withheld |
//!
//! `RBRIEF marks key [key ...]` has the same reply, or that of `RGET` for a single key. `marks` has a digit for each key,
//! as far as needed: 1 makes its read *brief*, so that a long string is replaced by its summary.

use bytes::Bytes;
use ringkv_base::codec::{CompleteArray, reply};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Kind;
use ringkv_base::version::{VERSION_TEXT_BYTES, Version};

use crate::{Format, Payload, PayloadRef, ReadRecord, ReadValue, Summary};

/// For a key without a record.
const MISSING: &[u8] = b"-";
/// For a key whose slot is syncing.
const SYNCING: &[u8] = b"SYNCING";
/// For a value that is left out.
const LARGE: &[u8] = b"LARGE";
/// Follows the version of a tombstone.
const GONE: &[u8] = b" gone";
/// Separates version and expiry.
const SEPARATOR: u8 = b' ';
/// Values that would make the reply longer than this are left out: one reply must not delay others for long.
const REPLY_BYTES_MAX: usize = 256 << 10;

/// What a replica returns for one of several keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadResult {
    /// The newest record of the key.
    Record(ReadRecord),
    /// The replica has no record of the key.
    Missing,
    /// The replica has not caught up on the key's slot.
    Syncing,
    /// The value is too large to be sent with the others.
    Large,
}

/// What a replica returns for several keys, in the order of the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadResults(pub Vec<ReadResult>);

/// Writes the reply straight from the store's memory.
#[derive(Debug)]
pub struct ReadResultsWriter<'a> {
    out: &'a mut Vec<u8>,
    /// Where the reply begins.
    begin: usize,
}

impl ReadRecord {
    /// Whether a brief read has left out its string.
    #[must_use]
    pub fn lacks_string(&self) -> bool {
        matches!(self.value, Some(ReadValue::Summary(Summary { kind: Kind::String, .. })))
    }

    /// Whether it has, or stands for, a string that a brief read leaves out.
    #[must_use]
    pub fn has_long_string(&self) -> bool {
        let whole = self.value.as_ref().and_then(ReadValue::whole);
        self.lacks_string() || whole.is_some_and(|value| Summary::of_string(value.as_ref()).is_some())
    }
}

impl ReadResults {
    /// No reply has more bytes of values.
    pub const VALUE_BYTES_MAX: usize = REPLY_BYTES_MAX;

    /// Makes the read of the key at `position` brief, which is behind those in `marks`.
    pub fn mark_brief(position: usize, marks: &mut Vec<u8>) {
        marks.resize(position, b'0');
        marks.push(b'1');
    }

    /// Whether the read of the key at `position` is brief.
    #[must_use]
    pub fn is_brief(position: usize, marks: &[u8]) -> bool {
        marks.get(position) == Some(&b'1')
    }

    /// Appends a key in the form that `encode_request` takes.
    pub fn encode_key(key: &[u8], keys: &mut Vec<u8>) {
        reply::bulk(keys, key);
    }

    /// Appends the request for `count` keys that [`Self::encode_key`] has encoded.
    pub(crate) fn encode_request(count: usize, marks: &[u8], keys: &[u8], out: &mut Vec<u8>) {
        match count {
            _ if !marks.is_empty() => {
                reply::array(out, count + 2);
                reply::bulk(out, b"RBRIEF");
                reply::bulk(out, marks);
            }
            1 => out.extend_from_slice(b"*2\r\n$4\r\nRGET\r\n"),
            _ => {
                reply::array(out, count + 1);
                out.extend_from_slice(b"$5\r\nRGETS\r\n");
            }
        }
        out.extend_from_slice(keys);
    }

    /// The first element of the array.
    pub(super) const HEAD: &[u8] = b"RECORDS";

    /// Appends the reply.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut writer = ReadResultsWriter::new(self.0.len(), out);
        for result in &self.0 {
            match result {
                ReadResult::Record(ReadRecord { version, expires_at, value }) => {
                    let value = value.as_ref().map(ReadValue::to_brief);
                    writer.push_record(*version, *expires_at, value.as_ref().map(Payload::as_ref));
                }
                ReadResult::Missing => writer.push_missing(),
                ReadResult::Syncing => writer.push_syncing(),
                ReadResult::Large => writer.push_omitted(),
            }
        }
    }

    /// Reads the elements after [`Self::HEAD`].
    pub(crate) fn parse(parts: &[Bytes]) -> Option<Self> {
        let (pairs, []) = parts.as_chunks::<2>() else { return None };
        let result = |[description, value]: &[Bytes; 2]| parse_result(description, value, || value.clone());
        pairs.iter().map(result).collect::<Option<_>>().map(Self)
    }

    /// Reads an array that has arrived whole. Its first element is [`Self::HEAD`].
    pub(super) fn from_array(array: &CompleteArray, frame: &Bytes) -> Option<Self> {
        let mut parts = array.elements(frame).skip(1);
        let mut results = Vec::with_capacity(parts.len() / 2);
        while let Some(description) = parts.next() {
            let index = 2 * results.len() + 2;
            results.push(parse_result(description, parts.next()?, || array.bytes(index, frame))?);
        }
        Some(Self(results))
    }
}

impl<'a> ReadResultsWriter<'a> {
    /// Begins the reply for `keys` keys. As many results must be pushed.
    pub fn new(keys: usize, out: &'a mut Vec<u8>) -> Self {
        let begin = out.len();
        reply::array(out, 2 * keys + 1);
        reply::bulk(out, ReadResults::HEAD);
        Self { out, begin }
    }

    /// Adds the record of the next key. Without a `value` it is a tombstone.
    pub fn push_record(&mut self, version: Version, expires_at: Option<UnixMs>, value: Option<PayloadRef<'_>>) {
        let text = version.to_text();
        let Some(Payload { format, bytes: value }) = value else {
            return self.push(&[text.as_slice(), GONE].concat(), &[]);
        };
        if self.out.len() - self.begin + value.len() > REPLY_BYTES_MAX {
            return self.push_omitted();
        }
        match (format, expires_at) {
            (Format::String, None) => self.push(&text, value),
            _ => self.push(&[text.as_slice(), &[SEPARATOR], &format.word(expires_at)].concat(), value),
        }
    }

    /// The record of the next key has to be requested alone.
    pub fn push_omitted(&mut self) {
        self.push(LARGE, &[]);
    }

    /// The replica has no record of the next key.
    pub fn push_missing(&mut self) {
        self.push(MISSING, &[]);
    }

    /// The replica has not caught up on the slot of the next key.
    pub fn push_syncing(&mut self) {
        self.push(SYNCING, &[]);
    }

    fn push(&mut self, description: &[u8], value: &[u8]) {
        reply::bulk(self.out, description);
        reply::bulk(self.out, value);
    }
}

/// Reads the two strings of a key. `keep` returns the value without a copy.
fn parse_result(description: &[u8], value: &[u8], keep: impl FnOnce() -> Bytes) -> Option<ReadResult> {
    let Some((version, rest)) = description.split_at_checked(VERSION_TEXT_BYTES) else {
        return [(MISSING, ReadResult::Missing), (SYNCING, ReadResult::Syncing), (LARGE, ReadResult::Large)]
            .into_iter()
            .find_map(|(word, result)| (description == word && value.is_empty()).then_some(result));
    };
    let version = Version::parse(version)?;
    let (expires_at, value) = match rest {
        [] => (None, Some(keep().into())),
        GONE if value.is_empty() => (None, None),
        [SEPARATOR, word @ ..] if word != MISSING => {
            let (format, expires_at) = Format::parse_word(word).ok()?;
            (expires_at, Some(ReadValue::decode(format, keep())?))
        }
        _ => return None,
    };
    Some(ReadResult::Record(ReadRecord { version, expires_at, value }))
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;
    use crate::testing::{decode_replies, decode_requests};
    use crate::{PeerReply, PeerRequest};

    use proptest::prelude::*;

    fn version(hlc: u64) -> Version {
        Version::new(Hlc(hlc), NodeNumber(2), Incarnation::new(7))
    }

    /// The results for values of these lengths in one reply.
    fn results_of(lengths: &[usize]) -> Vec<ReadResult> {
        let mut out = b"+OK\r\n".repeat(100_000);
        let begin = out.len();
        let mut writer = ReadResultsWriter::new(lengths.len(), &mut out);
        for (&length, hlc) in lengths.iter().zip(1..) {
            writer.push_record(version(hlc), None, Some(Payload::string(&vec![b'v'; length])));
        }
        match PeerReply::from_frame(decode_replies(&out[begin..]).remove(0)) {
            Ok(PeerReply::ReadResults(ReadResults(results))) => results,
            other => panic!("{other:?}"),
        }
    }

    proptest! {
        #[test]
        fn keys_survive_a_round_trip(keys in prop::collection::vec(any::<Vec<u8>>(), 2..50)) {
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            let mut bytes = Vec::new();
            PeerRequest::ReadMany(keys.clone()).encode(&mut bytes);
            let decoded = decode_requests(&bytes);
            prop_assert_eq!(PeerRequest::parse(&decoded.first()), Ok(PeerRequest::ReadMany(keys)));
        }
    }

    #[test]
    fn a_single_key_is_requested_with_rget() {
        let (mut alone, mut expected) = (Vec::new(), Vec::new());
        PeerRequest::ReadMany(vec![b"k"]).encode(&mut alone);
        PeerRequest::Read { key: b"k" }.encode(&mut expected);
        assert_eq!(alone, expected);
        assert_eq!(alone, b"*2\r\n$4\r\nRGET\r\n$1\r\nk\r\n");
    }

    #[test]
    fn a_request_without_a_key_is_refused() {
        let refused = PeerRequest::parse_args(&[b"RGETS"]).unwrap_err();
        assert_eq!(refused.to_string(), "wrong arguments for 'RGETS'");
    }

    #[test]
    fn values_that_would_make_the_reply_too_long_are_left_out_and_the_rest_is_not() {
        let is_large = |lengths: &[usize]| -> Vec<bool> {
            results_of(lengths).iter().map(|result| *result == ReadResult::Large).collect()
        };
        assert_eq!(is_large(&[1, 0, 1000]), [false, false, false]);
        assert_eq!(is_large(&[REPLY_BYTES_MAX, 1]), [true, false]);
        let half = REPLY_BYTES_MAX / 2;
        assert_eq!(is_large(&[half, half, 10, half, 20]), [false, true, false, true, false]);
    }

    #[test]
    fn invalid_results_are_refused() {
        let text = version(1).to_string();
        for (there, value) in [
            ("", ""),
            ("-", "v"),
            ("SYNCING", "v"),
            ("LARGE", "v"),
            ("OTHER", ""),
            (&*format!("{text} gone"), "v"),
            (&*format!("{text} "), "v"),
            (&*format!("{text} soon"), "v"),
            (&*format!("{text}5"), "v"),
            (&text[1..], "v"),
        ] {
            assert_eq!(parse_result(there.as_bytes(), value.as_bytes(), || unreachable!()), None, "{there}");
        }
        assert_eq!(ReadResults::parse(&[Bytes::from_static(MISSING)]), None, "a value is missing");
    }
}
