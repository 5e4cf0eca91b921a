//! Requests between nodes for updates, as RESP commands.
//!
//! The coordinator of an update forwards the client's command to the key's proposer. The update may take several round
//! trips, and a link returns replies in order, so the client's reply comes back as a request of its own. The proposer
//! sends two rounds of requests to the replicas: to read and to write.

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::record::Record;
use ringkv_base::util::phases::PhaseTimes;
use ringkv_base::version::{Hlc, Incarnation, Version};

use super::wire::{ENTRY, number_of};

use super::update_result::UpdateResult;
use super::wire::{
    ParseError, WHOLE, bulk_number, bulk_version, parse_incarnation, parse_number, parse_protocol, parse_version,
    protocol_word, wrong_argument, wrong_arguments,
};
use crate::{ConditionalWrite, Payload, WireRecord};

/// Follows a ballot. The replica is to return even a record that may still be reverted.
const FORCE: &[u8] = b"INSIST";
/// In the same place if the replica is not to return such a record, but another argument follows.
const TENTATIVE: &[u8] = b"-";
/// In place of a known version: no long value is needed.
const OMIT_LONG: &[u8] = b"BRIEF";
/// In the same place if only large collections are omitted, but another argument follows.
const OMIT_TREES: &[u8] = b"-";

/// Which values the reply to a [`Prepare`](UpdateRequest::Prepare) omits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OmittedValues {
    /// None.
    Nothing,
    /// Large collections, for which the reply has a summary. This is what a request without the argument means.
    Trees,
    /// The value of the record with this version, which the proposer already has. The reply is `OK` then. Also
    /// the values of older records, and large collections.
    Known(Version),
    /// Every long value. The proposer does not need the value, and the reply has an empty one instead.
    Long,
}

