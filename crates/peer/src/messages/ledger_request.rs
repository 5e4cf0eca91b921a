//! The requests by which a request takes effect exactly once (`ringkv_base::ledger`). They are one command, `RLEDGER`.

use ringkv_base::binary::{put_bytes, put_version, take_all, take_bytes, take_version};
use ringkv_base::ledger::LedgerQuery;
use ringkv_base::pubsub::MessageNumber;
use ringkv_base::version::{Hlc, Version};

use super::wire::{ParseError, encode_words, number_of, parse_message_number, parse_version, wrong_arguments};

const NAME: &[u8] = b"RLEDGER";
const SHOW: &[u8] = b"SHOW";
const LIST: &[u8] = b"LIST";
const STORE: &[u8] = b"STORE";
const MARK: &[u8] = b"MARK";
const FLOOR: &[u8] = b"FLOOR";
const FLOORS: &[u8] = b"FLOORS";
const LOST: &[u8] = b"LOST";
const ANSWERED: &[u8] = b"ANSWERED";
const PUBLISH: &[u8] = b"PUBLISH";

/// One of these requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LedgerRequest<'a> {
    /// Asks for the entries of some keys: `RLEDGER SHOW queries [ballot]`. The reply is an excerpt.
    Show {
        /// One for each key.
        queries: Vec<LedgerQuery<'a>>,
        /// The ballot of the attempt that asks; `None` if the sender only copies the records of these keys.
        ballot: Option<Version>,
    },
    /// Asks for the page of all entries that begins at this position: `RLEDGER LIST position`. The reply is an excerpt.
    List(usize),
    /// Has an encoded excerpt stored: `RLEDGER STORE excerpt`.
    Store(&'a [u8]),
    /// Says that W replicas have held these plain writes: `RLEDGER MARK (key:bytes version)*`. The reply has a byte for
    /// each, which is 1 if the mark counts.
    Mark(Vec<(&'a [u8], Version)>),
    /// Brings the sender's clock, and asks for the time below which the receiver has no open request: `RLEDGER FLOOR clock`.
    Floor(Hlc),
    /// Asks what the receiver's peers have last answered to that: `RLEDGER FLOORS`. The reply is `(node:u16 floor:u64)*`.
    Floors,
    /// Asks a proposer for the highest number of a forwarded update whose result may not have reached the sender: `RLEDGER LOST`.
    Lost,
    /// Says that the sender has the replies to these requests: `RLEDGER ANSWERED version*`.
    Answered(Vec<Version>),
    /// Delivers the messages of an attempt, unless they were delivered before:
    /// `RLEDGER PUBLISH ballot messages [number]`.
    Publish {
        /// The ballot of the attempt.
        ballot: Version,
        /// Its encoded messages.
        messages: &'a [u8],
        /// The one number that they have together, unless a node of 0.6.0 is left.
        number: Option<MessageNumber>,
    },
}

impl<'a> LedgerRequest<'a> {
    /// Appends the request as an array of bulk strings to `out`.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut items = Vec::new();
        match self {
            Self::Show { queries, ballot } => {
                for query in queries {
                    query.encode(&mut items);
                }
                match ballot {
                    Some(ballot) => encode_words(&[NAME, SHOW], &[&items, &ballot.to_text()], out),
                    None => encode_words(&[NAME, SHOW], &[&items], out),
                }
            }
            Self::List(from) => encode_words(&[NAME, LIST], &[from.to_string().as_bytes()], out),
            Self::Store(excerpt) => encode_words(&[NAME, STORE], &[excerpt], out),
            Self::Mark(writes) => {
                for &(key, version) in writes {
                    put_bytes(key, &mut items);
                    put_version(version, &mut items);
                }
                encode_words(&[NAME, MARK], &[&items], out);
            }
            Self::Floor(clock) => encode_words(&[NAME, FLOOR], &[clock.0.to_string().as_bytes()], out),
            Self::Floors => encode_words(&[NAME, FLOORS], &[], out),
            Self::Answered(ids) => {
                for &id in ids {
                    put_version(id, &mut items);
                }
                encode_words(&[NAME, ANSWERED], &[&items], out);
            }
            Self::Lost => encode_words(&[NAME, LOST], &[], out),
            Self::Publish { ballot, messages, number: None } => {
                encode_words(&[NAME, PUBLISH], &[&ballot.to_text(), messages], out);
            }
            Self::Publish { ballot, messages, number: Some(number) } => {
                encode_words(&[NAME, PUBLISH], &[&ballot.to_text(), messages, &number.to_bytes()], out);
            }
        }
    }

    /// Reads the arguments behind the command's name.
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        let wrong = || wrong_arguments(NAME);
        let show = |queries, ballot| Some(Self::Show { queries: take_all(queries, LedgerQuery::take)?, ballot });
        match *args {
            [SHOW, queries] => show(queries, None).ok_or_else(wrong),
            [SHOW, queries, ballot] => show(queries, Some(parse_version(ballot)?)).ok_or_else(wrong),
            [LIST, from] => number_of("position", from).map(Self::List),
            [STORE, excerpt] => Ok(Self::Store(excerpt)),
            [MARK, writes] => take_all(writes, |input| Some((take_bytes(input)?, take_version(input)?)))
                .map(Self::Mark)
                .ok_or_else(wrong),
            [FLOOR, clock] => Ok(Self::Floor(Hlc(number_of("reading of a clock", clock)?))),
            [FLOORS] => Ok(Self::Floors),
            [ANSWERED, ids] => take_all(ids, take_version).map(Self::Answered).ok_or_else(wrong),
            [LOST] => Ok(Self::Lost),
            [PUBLISH, ballot, messages] => Ok(Self::Publish { ballot: parse_version(ballot)?, messages, number: None }),
            [PUBLISH, ballot, messages, number] => Ok(Self::Publish {
                ballot: parse_version(ballot)?,
                messages,
                number: Some(parse_message_number(number)?),
            }),
            _ => Err(wrong()),
        }
    }
}
