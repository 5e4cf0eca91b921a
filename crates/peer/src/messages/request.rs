//! The requests between nodes, as RESP commands.
//!
//! They use the clients' own protocol, arrays of bulk strings, so that `redis-cli` and every packet dump can read them.
//! The encoder writes straight into the next message: a write's request is encoded once and then copied to each
//! replica's link. Each variant names its command; only the parser knows how many arguments that takes.

use ringkv_base::codec::{Request, reply};
use ringkv_base::database::Database;
use ringkv_base::flush::FlushMarker;
use ringkv_base::pubsub::{Deposit, Message, MessageNumber, SubscriptionQuery};
use ringkv_base::record::Record;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};
use smallvec::SmallVec;

use super::value_request::ValueRequest;
use super::wire::{
    NAMES, ParseError, WHOLE, bulk_expiry, bulk_number, bulk_version, excerpt, parse_expiry, parse_expiry_or_none,
    parse_incarnation, parse_number, parse_position, parse_slot, parse_version, wrong_argument, wrong_arguments,
};
use super::{batched_writes, publish, scan};
use crate::{
    BacklogRequest, BatchedWrite, CheckRequest, DigestScope, DiskRequest, LedgerRequest, Payload, PeerScanRequest,
    ReadResults, RemovalRequest, ServerRequest, Steps, SyncState, TransactionRequest, UpdateRequest, Watermark,
    WireRecord,
};