/// One request of an update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UpdateRequest<'a> {
    /// Return the newest record, and promise to accept nothing older than `ballot` that the replica does not show yet:
    /// `RPREPARE key ballot [INSIST]`, or `RPREPARE key ballot INSIST|- version|BRIEF|WHOLE` if values are omitted.
    Prepare {
        /// The key, of any bytes.
        key: &'a [u8],
        /// The version that the update is going to write.
        ballot: Version,
        /// Whether to return even a record that may still be reverted.
        force: bool,
        /// Which values the reply omits.
        omitted: OmittedValues,
        /// The time of the oldest id among the requests that have this key as their first. It is a last argument, before which `-`
        /// stands for the usual omissions. If it is fenced, the reply is `STALE` with the fence.
        oldest_id: Option<Hlc>,
    },
    /// The update's write. A replica accepts it only if its promise is still in force and nothing newer than `base` has
    /// arrived in between: `RACCEPT key ballot base expiry|- [value]`. Uncommitted until a watermark passes it, like
    /// any new write.
    Accept {
        /// What is written. It is boxed so that all other requests stay small.
        record: Box<WireRecord<'a>>,
        /// The ballot of the promise, which becomes the record's version.
        ballot: Version,
        /// The newest version that the update has seen.
        base: Version,
        /// The encoded entry of the ledger, or nothing. It stands behind the base, as `ENTRY entry`.
        entry: &'a [u8],
    },
    /// The record that the update has seen, for a replica that may lack it:
    /// `RBASE key ballot version expiry|- [value]`.
    BaseRecord {
        /// The record.
        record: WireRecord<'a>,
        /// The record's version.
        version: Version,
        /// The ballot that was promised to the update.
        ballot: Version,
    },
    /// Updates in one round.
    Conditional(Vec<ConditionalWrite<'a>>),
    /// An update for the receiver to carry out: `RCALL id 2|3 word [word ..]`. `OK` only says that it was accepted.
    Forward {
        /// Identifies the forwarded update. It is unique within one incarnation of the sender.
        id: u64,
        /// The RESP version of the client's reply.
        protocol: Protocol,
        /// The client's command.
        command: Vec<&'a [u8]>,
    },
    /// The result of an update that the receiver has forwarded:
    /// `RDONE id end slots (key version)* [times] reply|error`.
    ForwardResult {
        /// The `id` of the forwarded update.
        id: u64,
        /// How it has ended.
        result: UpdateResult<&'a [u8]>,
        /// The versions with which it has left those of its keys that the receiver keeps.
        versions: Vec<(&'a [u8], Version)>,
        /// Where its time has gone at the sender.
        times: Option<Box<PhaseTimes>>,
    },
    /// This incarnation of the sender stops, so no further updates are to be forwarded to it: `RSTOP incarnation`. The reply
    /// is the number of results that the receiver still awaits from it.
    Stop(Incarnation),
}

impl<'a> UpdateRequest<'a> {
    /// Appends the request as an array of bulk strings to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Prepare { key, ballot, force, omitted, oldest_id } => {
                let arguments: &[u8] = match (omitted, force) {
                    _ if oldest_id.is_some() => b"*6",
                    (OmittedValues::Trees, false) => b"*3",
                    (OmittedValues::Trees, true) => b"*4",
                    _ => b"*5",
                };
                out.extend_from_slice(arguments);
                out.extend_from_slice(b"\r\n$8\r\nRPREPARE\r\n");
                reply::bulk(out, key);
                bulk_version(*ballot, out);
                match omitted {
                    _ if *force => reply::bulk(out, FORCE),
                    OmittedValues::Trees if oldest_id.is_none() => {}
                    _ => reply::bulk(out, TENTATIVE),
                }
                match omitted {
                    OmittedValues::Trees if oldest_id.is_none() => {}
                    OmittedValues::Known(known) => bulk_version(*known, out),
                    OmittedValues::Long => reply::bulk(out, OMIT_LONG),
                    OmittedValues::Trees => reply::bulk(out, OMIT_TREES),
                    OmittedValues::Nothing => reply::bulk(out, WHOLE),
                }
                if let Some(id) = oldest_id {
                    bulk_number(id.0, out);
                }
            }
            Self::Accept { record, ballot, base, entry } => {
                reply::array(out, 5 + usize::from(record.value.is_some()) + 2 * usize::from(!entry.is_empty()));
                out.extend_from_slice(b"$7\r\nRACCEPT\r\n");
                encode_record(**record, (*ballot, *base), entry, out);
            }
            Self::BaseRecord { record, version, ballot } => {
                out.extend_from_slice(if record.value.is_some() { b"*6" } else { b"*5" });
                out.extend_from_slice(b"\r\n$5\r\nRBASE\r\n");
                encode_record(*record, (*ballot, *version), &[], out);
            }
            Self::Conditional(writes) => {
                let mut entries = Vec::new();
                for write in writes {
                    write.encode(&mut entries);
                }
                ConditionalWrite::encode_request(ConditionalWrite::groups(writes).count(), &entries, out);
            }
            Self::Forward { id, protocol, command } => {
                reply::array(out, command.len() + 3);
                out.extend_from_slice(b"$5\r\nRCALL\r\n");
                bulk_number(*id, out);
                reply::bulk(out, protocol_word(*protocol));
                for word in command {
                    reply::bulk(out, word);
                }
            }
            Self::ForwardResult { id, result, versions, times } => {
                reply::array(out, 5 + 2 * versions.len() + usize::from(times.is_some()));
                out.extend_from_slice(b"$5\r\nRDONE\r\n");
                bulk_number(*id, out);
                result.encode_head(out);
                for &(key, version) in versions {
                    reply::bulk(out, key);
                    bulk_version(version, out);
                }
                if let Some(times) = times {
                    reply::bulk(out, &times.encode());
                }
                reply::bulk(out, result.bytes());
            }
            Self::Stop(incarnation) => {
                out.extend_from_slice(b"*2\r\n$5\r\nRSTOP\r\n");
                bulk_number(incarnation.get(), out);
            }
        }
    }

    /// Reads the arguments of the command `name`, which is in upper case.
    pub(crate) fn parse(name: &'static str, rest: &[&'a [u8]]) -> Result<Self, ParseError> {
        match (name, rest) {
            ("RCAS", &[count, entries]) => ConditionalWrite::parse_all(count, entries).map(Self::Conditional),
            ("RPREPARE", &[key, ballot]) => parse_prepare(key, ballot, false, OmittedValues::Trees, None),
            ("RPREPARE", &[key, ballot, FORCE]) => parse_prepare(key, ballot, true, OmittedValues::Trees, None),
            ("RPREPARE", &[key, ballot, how @ (FORCE | TENTATIVE), omitted, ref id @ ..]) if id.len() <= 1 => {
                let oldest_id = id.first().map(|id| number_of("id of a request", id).map(Hlc)).transpose()?;
                let omitted = match omitted {
                    OMIT_LONG => OmittedValues::Long,
                    OMIT_TREES if oldest_id.is_some() => OmittedValues::Trees,
                    WHOLE => OmittedValues::Nothing,
                    known => OmittedValues::Known(parse_version(known)?),
                };
                parse_prepare(key, ballot, how == FORCE, omitted, oldest_id)
            }
            ("RACCEPT", &[key, ballot, base, expiry]) => parse_accept(key, None, ballot, base, expiry, &[]),
            ("RACCEPT", &[key, ballot, base, expiry, value]) => {
                parse_accept(key, Some(value), ballot, base, expiry, &[])
            }
            ("RACCEPT", &[key, ballot, base, ENTRY, entry @ [_, ..], expiry, ref value @ ..]) if value.len() <= 1 => {
                parse_accept(key, value.first().copied(), ballot, base, expiry, entry)
            }
            ("RBASE", &[key, ballot, version, expiry]) => parse_base(key, None, ballot, version, expiry),
            ("RBASE", &[key, ballot, version, expiry, value]) => parse_base(key, Some(value), ballot, version, expiry),
            ("RCALL", [id, protocol, command @ ..]) if !command.is_empty() => {
                let protocol = parse_protocol(protocol)?;
                Ok(Self::Forward { id: parse_id(id)?, protocol, command: command.to_vec() })
            }
            ("RDONE", &[id, end, slots, ref details @ .., reply]) => {
                let (pairs, times) = details.as_chunks();
                let parse_times =
                    |&times| PhaseTimes::decode(times).map(Box::new).ok_or_else(|| wrong_arguments(name.as_bytes()));
                let times = times.first().map(parse_times).transpose()?;
                let versions = pairs.iter().map(|&[key, version]| Ok((key, parse_version(version)?)));
                let versions = versions.collect::<Result<_, ParseError>>()?;
                let id = parse_id(id)?;
                Ok(Self::ForwardResult { id, result: UpdateResult::parse(end, slots, reply)?, versions, times })
            }
            ("RSTOP", &[text]) => {
                parse_incarnation(text).map(Self::Stop).ok_or_else(|| wrong_argument("incarnation", text))
            }
            _ => Err(wrong_arguments(name.as_bytes())),
        }
    }
}

