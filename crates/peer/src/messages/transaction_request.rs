//! The requests of transactions: updates that write several keys in one step.
//!
//! Each key is prepared like that of any other update. What differs is that every replica notes the keys before it
//! promises anything, and accepts or reverts the writes of all keys at once. A large transaction has its keys noted in parts,
//! and writes them one by one. All these requests are one command, `RTXN`.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::record::Record;
use ringkv_base::version::Version;

use super::wire::{
    ENTRY, ParseError, bulk_number, bulk_version, parse_number, parse_version, wrong_argument, wrong_arguments,
};
use crate::{Payload, WireRecord};

/// One request of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionRequest<'a> {
    /// Note the transaction's keys, before they are prepared in the same message: `RTXN BEGIN ballot -|SETTLE key
    /// [key ..]`.
    Begin {
        /// The version that the transaction is going to write.
        ballot: Version,
        /// Whether it settles other transactions of these keys, which their proposers have left.
        settles: bool,
        /// All its keys.
        keys: Vec<&'a [u8]>,
    },
    /// Note the next keys of a large transaction: `RTXN PART ballot -|SETTLE before total key [key ..]`. The reply lists
    /// intents, as that to [`Self::List`] does.
    Part {
        /// The version that the transaction is going to write.
        ballot: Version,
        /// Whether it settles other transactions.
        settles: bool,
        /// How many keys the earlier parts have had.
        before: usize,
        /// How many keys all parts have.
        total: usize,
        /// The keys of this part.
        keys: Vec<&'a [u8]>,
    },
    /// The sender is still at work on a large transaction: `RTXN RENEW ballot`.
    Renew {
        /// The ballot of the transaction.
        ballot: Version,
    },
    /// The writes of the transaction, which a replica accepts all or not at all:
    /// `RTXN ACCEPT ballot count (key base expiry|-|DEL)* value*`. The values are last, so that large ones can be sent
    /// before the request; deletions have none.
    Accept {
        /// The ballot of the promises, which becomes the version of all these records.
        ballot: Version,
        /// The writes.
        writes: Vec<TransactionWrite<'a>>,
        /// The encoded entry of the ledger, or nothing. It stands behind the ballot, as `ENTRY entry`.
        entry: &'a [u8],
    },
    /// Revert all writes of the transaction, or none: `RTXN REVERT ballot key [key ..]`.
    Revert {
        /// The version of the writes.
        ballot: Version,
        /// The keys that it has written.
        keys: Vec<&'a [u8]>,
    },
    /// All or none of the writes are certain to stay: `RTXN RESOLVE ballot [SETTLED]`.
    Resolve {
        /// The ballot of the transaction.
        ballot: Version,
        /// Whether it has settled the others.
        has_settled: bool,
    },
    /// A node that catches up asks for the transactions that may not be decided, which it has to know before it counts:
    /// `RTXN LIST`.
    List,
    /// Asks the receiver to settle the transactions of these keys: `RTXN SETTLE key key [key ..]`. It replies at once, with
    /// `OK` if it is going to.
    Settle {
        /// All keys of these transactions.
        keys: Vec<&'a [u8]>,
    },
    /// A settling transaction has succeeded for these keys and left out its others: `RTXN RELEASE ballot key [key ..]`.
    Release {
        /// The ballot of the settling transaction.
        ballot: Version,
        /// The keys that the transactions which it has settled hold no longer.
        keys: Vec<&'a [u8]>,
    },
    /// The sender proposes transactions of these keys, which it does not keep, and asks for their other updates, too:
    /// `RTXN ANNOUNCE ballot key [key ..]`.
    Announce {
        /// The id of the assignment, which lasts for a minute.
        ballot: Version,
        /// The keys.
        keys: Vec<&'a [u8]>,
    },
    /// The updates of these keys are to go to one proposer for a while: `RTXN ASSIGN id key [key ..]`.
    Assign {
        /// It names that proposer. Of two assignments, the one with the smaller id holds.
        id: Version,
        /// The keys.
        keys: Vec<&'a [u8]>,
    },
    /// A coordinator asks a replica that has stored its write whether the ack is still deferred: `RTXN ASK version DEFERRED key`.
    /// `WITHHELD` says so, and `OK` is the ack.
    Ask {
        /// The version of the write.
        version: Version,
        /// Its key.
        key: &'a [u8],
    },
}

