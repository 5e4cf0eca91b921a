//! `RCLIENTS` and `RTRACK`: the requests by which CLIENT reaches the clients and the keys of other nodes.

use ringkv_base::codec::reply;
use ringkv_base::pubsub::KeyState;

use crate::messages::wire::{
    ParseError, begin_request, bulk_number, bulk_words, encode_words, number_of, wrong_argument,
};

/// The receiver's part of a subcommand of CLIENT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientsRequest<'a> {
    /// CLIENT LIST with these arguments: `RCLIENTS LIST [argument ..]`. The reply has the lines.
    List(Vec<&'a [u8]>),
    /// CLIENT KILL with these arguments: `RCLIENTS KILL argument [argument ..]`. The reply counts the closed clients.
    Kill(Vec<&'a [u8]>),
    /// `RCLIENTS UNBLOCK id [ERROR]`. The reply is 1 if the client was blocked, else 0.
    Unblock {
        /// The client's id.
        client: u64,
        /// Whether the client gets an error, and not the reply of a timeout.
        with_error: bool,
    },
}

impl<'a> ClientsRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::List(filter) => encode_words(&[b"RCLIENTS", b"LIST"], filter, out),
            Self::Kill(filter) => encode_words(&[b"RCLIENTS", b"KILL"], filter, out),
            Self::Unblock { client, with_error } => {
                begin_request(&[b"RCLIENTS", b"UNBLOCK"], 1 + usize::from(*with_error), out);
                bulk_number(*client, out);
                if *with_error {
                    reply::bulk(out, b"ERROR");
                }
            }
        }
    }

    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match args {
            [b"LIST", filter @ ..] => Ok(Self::List(filter.to_vec())),
            [b"KILL", filter @ ..] => Ok(Self::Kill(filter.to_vec())),
            [b"UNBLOCK", id] => Ok(Self::Unblock { client: parse_id(id)?, with_error: false }),
            [b"UNBLOCK", id, b"ERROR"] => Ok(Self::Unblock { client: parse_id(id)?, with_error: true }),
            _ => Err(ParseError::WrongArguments("RCLIENTS")),
        }
    }
}

/// A request on behalf of CLIENT TRACKING.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TrackingRequest<'a> {
    /// Begins or renews the sender's lease as a watcher (`pubsub/watchers.rs`): `RTRACK WATCH`. The reply is its number.
    Watch,
    /// Tells a watcher that these keys have changed: `RTRACK STATES key state [key state ..]`. A state is empty if there was no write.
    States(Vec<(&'a [u8], Option<KeyState>)>),
    /// Tells a watcher that any key may have changed: `RTRACK ALL`.
    All,
    /// Looks for the target of a REDIRECT: `RTRACK FIND id`. The reply is the receiver's `run_id`
    /// if it has this client, else 0.
    Find {
        /// The client's id.
        client: u64,
    },
    /// Sends invalidations to a client that was found: `RTRACK TELL id run_id [name ..]`. The reply is 0 if the client has
    /// left, else 1.
    Tell {
        /// The client's id.
        client: u64,
        /// Keeps the invalidations from a client that has got the same id after a restart.
        run_id: &'a [u8],
        /// The names to invalidate. An empty list stands for all.
        names: Vec<&'a [u8]>,
    },
}

impl<'a> TrackingRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Watch => encode_words(&[b"RTRACK", b"WATCH"], &[], out),
            Self::States(changes) => {
                begin_request(&[b"RTRACK", b"STATES"], 2 * changes.len(), out);
                for (key, state) in changes {
                    reply::bulk(out, key);
                    reply::bulk(out, &state.map(KeyState::encode).unwrap_or_default());
                }
            }
            Self::All => encode_words(&[b"RTRACK", b"ALL"], &[], out),
            Self::Find { client } => {
                begin_request(&[b"RTRACK", b"FIND"], 1, out);
                bulk_number(*client, out);
            }
            Self::Tell { client, run_id, names } => {
                begin_request(&[b"RTRACK", b"TELL"], 2 + names.len(), out);
                bulk_number(*client, out);
                reply::bulk(out, run_id);
                bulk_words(names, out);
            }
        }
    }

    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match args {
            [b"WATCH"] => Ok(Self::Watch),
            [b"STATES", words @ ..] => words.chunks(2).map(parse_change).collect::<Result<_, _>>().map(Self::States),
            [b"ALL"] => Ok(Self::All),
            [b"FIND", id] => Ok(Self::Find { client: parse_id(id)? }),
            [b"TELL", id, run_id, names @ ..] => {
                Ok(Self::Tell { client: parse_id(id)?, run_id, names: names.to_vec() })
            }
            _ => Err(ParseError::WrongArguments("RTRACK")),
        }
    }
}

fn parse_id(word: &[u8]) -> Result<u64, ParseError> {
    number_of("client id", word)
}

fn parse_change<'a>(words: &[&'a [u8]]) -> Result<(&'a [u8], Option<KeyState>), ParseError> {
    match *words {
        [key, []] => Ok((key, None)),
        [key, word] => {
            let state = KeyState::decode(&mut &*word).ok_or_else(|| wrong_argument("state of a key", word))?;
            Ok((key, Some(state)))
        }
        _ => Err(ParseError::WrongArguments("RTRACK")),
    }
}
