//! `RBLOCK`: what the node of a blocked client and the node with a wait queue tell each other.

use crate::codec::reply;
use crate::peer::messages::wire::{ParseError, begin_request, bulk_number, bulk_words, number_of};

const NAME: &str = "RBLOCK";
/// The number of arguments that an entry takes.
const ENTRY_WORDS: usize = 3;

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
}

impl<'a> WaitQueueRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Wait(entry, command) => encode(b"WAIT", &[*entry], command, out),
            Self::Renew(entries) => encode(b"RENEW", entries, &[], out),
            Self::Done(entry) => encode(b"DONE", &[*entry], &[], out),
            Self::Wake(entry) => encode(b"WAKE", &[*entry], &[], out),
            Self::Lost(entry) => encode(b"LOST", &[*entry], &[], out),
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
            _ => Err(ParseError::WrongArguments(NAME)),
        }
    }
}

fn encode(verb: &[u8], entries: &[QueueEntry<'_>], command: &[&[u8]], out: &mut Vec<u8>) {
    begin_request(&[NAME.as_bytes(), verb], ENTRY_WORDS * entries.len() + command.len(), out);
    for entry in entries {
        bulk_number(entry.began, out);
        bulk_number(entry.client, out);
        reply::bulk(out, entry.key);
    }
    bulk_words(command, out);
}

fn parse_entry<'a>(words: &[&'a [u8]]) -> Result<QueueEntry<'a>, ParseError> {
    let [began, client, key] = words else { return Err(ParseError::WrongArguments(NAME)) };
    Ok(QueueEntry { began: number_of("time", began)?, client: number_of("client id", client)?, key })
}
