//! `RSCRIPT`, `RBARRIER` and `RFOLLOW`: the requests on behalf of scripts.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::pubsub::SubscriptionKind;

use crate::messages::wire::{
    ParseError, begin_request, bulk_number, encode_words, number_of, parse_protocol, protocol_word, wrong_argument,
};

/// A request about the scripts that the receiver keeps or runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptRequest<'a> {
    /// Adds a script to the cache: `RSCRIPT text`.
    Add(&'a [u8]),
    /// Empties the cache: `RSCRIPT`.
    Clear,
    /// Asks for the script with these hex digits as its SHA1: `RSCRIPT GET digest`. The reply is its text, or nil.
    Get(&'a [u8]),
    /// Ends the slow scripts: `RSCRIPT KILL ALL`. The reply is their number.
    Kill,
    /// Asks for a running function: `RSCRIPT RUNNING 2|3`. The reply is its description for a client of that protocol, or nil.
    Running(Protocol),
}

impl<'a> ScriptRequest<'a> {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let args: &[&[u8]] = match self {
            Self::Add(text) => &[text],
            Self::Clear => &[],
            Self::Get(digest) => &[b"GET", digest],
            Self::Kill => &[b"KILL", b"ALL"],
            Self::Running(protocol) => &[b"RUNNING", protocol_word(protocol)],
        };
        encode_words(&[b"RSCRIPT"], args, out);
    }

    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match args {
            [text] => Ok(Self::Add(text)),
            [] => Ok(Self::Clear),
            [b"GET", digest] => Ok(Self::Get(digest)),
            [b"KILL", b"ALL"] => Ok(Self::Kill),
            [b"RUNNING", protocol] => parse_protocol(protocol).map(Self::Running),
            _ => Err(ParseError::WrongArguments("RSCRIPT")),
        }
    }
}

/// A step of the barrier with this number (`command/services/pubsub/barrier.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BarrierRequest {
    /// Asks the receiver to make a round trip to all its peers: `RBARRIER BEGIN number`.
    Begin(u64),
    /// The sender has made it: `RBARRIER DONE number`. As a reply, this would hold up all others on the link.
    Done(u64),
}

impl BarrierRequest {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let (verb, number) = match self {
            Self::Begin(number) => ("BEGIN", number),
            Self::Done(number) => ("DONE", number),
        };
        begin_request(&[b"RBARRIER", verb.as_bytes()], 1, out);
        bulk_number(number, out);
    }

    pub(super) fn parse(args: &[&[u8]]) -> Result<Self, ParseError> {
        match args {
            [b"BEGIN", number] => number_of("number of a barrier", number).map(Self::Begin),
            [b"DONE", number] => number_of("number of a barrier", number).map(Self::Done),
            _ => Err(ParseError::WrongArguments("RBARRIER")),
        }
    }
}

/// A request about the numbers of a node's subscribers (`command/services/scripting/subscribers.rs`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FollowRequest {
    /// Asks for all numbers, and for their changes from then on: `RFOLLOW START`.
    Start,
    /// A report of all numbers begins: `RFOLLOW CLEAR`.
    Clear,
    /// These are the numbers of some names now: `RFOLLOW SET kind key count [kind key count ..]`.
    Set(Vec<(SubscriptionKind, Bytes, usize)>),
    /// The report of all numbers has ended: `RFOLLOW COMPLETE`.
    Complete,
}

impl FollowRequest {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Start => encode_words(&[b"RFOLLOW", b"START"], &[], out),
            Self::Clear => encode_words(&[b"RFOLLOW", b"CLEAR"], &[], out),
            Self::Set(counts) => {
                begin_request(&[b"RFOLLOW", b"SET"], 3 * counts.len(), out);
                for (kind, key, count) in counts {
                    reply::bulk(out, letter_of(*kind));
                    reply::bulk(out, key);
                    bulk_number(*count as u64, out);
                }
            }
            Self::Complete => encode_words(&[b"RFOLLOW", b"COMPLETE"], &[], out),
        }
    }

    pub(super) fn parse(args: &[&[u8]]) -> Result<Self, ParseError> {
        match args {
            [b"START"] => Ok(Self::Start),
            [b"CLEAR"] => Ok(Self::Clear),
            [b"SET", words @ ..] => words.chunks(3).map(parse_count).collect::<Result<_, _>>().map(Self::Set),
            [b"COMPLETE"] => Ok(Self::Complete),
            _ => Err(ParseError::WrongArguments("RFOLLOW")),
        }
    }
}

fn letter_of(kind: SubscriptionKind) -> &'static [u8] {
    match kind {
        SubscriptionKind::Channel => b"C",
        SubscriptionKind::Pattern => b"P",
        SubscriptionKind::ShardChannel => b"S",
    }
}

fn parse_count(words: &[&[u8]]) -> Result<(SubscriptionKind, Bytes, usize), ParseError> {
    let &[letter, key, count] = words else { return Err(ParseError::WrongArguments("RFOLLOW")) };
    let kind = SubscriptionKind::ALL.into_iter().find(|&kind| letter_of(kind) == letter);
    let kind = kind.ok_or_else(|| wrong_argument("kind of channel", letter))?;
    Ok((kind, Bytes::copy_from_slice(key), number_of("number of subscribers", count)?))
}