fn encode_record(record: WireRecord<'_>, (first, second): (Version, Version), entry: &[u8], out: &mut Vec<u8>) {
    reply::bulk(out, record.key);
    bulk_version(first, out);
    bulk_version(second, out);
    if !entry.is_empty() {
        reply::bulk(out, ENTRY);
        reply::bulk(out, entry);
    }
    Payload::encode(record.value, record.expires_at, out);
}

fn parse_prepare<'a>(
    key: &'a [u8],
    ballot: &[u8],
    force: bool,
    omitted: OmittedValues,
    oldest_id: Option<Hlc>,
) -> Result<UpdateRequest<'a>, ParseError> {
    Ok(UpdateRequest::Prepare { key, ballot: parse_version(ballot)?, force, omitted, oldest_id })
}

fn parse_accept<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
    ballot: &[u8],
    base: &[u8],
    expiry: &[u8],
    entry: &'a [u8],
) -> Result<UpdateRequest<'a>, ParseError> {
    let (ballot, base) = (parse_version(ballot)?, parse_version(base)?);
    let (value, expires_at) = Payload::parse(expiry, value)?;
    Ok(UpdateRequest::Accept { record: Record { key, value, expires_at }.into(), ballot, base, entry })
}

fn parse_base<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
    ballot: &[u8],
    version: &[u8],
    expiry: &[u8],
) -> Result<UpdateRequest<'a>, ParseError> {
    let (ballot, version) = (parse_version(ballot)?, parse_version(version)?);
    let (value, expires_at) = Payload::parse(expiry, value)?;
    Ok(UpdateRequest::BaseRecord { record: Record { key, value, expires_at }, version, ballot })
}

fn parse_id(text: &[u8]) -> Result<u64, ParseError> {
    parse_number(text).ok_or_else(|| wrong_argument("number of a call", text))
}