/// One request of a node to a peer. Each is answered by exactly one [`PeerReply`](crate::PeerReply).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerRequest<'a> {
    /// A new write, which its coordinator sends to every replica of the key: `RSET key value version [PXAT ms]`, or
    /// `RDEL key version`. Uncommitted until a [`Watermark`](Self::Watermark) of its coordinator passes it.
    Write {
        /// What is written. A delete is sent without an expiry.
        record: Record<'a>,
        /// The version of this write.
        version: Version,
    },
    /// New writes of values without expiry, with ascending versions: `RSETS`, see [`BatchedWrite`].
    WriteMany(Vec<BatchedWrite<'a>>),
    /// A write that gets a new version because too many replicas refused the earlier one as stale:
    /// `RAGAIN key version expiry|- value`. The new version is above all that they reported. Newer writes may have
    /// arrived since, so a replica also accepts this one below writes that are uncommitted.
    RetryWrite {
        /// What is written.
        record: Record<'a, &'a [u8]>,
        /// The new version.
        version: Version,
    },
    /// A record that another replica already holds (from a hint, a read repair, catch-up or anti-entropy):
    /// `RCOPY key version expiry|- [value]`. The receiver treats it as committed.
    Copy {
        /// The record. A summary for its value only asks whether the receiver has this version.
        record: WireRecord<'a>,
        /// The record's version.
        version: Version,
    },
    /// A coordinator reverts its write, which missed its quorum: `RREVERT key version`.
    Revert {
        /// The key, of any bytes.
        key: &'a [u8],
        /// The version of the write to revert.
        version: Version,
    },
    /// A coordinator, or a replica that catches up, asks for the newest record: `RGET key`.
    Read {
        /// The key, of any bytes.
        key: &'a [u8],
    },
    /// As [`Read`](Self::Read), but a large collection is returned whole and not as its summary: `RGET key WHOLE`.
    ReadWhole {
        /// The key, of any bytes.
        key: &'a [u8],
    },
    /// A replica that catches up asks for a record that a syncing node has listed: `RGET key HELD`.
    ReadHeld {
        /// The key, of any bytes.
        key: &'a [u8],
    },
    /// A read asks the proposer of a busy key for its record: `RGET key DECIDED`. The reply is that to a brief read if
    /// the receiver has decided the record in one round, and otherwise
    /// [`PeerReply::Missing`](crate::PeerReply::Missing).
    ReadDecided {
        /// The key, of any bytes.
        key: &'a [u8],
    },
    /// A request about what the receiver holds: see [`DiskRequest`].
    Disk(DiskRequest),
    /// A step in a change of the members: `RMEMBER json`, see `node/membership/messages.rs`.
    Membership(&'a [u8]),
    /// A request about tombstones, or keys that expire or are evicted: `RREMOVAL`.
    Removal(RemovalRequest<'a>),
    /// A request about the ledger: `RLEDGER`.
    Ledger(LedgerRequest<'a>),
    /// Eviction: as a committed [`Flush`](Self::Flush), but the receiver drops the records bit by bit, after it has
    /// replied: `RFLUSH version EVICTED`.
    Evict {
        /// The version up to which everything is gone.
        horizon: Version,
    },
    /// A coordinator asks for the newest records of several keys: `RGETS`, see [`ReadResults`](crate::ReadResults).
    ReadMany(Vec<&'a [u8]>),
    /// As [`Self::ReadMany`], without the long strings of some keys: `RBRIEF marks key [key ...]`.
    ReadBrief {
        /// Which reads are brief.
        marks: &'a [u8],
        /// The keys.
        keys: Vec<&'a [u8]>,
    },
    /// A coordinator asks whether keys have the versions that it has read itself: `RCHECK`, see `checks.rs`.
    Check(CheckRequest<'a>),
    /// The sender's watermark, sent before its requests and whenever a link is idle:
    /// `RMARK incarnation lowest-uncommitted blank|syncing|caught-up`. Every version of that incarnation below
    /// `lowest_uncommitted`, and every version of the sender's earlier incarnations, is committed.
    Watermark(Watermark),
    /// Catch-up and anti-entropy list the versions of all records of a slot, tombstones too, page by page:
    /// `RKEYS slot [position]`.
    Keys {
        /// The slot.
        slot: Slot,
        /// Where the page begins: 0, and then the position from the reply before. It means nothing to another process.
        from: u32,
    },
    /// Anti-entropy asks for digests: `RDIGEST`, `RDIGEST groups` or `RDIGEST group number`.
    Digest(DigestScope),
    /// DBSIZE counts the live keys in the slots whose first replica among `alive` is the receiver:
    /// `RCOUNT node[,node..]`.
    Count {
        /// The nodes that the sender can reach, itself included. Empty: the receiver counts nothing.
        alive: Vec<NodeNumber>,
    },
    /// As [`Count`](Self::Count), for the keys of one database: `RCOUNT node[,node..] database`.
    CountIn {
        /// The nodes that the sender can reach, itself included.
        alive: Vec<NodeNumber>,
        /// The database.
        database: Database,
    },
    /// FLUSHDB asks whether a flush marker would drop keys of other databases than 0: `RCLOCK DATABASES marker`. The reply
    /// is 0 if not, and whatever the receiver writes from then on is above the marker.
    UsesDatabases(Version),
    /// SCAN and KEYS ask for keys: `RSCAN cursor end-slot count node[,node..] [position end]`.
    Scan(PeerScanRequest),
    /// RANDOMKEY asks for a random key among those that the receiver counts for [`Count`](Self::Count):
    /// `RPICK number number node[,node..]`. The reply is that of RSCAN, with one key or none and a version without
    /// meaning.
    RandomKey {
        /// Random numbers: they choose the slot and the key.
        random: [u64; 2],
        /// The nodes that the sender can reach, itself included.
        nodes: Vec<NodeNumber>,
    },
    /// WAIT compares the replicas' digests of some slots, of which the receiver must be a replica:
    /// `RSUMS slot[,slot..] KEYED`.
    SlotDigests(Vec<Slot>),
    /// WAIT compares a busy slot key by key: `RSUMS SINCE question`, see `slot_changes.rs`.
    SlotChanges(&'a [u8]),
    /// Reads the receiver's hybrid clock: `RCLOCK`.
    Clock,
    /// FLUSHALL reads the receiver's hybrid clock, to choose a flush marker above it. Until that marker arrives, the
    /// receiver promises nothing to updates: `RCLOCK HOLD`.
    PausePromises,
    /// A node that catches up asks for a time above which the receiver has promised nothing: `RCLOCK PROMISES`.
    MaxPromise,
    /// A link measures the receiver's wall clock and checks that the receiver is alive: `RBEAT`.
    Heartbeat,
    /// A request of an update: see [`UpdateRequest`].
    Update(UpdateRequest<'a>),
    /// A request of a transaction: see [`TransactionRequest`].
    Transaction(TransactionRequest<'a>),
    /// Several of these, of one round: `RSTEPS`, see `steps.rs`.
    Steps(Steps<'a>),
    /// PUBLISH and SPUBLISH deliver a message to the receiver's subscribers: `RPUBLISH`, see `publish.rs`. It has no
    /// number while a node of 0.6.0 is left.
    Publish(Message<'a>, Option<MessageNumber>),
    /// The number of the last message that the sender has had for the receiver: `RPUBLISH LAST number`.
    LastMessage(MessageNumber),
    /// The number of a message that a third node may lack: `RPUBLISH DEPOSIT node number`.
    Deposit(Deposit),
    /// PUBSUB asks for names that have subscribers: `RSUBS`, see `publish.rs`.
    Subscriptions(SubscriptionQuery<'a>),
    /// FLUSHALL: drop every record older than `version`, and refuse such records from now on:
    /// `RFLUSH version [DECIDED]`.
    Flush {
        /// The flush marker. Repeating one, or sending a lower one, changes nothing.
        version: Version,
        /// Whether the flush is known to be committed: see [`FlushMarkers`](ringkv_base::flush::FlushMarkers).
        is_committed: bool,
    },
    /// FLUSHDB: the same for the keys of one database: `RFLUSH version DB number [DECIDED]`.
    FlushDatabase {
        /// The database.
        database: Database,
        /// The flush marker.
        version: Version,
        /// Whether the flush is known to be committed.
        is_committed: bool,
    },
    /// A step in the transfer of a large value: `RVALUE`.
    Value(ValueRequest<'a>),
    /// A request of a replica that is behind on a large value: `RBACKLOG`.
    Backlog(BacklogRequest<'a>),
    /// A request about the receiver's clients, scripts or shared tables.
    Server(ServerRequest<'a>),
}

const _: () = assert!(size_of::<PeerRequest<'_>>() <= 96, "every write of a peer moves one");

/// The commands of [`UpdateRequest`].
const UPDATE_NAMES: [&str; 7] = ["RCAS", "RPREPARE", "RACCEPT", "RBASE", "RCALL", "RDONE", "RSTOP"];
/// Only rare requests have longer names.
const NAME_BYTES_MAX: usize = 8;
/// Follows the marker of a committed flush.
const COMMITTED: &[u8] = b"DECIDED";

impl<'a> PeerRequest<'a> {
    /// Whether its sender needs the reply soon only if that is a refusal. The receiver may keep its `OK` until another reply is due.
    #[inline]
    #[must_use]
    pub fn is_notice(&self) -> bool {
        matches!(
            self,
            Self::Update(UpdateRequest::Forward { .. } | UpdateRequest::ForwardResult { .. })
                | Self::Check(CheckRequest::EarlyAnswer { .. })
                | Self::Transaction(TransactionRequest::Resolve { .. } | TransactionRequest::Assign { .. })
        )
    }

    /// The request that carries a flush marker.
    #[must_use]
    pub fn flush(FlushMarker { database, version }: FlushMarker, is_committed: bool) -> Self {
        match database {
            None => Self::Flush { version, is_committed },
            Some(database) => Self::FlushDatabase { database, version, is_committed },
        }
    }

    /// Appends the request as an array of bulk strings to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Write { record: Record { key, value: Some(value), expires_at }, version } => {
                encode_set(Record::new(key, value, *expires_at), *version, out);
            }
            Self::Write { record: Record { key, value: None, .. }, version } => {
                encode_versioned(b"*3\r\n$4\r\nRDEL\r\n", key, *version, out);
            }
            Self::WriteMany(writes) => batched_writes::encode(writes, out),
            Self::RetryWrite { record: Record { key, value, expires_at }, version } => {
                out.extend_from_slice(b"*5\r\n$6\r\nRAGAIN\r\n");
                reply::bulk(out, key);
                bulk_version(*version, out);
                bulk_expiry(*expires_at, out);
                reply::bulk(out, value);
            }
            Self::Copy { record, version } => encode_copy(*record, *version, out),
            Self::Revert { key, version } => encode_versioned(b"*3\r\n$7\r\nRREVERT\r\n", key, *version, out),
            Self::Read { key } => {
                out.extend_from_slice(b"*2\r\n$4\r\nRGET\r\n");
                reply::bulk(out, key);
            }
            Self::ReadWhole { key } => {
                out.extend_from_slice(b"*3\r\n$4\r\nRGET\r\n");
                reply::bulk(out, key);
                reply::bulk(out, WHOLE);
            }
            Self::ReadHeld { key } => {
                out.extend_from_slice(b"*3\r\n$4\r\nRGET\r\n");
                reply::bulk(out, key);
                reply::bulk(out, b"HELD");
            }
            Self::ReadDecided { key } => {
                out.extend_from_slice(b"*3\r\n$4\r\nRGET\r\n");
                reply::bulk(out, key);
                reply::bulk(out, b"DECIDED");
            }
            Self::Evict { horizon } => {
                out.extend_from_slice(b"*3\r\n$6\r\nRFLUSH\r\n");
                bulk_version(*horizon, out);
                reply::bulk(out, b"EVICTED");
            }
            Self::Disk(request) => request.encode(out),
            Self::Removal(request) => request.encode(out),
            Self::Ledger(request) => request.encode(out),
            Self::Membership(json) => encode_with_argument(b"*2\r\n$7\r\nRMEMBER\r\n", json, out),
            Self::Check(request) => request.encode(out),
            Self::ReadMany(keys) => encode_reads(&[], keys, out),
            Self::ReadBrief { marks, keys } => encode_reads(marks, keys, out),
            Self::Watermark(Watermark { incarnation, lowest_uncommitted, sync_state }) => {
                out.extend_from_slice(b"*4\r\n$5\r\nRMARK\r\n");
                bulk_number(incarnation.get(), out);
                bulk_number(lowest_uncommitted.0, out);
                reply::bulk(out, sync_state.word().as_bytes());
            }
            Self::Keys { slot, from } => encode_keys(*slot, *from, out),
            Self::Digest(scope) => scope.encode(out),
            Self::Count { alive } => {
                out.extend_from_slice(b"*2\r\n$6\r\nRCOUNT\r\n");
                reply::bulk(out, scan::format_nodes(alive).as_bytes());
            }
            Self::CountIn { alive, database } => {
                out.extend_from_slice(b"*3\r\n$6\r\nRCOUNT\r\n");
                reply::bulk(out, scan::format_nodes(alive).as_bytes());
                bulk_number(database.number().into(), out);
            }
            Self::UsesDatabases(marker) => encode_versioned(b"*3\r\n$6\r\nRCLOCK\r\n", b"DATABASES", *marker, out),
            Self::Scan(request) => request.encode(out),
            Self::RandomKey { random, nodes } => scan::encode_random_key(*random, nodes, out),
            Self::SlotDigests(slots) => scan::encode_slot_digests(slots, out),
            Self::SlotChanges(question) => encode_with_argument(b"*3\r\n$5\r\nRSUMS\r\n$5\r\nSINCE\r\n", question, out),
            Self::Clock => out.extend_from_slice(b"*1\r\n$6\r\nRCLOCK\r\n"),
            Self::PausePromises => out.extend_from_slice(b"*2\r\n$6\r\nRCLOCK\r\n$4\r\nHOLD\r\n"),
            Self::MaxPromise => out.extend_from_slice(b"*2\r\n$6\r\nRCLOCK\r\n$8\r\nPROMISES\r\n"),
            Self::Heartbeat => out.extend_from_slice(b"*1\r\n$5\r\nRBEAT\r\n"),
            Self::Value(request) => request.encode(out),
            Self::Backlog(request) => request.encode(out),
            Self::Server(request) => request.encode(out),
            Self::Update(request) => request.encode(out),
            Self::Transaction(request) => request.encode(out),
            Self::Steps(steps) => steps.encode(out),
            Self::Publish(message, number) => publish::encode_message(message, *number, out),
            Self::LastMessage(number) => publish::encode_last_number(*number, out),
            Self::Deposit(deposit) => publish::encode_deposit(*deposit, out),
            Self::Subscriptions(query) => publish::encode_query(query, out),
            Self::Flush { version, is_committed } => encode_flush(None, *version, *is_committed, out),
            Self::FlushDatabase { database, version, is_committed } => {
                encode_flush(Some(*database), *version, *is_committed, out);
            }
        }
    }

    /// Reads a decoded command.
    ///
    /// # Errors
    ///
    /// When it is no peer request: see `ParseError`.
    pub fn parse(request: &Request<'a>) -> Result<Self, ParseError> {
        let args: SmallVec<[&[u8]; 6]> = request.args().collect();
        Self::parse_args(&args)
    }

    /// Reads a command that is already split into its arguments, the name first.
    ///
    /// # Errors
    ///
    /// When it is no peer request: see `ParseError`.
    pub fn parse_args(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        let (&word, rest) = args.split_first().ok_or_else(|| ParseError::UnknownCommand(String::new()))?;
        let mut buffer = [0; NAME_BYTES_MAX];
        let Some(name) = upper_case(word, &mut buffer) else { return Self::parse_rare(word, rest) };
        match (name, rest) {
            (b"RSET", [key, value, version]) => parse_write(Record::new(key, Some(value), None), version),
            (b"RSET", [key, value, version, word, at]) if word.eq_ignore_ascii_case(b"PXAT") => {
                parse_write(Record::new(key, Some(value), Some(parse_expiry(at)?)), version)
            }
            (b"RSETS", args) => batched_writes::parse(args).map(Self::WriteMany),
            (b"RAGAIN", [key, version, expiry, value]) => {
                let (version, expires_at) = (parse_version(version)?, parse_expiry_or_none(expiry)?);
                Ok(Self::RetryWrite { record: Record { key, value, expires_at }, version })
            }
            (b"RDEL", [key, version]) => parse_write(Record::new(key, None, None), version),
            (b"RCOPY", [key, version, expiry]) => parse_copy(key, None, version, expiry),
            (b"RCOPY", [key, version, expiry, value]) => parse_copy(key, Some(value), version, expiry),
            (b"RREVERT", [key, version]) => Ok(Self::Revert { key, version: parse_version(version)? }),
            (b"RGET", [key]) => Ok(Self::Read { key }),
            (b"RGET", [key, WHOLE]) => Ok(Self::ReadWhole { key }),
            (b"RBRIEF", [marks, keys @ ..]) if !keys.is_empty() => Ok(Self::ReadBrief { marks, keys: keys.to_vec() }),
            (b"RGETS", [_, ..]) => Ok(Self::ReadMany(rest.to_vec())),
            (b"RMARK", [incarnation, lowest_uncommitted, state]) => {
                parse_watermark(incarnation, lowest_uncommitted, state)
            }
            (b"RKEYS", [slot]) => Ok(Self::Keys { slot: parse_slot(slot)?, from: 0 }),
            (b"RKEYS", [slot, from]) => Ok(Self::Keys { slot: parse_slot(slot)?, from: parse_position(from)? }),
            (b"RDIGEST", args) => DigestScope::parse(args).map(Self::Digest),
            (b"RCOUNT", [alive]) => Ok(Self::Count { alive: scan::parse_nodes(alive)? }),
            (b"RCOUNT", [alive, number]) => {
                Ok(Self::CountIn { alive: scan::parse_nodes(alive)?, database: parse_database(number)? })
            }
            (b"RCLOCK", [b"DATABASES", marker]) => parse_version(marker).map(Self::UsesDatabases),
            (b"RCLOCK", []) => Ok(Self::Clock),
            (b"RCLOCK", [b"HOLD"]) => Ok(Self::PausePromises),
            (b"RCLOCK", [b"PROMISES"]) => Ok(Self::MaxPromise),
            (b"RBEAT", []) => Ok(Self::Heartbeat),
            (b"RFLUSH", [version]) => Ok(Self::Flush { version: parse_version(version)?, is_committed: false }),
            (b"RFLUSH", [version, COMMITTED]) => {
                Ok(Self::Flush { version: parse_version(version)?, is_committed: true })
            }
            (b"RFLUSH", [version, b"DB", number, option @ ..]) if matches!(option, [] | [COMMITTED]) => {
                let (database, version) = (parse_database(number)?, parse_version(version)?);
                Ok(Self::FlushDatabase { database, version, is_committed: !option.is_empty() })
            }
            (b"RSCAN", args) => {
                PeerScanRequest::parse(args).unwrap_or_else(|| Err(wrong_arguments(name))).map(Self::Scan)
            }
            (b"RPICK", [slot, key, nodes]) => scan::parse_random_key([slot, key], nodes),
            (b"RGET", [key, b"HELD"]) => Ok(Self::ReadHeld { key }),
            (b"RGET", [key, b"DECIDED"]) => Ok(Self::ReadDecided { key }),
            (b"RFLUSH", [horizon, b"EVICTED"]) => Ok(Self::Evict { horizon: parse_version(horizon)? }),
            (b"RCHECK", args) => CheckRequest::parse(args).map(Self::Check),
            (b"RMEMBER", [json]) => Ok(Self::Membership(json)),
            (b"RDISK", args) => DiskRequest::parse(args).map(Self::Disk),
            (b"RREMOVAL", args) => RemovalRequest::parse(args).map(Self::Removal),
            (b"RLEDGER", args) => LedgerRequest::parse(args).map(Self::Ledger),
            (b"RTXN", args) => TransactionRequest::parse(args).map(Self::Transaction),
            (b"RSTEPS", [count, steps]) => Steps::parse(count, steps).map(Self::Steps),
            (b"RPUBLISH", args) => publish::parse_request(args),
            (b"RSUBS", args) => publish::parse_query(args),
            (b"RSUMS", [b"SINCE", question]) => Ok(Self::SlotChanges(question)),
            // A node of 0.6.0 omits the word when it needs only the flush markers of the reply.
            (b"RSUMS", [slots] | [slots, b"KEYED"]) => scan::parse_slot_digests(slots),
            _ => match UPDATE_NAMES.into_iter().find(|known| known.as_bytes() == name) {
                Some(known) => UpdateRequest::parse(known, rest).map(Self::Update),
                None => Self::parse_rare(name, rest),
            },
        }
    }

    /// Reads the requests that are kept out of the way of reads, writes and updates, and reports what is no request.
    #[cold]
    #[inline(never)]
    fn parse_rare(word: &[u8], args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match NAMES.iter().find(|name| word.eq_ignore_ascii_case(name.as_bytes())) {
            Some(&"RVALUE") => ValueRequest::parse(args).map(Self::Value),
            Some(&"RBACKLOG") => BacklogRequest::parse(args).map(Self::Backlog),
            Some(name) => ServerRequest::parse(name, args).map(Self::Server),
            None => Err(ParseError::UnknownCommand(excerpt(word))),
        }
    }
}

fn encode_flush(database: Option<Database>, version: Version, is_committed: bool, out: &mut Vec<u8>) {
    reply::array(out, 2 + 2 * usize::from(database.is_some()) + usize::from(is_committed));
    reply::bulk(out, b"RFLUSH");
    bulk_version(version, out);
    if let Some(database) = database {
        reply::bulk(out, b"DB");
        bulk_number(database.number().into(), out);
    }
    if is_committed {
        reply::bulk(out, COMMITTED);
    }
}

pub(super) fn parse_database(word: &[u8]) -> Result<Database, ParseError> {
    let database = parse_number(word).and_then(|number| Database::new(number.try_into().ok()?));
    database.ok_or_else(|| wrong_argument("database", word))
}

fn encode_keys(slot: Slot, from: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(if from == 0 { b"*2\r\n$5\r\nRKEYS\r\n" } else { b"*3\r\n$5\r\nRKEYS\r\n" });
    bulk_number(u64::from(slot.number()), out);
    if from > 0 {
        bulk_number(u64::from(from), out);
    }
}

fn encode_reads(marks: &[u8], keys: &[&[u8]], out: &mut Vec<u8>) {
    let mut encoded = Vec::new();
    for key in keys {
        ReadResults::encode_key(key, &mut encoded);
    }
    ReadResults::encode_request(keys.len(), marks, &encoded, out);
}

fn encode_set(record: Record<'_, &[u8]>, version: Version, out: &mut Vec<u8>) {
    encode_set_head(record.key, record.expires_at, out);
    reply::bulk(out, record.value);
    encode_set_tail(version, record.expires_at, out);
}

/// Appends a new write with room for its value, which has `value_bytes` bytes. Returns where in `out` the value
/// belongs.
pub(super) fn encode_set_without_value(
    value_bytes: usize,
    (key, version, expires_at): (&[u8], Version, Option<UnixMs>),
    out: &mut Vec<u8>,
) -> usize {
    encode_set_head(key, expires_at, out);
    reply::bulk_header(out, value_bytes);
    let at = out.len();
    reply::line_end(out);
    encode_set_tail(version, expires_at, out);
    at
}

fn encode_set_head(key: &[u8], expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
    out.extend_from_slice(match expires_at {
        Some(_) => b"*6\r\n$4\r\nRSET\r\n",
        None => b"*4\r\n$4\r\nRSET\r\n",
    });
    reply::bulk(out, key);
}

fn encode_set_tail(version: Version, expires_at: Option<UnixMs>, out: &mut Vec<u8>) {
    bulk_version(version, out);
    if let Some(at) = expires_at {
        out.extend_from_slice(b"$4\r\nPXAT\r\n");
        bulk_number(at.0, out);
    }
}

fn encode_with_argument(head: &[u8], argument: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(head);
    reply::bulk(out, argument);
}

fn encode_versioned(head: &[u8], key: &[u8], version: Version, out: &mut Vec<u8>) {
    out.extend_from_slice(head);
    reply::bulk(out, key);
    bulk_version(version, out);
}

fn encode_copy(record: WireRecord<'_>, version: Version, out: &mut Vec<u8>) {
    out.extend_from_slice(match record.value {
        Some(_) => b"*5\r\n$5\r\nRCOPY\r\n",
        None => b"*4\r\n$5\r\nRCOPY\r\n",
    });
    reply::bulk(out, record.key);
    bulk_version(version, out);
    Payload::encode(record.value, record.expires_at, out);
}

/// `word` in upper case; `None` if it is longer than the buffer.
fn upper_case<'b>(word: &[u8], buffer: &'b mut [u8; NAME_BYTES_MAX]) -> Option<&'b [u8]> {
    let name = buffer.get_mut(..word.len())?;
    name.copy_from_slice(word);
    name.make_ascii_uppercase();
    Some(name)
}

fn parse_write<'a>(record: Record<'a>, version: &[u8]) -> Result<PeerRequest<'a>, ParseError> {
    Ok(PeerRequest::Write { record, version: parse_version(version)? })
}

fn parse_copy<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
    version: &[u8],
    expiry: &[u8],
) -> Result<PeerRequest<'a>, ParseError> {
    let version = parse_version(version)?;
    let (value, expires_at) = Payload::parse(expiry, value)?;
    Ok(PeerRequest::Copy { record: Record { key, value, expires_at }, version })
}

fn parse_watermark<'a>(
    incarnation: &[u8],
    lowest_uncommitted: &[u8],
    state: &[u8],
) -> Result<PeerRequest<'a>, ParseError> {
    let incarnation = parse_incarnation(incarnation).ok_or_else(|| wrong_argument("start number", incarnation))?;
    let lowest_uncommitted =
        parse_number(lowest_uncommitted).map(Hlc).ok_or_else(|| wrong_argument("clock reading", lowest_uncommitted))?;
    let sync_state = SyncState::parse(state).ok_or_else(|| wrong_argument("state", state))?;
    Ok(PeerRequest::Watermark(Watermark { incarnation, lowest_uncommitted, sync_state }))
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