/// The keys of a transaction that may not be decided.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Intent {
    /// The transaction's ballot.
    pub ballot: Version,
    /// Whether it settles others.
    pub settles: bool,
    /// Its keys.
    pub keys: Vec<Bytes>,
}

/// The write of one key by a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionWrite<'a> {
    /// What is written.
    pub record: WireRecord<'a>,
    /// The newest version of the key that the transaction has read.
    pub base: Version,
}

/// The name of the command.
const NAME: &str = "RTXN";

const BEGIN: &[u8] = b"BEGIN";
const PART: &[u8] = b"PART";
const RENEW: &[u8] = b"RENEW";
const ACCEPT: &[u8] = b"ACCEPT";
const REVERT: &[u8] = b"REVERT";
const RESOLVE: &[u8] = b"RESOLVE";
const LIST: &[u8] = b"LIST";
const RELEASE: &[u8] = b"RELEASE";
const ANNOUNCE: &[u8] = b"ANNOUNCE";
const ASSIGN: &[u8] = b"ASSIGN";
const ASK: &[u8] = b"ASK";
const DEFERRED: &[u8] = b"DEFERRED";
/// The first element of the reply to `RTXN LIST`.
pub(super) const INTENTS: &[u8] = b"INTENTS";
const SETTLES: &[u8] = b"SETTLE";
const SETTLED: &[u8] = b"SETTLED";
const NO_OPTION: &[u8] = b"-";
/// In place of an expiry: the write deletes its key, and has no value.
const DELETES: &[u8] = b"DEL";

/// How many arguments each write has before the values.
const WRITE_ARGS: usize = 3;
/// Room for the write of a short key and value, so that a message seldom has to grow.
const SHORT_WRITE_BYTES: usize = 128;

