//! The request that carries all that one round of updates asks of one replica.
//!
//! `RSTEPS count steps` stands for `count` requests, which are served in order, each as if it had come alone. A step is
//! `RTXN BEGIN`, `RPREPARE`, `RBASE` or `RACCEPT`. The ballot and the entry of the ledger are written only where they differ from
//! the last ones, so those of a transaction travel once. Versions and bytes are as in `binary.rs`:
//!
//! ```text
//! step    = flags:u8 [ballot:version] (begin | prepare | record)
//! begin   = count:u32 key:bytes...
//! prepare = key:bytes [known:version] [oldest id:u64]
//! record  = key:bytes base:version [expiry:u64] [value:bytes] [entry of the ledger:bytes]
//! ```
//!
//! The reply is `OK` if that is the reply to every step. Otherwise it is an array of `STEPS` and one string with the frames of
//! all replies. A long string that would take it beyond a megabyte is replaced by its summary.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use ringkv_base::binary::{put_bytes, put_count, put_version, take_bytes, take_count, take_version};
use ringkv_base::codec::{ReplyFrame, reply};
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};

use super::payload::{Format, Payload, WireRecord};
use super::transaction_request::TransactionRequest;
use super::update_request::{OmittedValues, UpdateRequest};
use super::wire::{ParseError, bulk_number, parse_number, wrong_argument};

/// A request has at most so many steps, which bounds its reply.
pub(super) const STEPS_MAX: usize = 64;
/// A step with more bytes of keys, value and entry has its own request, whose reply shows that it has arrived.
const STEP_BYTES_MAX: usize = 4 << 10;

const KIND_BITS: u8 = 0b11;
const BEGIN: u8 = 0;
const PREPARE: u8 = 1;
const BASE: u8 = 2;
const ACCEPT: u8 = 3;
const HAS_BALLOT: u8 = 1 << 2;

/// The flag of a begin.
const SETTLES: u8 = 1 << 3;

/// The flags of a prepare.
const FORCE: u8 = 1 << 3;
const OMITS_KNOWN: u8 = 1 << 4;
const OMITS_LONG: u8 = 1 << 5;
const HAS_OLDEST_ID: u8 = 1 << 6;

/// The flags of a record. Two bits hold the value's position in [`FORMATS`].
const HAS_EXPIRY: u8 = 1 << 3;
const FORMAT_SHIFT: u8 = 4;
const FORMATS: [Option<Format>; 4] = [None, Some(Format::String), Some(Format::Collection), Some(Format::Delta)];
const HAS_NEW_ENTRY: u8 = 1 << 6;
const HAS_LAST_ENTRY: u8 = 1 << 7;

/// The first element of the reply.
const REPLY_HEAD: &[u8] = b"STEPS";
const OK: &[u8] = b"+OK\r\n";

/// One of the requests that [`Steps`] stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step<'a> {
    /// The beginning of a transaction.
    Transaction(TransactionRequest<'a>),
    /// A prepare, a base, or a write.
    Update(UpdateRequest<'a>),
}

/// The steps of one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Steps<'a> {
    encoded: &'a [u8],
    steps: Vec<Step<'a>>,
}

/// The steps of the next request, while they are collected.
#[derive(Debug, Default)]
pub struct StepWriter {
    count: usize,
    encoded: Vec<u8>,
    ballot: Option<Version>,
    /// Where the last entry of the ledger is in `encoded`.
    entry: Range<usize>,
}

/// Reads one step after the other.
struct StepReader<'a> {
    input: &'a [u8],
    ballot: Option<Version>,
    entry: Option<&'a [u8]>,
}

