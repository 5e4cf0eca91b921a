//! `RBLOCK`: what the node of a blocked client and the node with a wait queue tell each other.

use std::time::Duration;

use ringkv_base::codec::reply;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;

use crate::messages::wire::{
    ParseError, begin_request, bulk_number, bulk_version, bulk_words, number_of, wrong_argument,
};

const NAME: &str = "RBLOCK";
/// The number of arguments that an entry takes.
const ENTRY_WORDS: usize = 3;
const PLACE_WORDS: usize = 3;

/// The place of a client in the wait queue of a key: `began client key`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueEntry<'a> {
    /// When the client began to wait, in microseconds.
    pub began: u64,
    /// The client's id.
    pub client: u64,
    /// The key, of any bytes.
    pub key: &'a [u8],
}

/// The place of a client's pop among those of the clients that were woken with it: `wave rank size`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// Identifies these clients.
    pub wave: Version,
    /// How many of them have waited longer.
    pub rank: u32,
    /// How many they are.
    pub size: u32,
}

/// A request about entries of wait queues. Any of them may be lost, since entries are renewed and expire.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitQueueRequest<'a> {
    /// Adds or renews an entry, with the client's command for this key: `RBLOCK WAIT entry word [word ..]`.
    Wait(QueueEntry<'a>, Vec<&'a [u8]>),
    /// Renews entries: `RBLOCK RENEW entry [entry ..]`.
    Renew(Vec<QueueEntry<'a>>),
    /// Removes an entry: `RBLOCK DONE entry`.
    Done(QueueEntry<'a>),
    /// Tells the client's node that the key has something for the client: `RBLOCK WAKE entry`.
    Wake(QueueEntry<'a>),
    /// Tells the client's node that an entry which it has renewed has to be added again: `RBLOCK LOST entry`.
    Lost(QueueEntry<'a>),
    /// As `Wait`, for an entry that ends by itself after so many microseconds: `RBLOCK WAITFOR entry time word [word ..]`.
    WaitFor(QueueEntry<'a>, Duration, Vec<&'a [u8]>),
    /// As `Wake`, for one of several clients, whose pops this proposer puts in order: `RBLOCK WAVE entry proposer place`.
    WakeInWave(QueueEntry<'a>, NodeNumber, Place),
    /// Tells that proposer that no pop comes for a place: `RBLOCK PASS place`.
    Pass(Place),
    /// Tells all nodes that clients are blocked on these keys: `RBLOCK BLOCKED key [key ..]`.
    Blocked(Vec<&'a [u8]>),
    /// Tells them that a key has elements left after all these clients were served: `RBLOCK UNBLOCKED key`.
    Unblocked(&'a [u8]),
    /// Asks to be told when the clients that a key can serve now have been served: `RBLOCK AWAIT number key`.
    Await(u64, &'a [u8]),
    /// Tells that, and the version of the value that the queue's node has; zero if it has none: `RBLOCK SERVED number version`.
    Served(u64, Version),
}

impl<'a> WaitQueueRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Wait(entry, command) => encode(b"WAIT", &[*entry], command, out),
            Self::Renew(entries) => encode(b"RENEW", entries, &[], out),
            Self::Done(entry) => encode(b"DONE", &[*entry], &[], out),
            Self::Wake(entry) => encode(b"WAKE", &[*entry], &[], out),
            Self::Lost(entry) => encode(b"LOST", &[*entry], &[], out),
            Self::WaitFor(entry, time, command) => {
                begin_request(&[NAME.as_bytes(), b"WAITFOR"], ENTRY_WORDS + 1 + command.len(), out);
                encode_entry(entry, out);
                bulk_number(time.as_micros().try_into().unwrap_or(u64::MAX), out);
                bulk_words(command, out);
            }
            Self::WakeInWave(entry, proposer, place) => {
                begin_request(&[NAME.as_bytes(), b"WAVE"], ENTRY_WORDS + 1 + PLACE_WORDS, out);
                encode_entry(entry, out);
                bulk_number(proposer.0.into(), out);
                encode_place(place, out);
            }
            Self::Pass(place) => {
                begin_request(&[NAME.as_bytes(), b"PASS"], PLACE_WORDS, out);
                encode_place(place, out);
            }
            Self::Blocked(keys) => encode(b"BLOCKED", &[], keys, out),
            Self::Unblocked(key) => encode(b"UNBLOCKED", &[], &[key], out),
            Self::Await(number, key) => {
                encode(b"AWAIT", &[], &[itoa::Buffer::new().format(*number).as_bytes(), key], out);
            }
            Self::Served(number, version) => {
                encode(b"SERVED", &[], &[itoa::Buffer::new().format(*number).as_bytes(), &version.to_text()], out);
            }
        }
    }

    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match args {
            [b"WAIT", words @ ..] if words.len() > ENTRY_WORDS => {
                let (entry, command) = words.split_at(ENTRY_WORDS);
                Ok(Self::Wait(parse_entry(entry)?, command.to_vec()))
            }
            [b"RENEW", words @ ..] => {
                words.chunks(ENTRY_WORDS).map(parse_entry).collect::<Result<_, _>>().map(Self::Renew)
            }
            [b"DONE", entry @ ..] => parse_entry(entry).map(Self::Done),
            [b"WAKE", entry @ ..] => parse_entry(entry).map(Self::Wake),
            [b"LOST", entry @ ..] => parse_entry(entry).map(Self::Lost),
            [b"WAITFOR", began, client, key, time, command @ ..] if !command.is_empty() => Ok(Self::WaitFor(
                parse_entry(&[began, client, key])?,
                Duration::from_micros(number_of("time", time)?),
                command.to_vec(),
            )),
            [b"WAVE", began, client, key, proposer, place @ ..] => Ok(Self::WakeInWave(
                parse_entry(&[began, client, key])?,
                NodeNumber(number_of("node", proposer)?),
                parse_place(place)?,
            )),
            [b"PASS", place @ ..] => parse_place(place).map(Self::Pass),
            [b"BLOCKED", keys @ ..] => Ok(Self::Blocked(keys.to_vec())),
            [b"UNBLOCKED", key] => Ok(Self::Unblocked(key)),
            [b"AWAIT", number, key] => Ok(Self::Await(number_of("number", number)?, key)),
            [b"SERVED", number, version] => Ok(Self::Served(
                number_of("number", number)?,
                Version::parse(version).ok_or_else(|| wrong_argument("version", version))?,
            )),
            _ => Err(ParseError::WrongArguments(NAME)),
        }
    }
}

fn encode(verb: &[u8], entries: &[QueueEntry<'_>], command: &[&[u8]], out: &mut Vec<u8>) {
    begin_request(&[NAME.as_bytes(), verb], ENTRY_WORDS * entries.len() + command.len(), out);
    for entry in entries {
        encode_entry(entry, out);
    }
    bulk_words(command, out);
}

fn encode_entry(entry: &QueueEntry<'_>, out: &mut Vec<u8>) {
    bulk_number(entry.began, out);
    bulk_number(entry.client, out);
    reply::bulk(out, entry.key);
}

fn encode_place(place: &Place, out: &mut Vec<u8>) {
    bulk_version(place.wave, out);
    bulk_number(place.rank.into(), out);
    bulk_number(place.size.into(), out);
}

fn parse_place(words: &[&[u8]]) -> Result<Place, ParseError> {
    let [wave, rank, size] = words else { return Err(ParseError::WrongArguments(NAME)) };
    let wave = Version::parse(wave).ok_or_else(|| wrong_argument("version", wave))?;
    Ok(Place { wave, rank: number_of("rank", rank)?, size: number_of("size", size)? })
}

fn parse_entry<'a>(words: &[&'a [u8]]) -> Result<QueueEntry<'a>, ParseError> {
    let [began, client, key] = words else { return Err(ParseError::WrongArguments(NAME)) };
    Ok(QueueEntry { began: number_of("time", began)?, client: number_of("client id", client)?, key })
}