impl<'a> TransactionRequest<'a> {
    /// Appends the request as an array of bulk strings to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let begin = |word: &[u8], ballot: Version, others: usize, out: &mut Vec<u8>| {
            reply::array(out, 3 + others);
            reply::bulk(out, NAME.as_bytes());
            reply::bulk(out, word);
            bulk_version(ballot, out);
        };
        match self {
            Self::Begin { ballot, settles, keys } => {
                begin(BEGIN, *ballot, 1 + keys.len(), out);
                reply::bulk(out, if *settles { SETTLES } else { NO_OPTION });
                for key in keys {
                    reply::bulk(out, key);
                }
            }
            Self::Part { ballot, settles, before, total, keys } => {
                begin(PART, *ballot, 3 + keys.len(), out);
                reply::bulk(out, if *settles { SETTLES } else { NO_OPTION });
                bulk_number(*before as u64, out);
                bulk_number(*total as u64, out);
                for key in keys {
                    reply::bulk(out, key);
                }
            }
            Self::Renew { ballot } => begin(RENEW, *ballot, 0, out),
            Self::Accept { ballot, writes, entry } => {
                let values = || writes.iter().filter_map(|write| write.record.value);
                out.reserve((1 + writes.len()) * SHORT_WRITE_BYTES);
                begin(
                    ACCEPT,
                    *ballot,
                    1 + WRITE_ARGS * writes.len() + values().count() + 2 * usize::from(!entry.is_empty()),
                    out,
                );
                if !entry.is_empty() {
                    reply::bulk(out, ENTRY);
                    reply::bulk(out, entry);
                }
                bulk_number(writes.len() as u64, out);
                for TransactionWrite { record: Record { key, value, expires_at }, base } in writes {
                    reply::bulk(out, key);
                    bulk_version(*base, out);
                    match value {
                        Some(value) => value.format.bulk_word(*expires_at, out),
                        None => reply::bulk(out, DELETES),
                    }
                }
                for value in values() {
                    reply::bulk(out, value.bytes);
                }
            }
            Self::Ask { version, key } => {
                begin(ASK, *version, 2, out);
                reply::bulk(out, DEFERRED);
                reply::bulk(out, key);
            }
            Self::Revert { ballot, keys }
            | Self::Release { ballot, keys }
            | Self::Announce { ballot, keys }
            | Self::Assign { id: ballot, keys } => {
                let word = match self {
                    Self::Revert { .. } => REVERT,
                    Self::Release { .. } => RELEASE,
                    Self::Assign { .. } => ASSIGN,
                    _ => ANNOUNCE,
                };
                begin(word, *ballot, keys.len(), out);
                for key in keys {
                    reply::bulk(out, key);
                }
            }
            Self::Resolve { ballot, has_settled } => {
                begin(RESOLVE, *ballot, usize::from(*has_settled), out);
                if *has_settled {
                    reply::bulk(out, SETTLED);
                }
            }
            Self::List => {
                reply::array(out, 2);
                reply::bulk(out, NAME.as_bytes());
                reply::bulk(out, LIST);
            }
            Self::Settle { keys } => {
                reply::array(out, 2 + keys.len());
                for word in [NAME.as_bytes(), SETTLES].iter().chain(keys) {
                    reply::bulk(out, word);
                }
            }
        }
    }

    /// Reads the arguments behind the command's name.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        let wrong = || wrong_arguments(NAME.as_bytes());
        match args {
            [LIST] => return Ok(Self::List),
            [SETTLES, keys @ ..] if keys.len() > 1 => return Ok(Self::Settle { keys: keys.into() }),
            _ => {}
        }
        let (&[word, ballot], rest) = args.split_first_chunk().ok_or_else(wrong)?;
        let ballot = parse_version(ballot)?;
        let (entry, rest) = match (word, rest) {
            (ACCEPT, [ENTRY, entry @ [_, ..], rest @ ..]) => (*entry, rest),
            _ => (&[][..], rest),
        };
        match (word, rest) {
            (BEGIN, [SETTLES, keys @ ..]) if !keys.is_empty() => {
                Ok(Self::Begin { ballot, settles: true, keys: keys.into() })
            }
            (BEGIN, [NO_OPTION, keys @ ..]) if !keys.is_empty() => {
                Ok(Self::Begin { ballot, settles: false, keys: keys.into() })
            }
            (PART, [option @ (SETTLES | NO_OPTION), before, total, keys @ ..]) if !keys.is_empty() => {
                let count = |word: &[u8]| {
                    let count = parse_number(word).and_then(|count| usize::try_from(count).ok());
                    count.ok_or_else(|| wrong_argument("number of keys", word))
                };
                let (settles, keys) = (*option == SETTLES, keys.into());
                Ok(Self::Part { ballot, settles, before: count(before)?, total: count(total)?, keys })
            }
            (RENEW, []) => Ok(Self::Renew { ballot }),
            (ACCEPT, [count, rest @ ..]) => {
                let count = parse_number(count).ok_or_else(|| wrong_argument("number of writes", count))?;
                let heads = usize::try_from(count).ok().and_then(|count| count.checked_mul(WRITE_ARGS));
                let (heads, values) = heads.and_then(|heads| rest.split_at_checked(heads)).ok_or_else(wrong)?;
                let mut values = values.iter();
                let write = |head: &[&'a [u8]]| {
                    let (key, base) = (head[0], parse_version(head[1])?);
                    if head[2] == DELETES {
                        return Ok(TransactionWrite { record: Record::new(key, None, None), base });
                    }
                    let (value, expires_at) = Payload::parse(head[2], values.next().copied())?;
                    Ok(TransactionWrite { record: Record::new(key, Some(value.ok_or_else(wrong)?), expires_at), base })
                };
                let writes = heads.chunks_exact(WRITE_ARGS).map(write).collect::<Result<Vec<_>, ParseError>>()?;
                if writes.is_empty() || values.next().is_some() {
                    Err(wrong())
                } else {
                    Ok(Self::Accept { ballot, writes, entry })
                }
            }
            (REVERT, [_, ..]) => Ok(Self::Revert { ballot, keys: rest.into() }),
            (RELEASE, [_, ..]) => Ok(Self::Release { ballot, keys: rest.into() }),
            (ANNOUNCE, [_, ..]) => Ok(Self::Announce { ballot, keys: rest.into() }),
            (ASSIGN, [_, ..]) => Ok(Self::Assign { id: ballot, keys: rest.into() }),
            (ASK, &[DEFERRED, key]) => Ok(Self::Ask { version: ballot, key }),
            (RESOLVE, []) => Ok(Self::Resolve { ballot, has_settled: false }),
            (RESOLVE, [SETTLED]) => Ok(Self::Resolve { ballot, has_settled: true }),
            _ => Err(wrong()),
        }
    }
}