impl<'a> Steps<'a> {
    /// The steps, in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Step<'a>] {
        &self.steps
    }

    /// The steps, in the order of the request.
    #[must_use]
    pub fn into_vec(self) -> Vec<Step<'a>> {
        self.steps
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode_request(self.steps.len(), self.encoded, out);
    }

    /// Reads the arguments of the request.
    pub(super) fn parse(count: &[u8], encoded: &'a [u8]) -> Result<Self, ParseError> {
        // The steps hold clients' values, which do not belong in an error.
        let malformed = || wrong_argument("number of the steps that follow", count);
        let count = parse_number(count).and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| (1..=STEPS_MAX).contains(count)).ok_or_else(malformed)?;
        let mut reader = StepReader { input: encoded, ballot: None, entry: None };
        let mut steps = Vec::with_capacity(count);
        for _ in 0..count {
            steps.push(reader.take().ok_or_else(malformed)?);
        }
        if reader.input.is_empty() { Ok(Self { encoded, steps }) } else { Err(malformed()) }
    }

    /// Appends the reply, given the frames of the replies to all steps.
    pub fn encode_reply(frames: &[u8], out: &mut Vec<u8>) {
        if frames.chunks(OK.len()).all(|frame| frame == OK) {
            return out.extend_from_slice(OK);
        }
        reply::array(out, 2);
        reply::bulk(out, REPLY_HEAD);
        reply::bulk(out, frames);
    }

    /// The frames of the replies to all steps, if `frame` is such a reply.
    pub(super) fn frames_in(frame: &ReplyFrame) -> Option<&Bytes> {
        let ReplyFrame::Array(parts) = frame else { return None };
        let [head, frames] = parts.as_slice() else { return None };
        (head == REPLY_HEAD).then_some(frames)
    }
}

impl StepWriter {
    /// The number of steps.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether it holds no step.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether the next step has to begin another request, given how many bytes one should have.
    #[must_use]
    pub fn is_full(&self, bytes_max: usize) -> bool {
        self.count == STEPS_MAX || self.encoded.len() > bytes_max
    }

    /// Allocates room for at least `bytes` more bytes of encoded steps.
    pub fn reserve(&mut self, bytes: usize) {
        self.encoded.reserve(bytes);
    }

    /// Adds a request as a step. False, and nothing is added, if it needs a request of its own.
    pub fn push_transaction(&mut self, request: &TransactionRequest<'_>) -> bool {
        let TransactionRequest::Begin { ballot, settles, keys } = request else { return false };
        if keys.iter().map(|key| key.len()).sum::<usize>() > STEP_BYTES_MAX {
            return false;
        }
        self.begin_step(BEGIN | flag(*settles, SETTLES), *ballot);
        put_count(keys.len(), &mut self.encoded);
        for key in keys {
            put_bytes(key, &mut self.encoded);
        }
        true
    }

    /// As [`Self::push_transaction`]. A prepare that omits nothing is no step, since it is how a proposer gets the value
    /// of which a step has shown only the summary.
    pub fn push_update(&mut self, request: &UpdateRequest<'_>) -> bool {
        match *request {
            UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id } if key.len() <= STEP_BYTES_MAX => {
                let omits = match omitted {
                    OmittedValues::Nothing => return false,
                    OmittedValues::Trees => 0,
                    OmittedValues::Known(_) => OMITS_KNOWN,
                    OmittedValues::Long => OMITS_LONG,
                };
                self.begin_step(
                    PREPARE | omits | flag(force, FORCE) | flag(oldest_id.is_some(), HAS_OLDEST_ID),
                    ballot,
                );
                put_bytes(key, &mut self.encoded);
                if let OmittedValues::Known(known) = omitted {
                    put_version(known, &mut self.encoded);
                }
                if let Some(id) = oldest_id {
                    self.encoded.put_u64(id.0);
                }
                true
            }
            UpdateRequest::BaseRecord { record, version, ballot } => {
                self.push_record(BASE, record, (ballot, version), &[])
            }
            UpdateRequest::Accept { ref record, ballot, base, entry } => {
                self.push_record(ACCEPT, **record, (ballot, base), entry)
            }
            _ => false,
        }
    }

    fn push_record(
        &mut self,
        kind: u8,
        Record { key, value, expires_at }: WireRecord<'_>,
        (ballot, base): (Version, Version),
        entry: &[u8],
    ) -> bool {
        let has_last_entry = !entry.is_empty() && *entry == self.encoded[self.entry.clone()];
        let new_entry = if has_last_entry { &[] } else { entry };
        let format = (0..).zip(FORMATS).find(|(_, format)| *format == value.map(|value| value.format));
        let bytes = key.len() + value.map_or(0, |value| value.bytes.len()) + new_entry.len();
        let Some((format, _)): Option<(u8, _)> = format.filter(|_| bytes <= STEP_BYTES_MAX) else { return false };
        let flags = kind
            | format << FORMAT_SHIFT
            | flag(expires_at.is_some(), HAS_EXPIRY)
            | flag(!new_entry.is_empty(), HAS_NEW_ENTRY)
            | flag(has_last_entry, HAS_LAST_ENTRY);
        self.begin_step(flags, ballot);
        let out = &mut self.encoded;
        put_bytes(key, out);
        put_version(base, out);
        if let Some(at) = expires_at {
            out.put_u64(at.0);
        }
        if let Some(value) = value {
            put_bytes(value.bytes, out);
        }
        if !new_entry.is_empty() {
            put_bytes(new_entry, out);
            self.entry = out.len() - new_entry.len()..out.len();
        }
        true
    }

    fn begin_step(&mut self, flags: u8, ballot: Version) {
        let is_new = self.ballot.replace(ballot) != Some(ballot);
        self.encoded.push(flags | flag(is_new, HAS_BALLOT));
        if is_new {
            put_version(ballot, &mut self.encoded);
        }
        self.count += 1;
    }

    /// Appends the request for the steps, and begins the next one.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        encode_request(self.count, &self.encoded, out);
        self.encoded.clear();
        (self.count, self.ballot, self.entry) = (0, None, 0..0);
    }
}