/// Appends the reply to [`TransactionRequest::List`]: an array of `INTENTS`, and for each transaction its ballot, `-` or
/// `SETTLE`, the number of its keys, and these.
pub(super) fn encode_intents(intents: &[Intent], out: &mut Vec<u8>) {
    reply::array(out, 1 + intents.iter().map(|intent| 3 + intent.keys.len()).sum::<usize>());
    reply::bulk(out, INTENTS);
    for Intent { ballot, settles, keys } in intents {
        bulk_version(*ballot, out);
        reply::bulk(out, if *settles { SETTLES } else { NO_OPTION });
        bulk_number(keys.len() as u64, out);
        for key in keys {
            reply::bulk(out, key);
        }
    }
}

/// Reads the elements behind [`INTENTS`].
pub(super) fn parse_intents(mut parts: &[Bytes]) -> Option<Vec<Intent>> {
    let mut intents = Vec::new();
    while let [ballot, option, count, rest @ ..] = parts {
        let (keys, others) = rest.split_at_checked(usize::try_from(parse_number(count)?).ok()?)?;
        intents.push(Intent { ballot: Version::parse(ballot)?, settles: option == SETTLES, keys: keys.to_vec() });
        parts = others;
    }
    parts.is_empty().then_some(intents)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&'static [u8]]) -> Result<TransactionRequest<'static>, ParseError> {
        TransactionRequest::parse(args)
    }

    #[test]
    fn a_request_with_too_few_or_too_many_arguments_is_refused() {
        let ballot: &[u8] = b"0000000000000009-0002-000000000007";
        let accept = |rest: &[&'static [u8]]| parse(&[&[ACCEPT, ballot], rest].concat());
        assert!(accept(&[b"1", b"k", ballot, b"-", b"v"]).is_ok());
        assert!(accept(&[b"1", b"k", ballot, DELETES]).is_ok());
        for rest in [
            &[b"1".as_slice(), b"k", ballot, b"-"][..],
            &[b"1", b"k", ballot, DELETES, b"v"],
            &[b"2", b"k", ballot, b"-", b"v"],
            &[b"0"],
            &[b"6148914691236517206", b"k", ballot, b"-", b"v"],
            &[b"-1", b"k", ballot, b"-", b"v"],
            &[],
        ] {
            assert!(accept(rest).is_err(), "{rest:?}");
        }
        for args in [&[][..], &[BEGIN], &[BEGIN, ballot, NO_OPTION], &[BEGIN, ballot, b"x", b"k"], &[REVERT, ballot]] {
            assert!(parse(args).is_err(), "{args:?}");
        }
        assert!(parse(&[RESOLVE, ballot, b"k"]).is_err());
    }
}