impl<'a> StepReader<'a> {
    fn take(&mut self) -> Option<Step<'a>> {
        let flags = self.input.try_get_u8().ok()?;
        let has = |bit| flags & bit != 0;
        if has(HAS_BALLOT) {
            self.ballot = Some(take_version(&mut self.input)?);
        }
        let (ballot, input) = (self.ballot?, &mut self.input);
        if flags & KIND_BITS == BEGIN {
            let keys = (0..take_count(input)?).map(|_| take_bytes(input)).collect::<Option<Vec<_>>>()?;
            let has_keys = !keys.is_empty();
            return has_keys.then_some(Step::Transaction(TransactionRequest::Begin {
                ballot,
                settles: has(SETTLES),
                keys,
            }));
        }
        let key = take_bytes(input)?;
        if flags & KIND_BITS == PREPARE {
            let omitted = match (has(OMITS_KNOWN), has(OMITS_LONG)) {
                (true, _) => OmittedValues::Known(take_version(input)?),
                (false, true) => OmittedValues::Long,
                (false, false) => OmittedValues::Trees,
            };
            let oldest_id = if has(HAS_OLDEST_ID) { Some(Hlc(input.try_get_u64().ok()?)) } else { None };
            return Some(Step::Update(UpdateRequest::Prepare { key, ballot, force: has(FORCE), omitted, oldest_id }));
        }
        let base = take_version(input)?;
        let expires_at = if has(HAS_EXPIRY) { Some(UnixMs(input.try_get_u64().ok()?)) } else { None };
        let value = match FORMATS[usize::from(flags >> FORMAT_SHIFT) % FORMATS.len()] {
            Some(format) => Some(Payload { format, bytes: take_bytes(input)? }),
            None => None,
        };
        let record = Record { key, value, expires_at };
        if flags & KIND_BITS == BASE {
            return Some(Step::Update(UpdateRequest::BaseRecord { record, version: base, ballot }));
        }
        if has(HAS_NEW_ENTRY) {
            self.entry = Some(take_bytes(input)?);
        }
        let entry = if has(HAS_NEW_ENTRY | HAS_LAST_ENTRY) { self.entry? } else { &[] };
        Some(Step::Update(UpdateRequest::Accept { record: record.into(), ballot, base, entry }))
    }
}

fn flag(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}

fn encode_request(count: usize, steps: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"*3\r\n$6\r\nRSTEPS\r\n");
    bulk_number(count as u64, out);
    reply::bulk(out, steps);
}

#[cfg(test)]
#[path = "steps_tests.rs"]
mod tests;
