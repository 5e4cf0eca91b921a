//! What `RSEARCH` carries, in the forms of `wire.rs`.

use bytes::Bytes;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, ServerRequest};
use ringkv_search::{Listed, Page, Reduced, Rows, SearchError, Shard, Statistics, Summary, Verb};
use ringkv_store::{Position, Prefixes, TransactionWrite};

use super::wire::{Wire, wire_enum, wire_struct};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Request {
    /// A follower asks a source. The reply is its [`Answer`], or why it gives none.
    Changes(Question),
    /// A searcher is to carry out an order under this id. The reply is `OK` at once, so that the link is not held up.
    Start(Version, Order),
    /// The reply is `OK` if the searcher is still at work on this order.
    Poll(Version),
    /// A piece of the encoded outcome of an order, and whether it is the last. The reply is `OK` if it is awaited.
    Outcome(Version, Bytes, bool),
    /// The epoch of idle followers, and their ids and places. The reply has the ids of those that should ask.
    News(u64, Vec<(Version, Option<Cursor>)>),
    /// A step of a turn, from a node of 0.6.0. The reply is `OK` if it is granted.
    Turn(Version, FormerTurnStep),
    /// The reply is `OK` if the node has not used the temporary index with this name for its time.
    IsUnused(String),
}

/// The steps of `RTURN` that a node of 0.6.0 takes to change the definitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FormerTurnStep {
    Ask,
    Keep,
    End,
}

/// What a follower asks a source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Question {
    pub(super) epoch: u64,
    /// The id of the follower.
    pub(super) reader: Version,
    pub(super) prefixes: Prefixes,
    /// How far it has come, unless it begins.
    pub(super) cursor: Option<Cursor>,
    /// Keys that are still open, whose versions it wants again.
    pub(super) keys: Vec<Bytes>,
}

/// How far a follower has come at a source. It first gets a listing of all keys, and then the log from where that began.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Cursor {
    /// The id of the log.
    pub(super) log: Version,
    pub(super) listed: Position,
    pub(super) position: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Answer {
    /// Whether the follower's cursor was of no use, so that a listing begins.
    pub(super) is_new: bool,
    pub(super) cursor: Cursor,
    /// The end of the log at the time of the question.
    pub(super) end: u64,
    /// Keys with their present versions.
    pub(super) shown: Vec<(Bytes, Version)>,
    /// The digest of the source's definitions.
    pub(super) definitions: u64,
    /// The writes of transactions in the part of the log that this answer covers, each with the position of its key in
    /// `shown`. A node of 0.6.0 neither sends nor gets them.
    pub(super) transaction_writes: Vec<(usize, TransactionWrite)>,
}

/// What the client's node wants of a searcher.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Order {
    pub(super) epoch: u64,
    /// The name of the index, and the version of its definition.
    pub(super) index: (String, Version),
    pub(super) shards: Vec<Shard>,
    /// Whether the searcher waits for its index to be built.
    pub(super) waits: bool,
    pub(super) task: Task,
}

/// The command of a search, and its words from the query on.
pub(super) type Search = (Verb, Vec<Bytes>);

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Task {
    Describe,
    Statistics(Search),
    Rows(Search, Page, Option<Statistics>),
    /// The first steps of an aggregation.
    Reduce(Search, Option<Statistics>),
    /// The id of a cursor, the count of a read or none to delete it, and whether the client speaks RESP3.
    Cursor(u64, Option<usize>, bool),
    /// Its part is these statistics of all shards, with the best score among its own.
    BestScore(Search, Statistics),
    /// As `Reduce`, but if the rows may take more than so many bytes, the part only lists their documents.
    ReduceOrList(Search, usize),
    /// As `Reduce`, for the documents with these keys.
    Load(Search, Vec<Bytes>),
}

/// What a searcher has found for each kind of task.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Part {
    Description(Description),
    Statistics(Statistics),
    Rows(Rows),
    Reduced(Reduced),
    Reply(Bytes),
    Listed(Vec<Listed>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Description {
    pub(super) summary: Summary,
    /// How far the index is built; `None` if it is.
    pub(super) percent: Option<u8>,
}

/// Why a searcher has no part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// Any other would fail in the same way. The text is the client's error.
    Refused(String),
    /// It has another definition or another epoch.
    Outdated,
    /// Its index is not built, and it was not to wait.
    Building,
    /// It or too many of its sources cannot be reached, for this reason.
    Unavailable(String),
}

wire_enum!(Request: 0 => Changes(question), 1 => Start(id, order), 2 => Poll(id), 3 => Outcome(id, piece, is_last), 4 => News(epoch, places), 5 => Turn(id, step), 6 => IsUnused(name));
wire_enum!(FormerTurnStep: 0 => Ask, 1 => Keep, 2 => End);
wire_struct!(Question: epoch, reader, prefixes, cursor, keys);
wire_struct!(Cursor: log, listed, position);
wire_struct!(TransactionWrite: version, is_ballot);
wire_struct!(Order: epoch, index, shards, waits, task);
wire_enum!(Task: 0 => Describe, 1 => Statistics(search), 2 => Rows(search, page, statistics), 3 => Reduce(search, statistics), 4 => Cursor(id, count, is_resp3), 5 => BestScore(search, statistics), 6 => ReduceOrList(search, bytes_max), 7 => Load(search, keys));
wire_enum!(Part: 0 => Description(description), 1 => Statistics(statistics), 2 => Rows(rows), 3 => Reduced(reduced), 4 => Reply(reply), 5 => Listed(documents));
wire_struct!(Description: summary, percent);
wire_enum!(Failure: 0 => Refused(text), 1 => Outdated, 2 => Building, 3 => Unavailable(reason));

/// An answer ends its message. So one without writes of transactions simply ends earlier, which is the form that 0.6.0
/// knows.
impl Wire for Answer {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_new.put(out);
        self.cursor.put(out);
        self.end.put(out);
        self.shown.put(out);
        self.definitions.put(out);
        if !self.transaction_writes.is_empty() {
            self.transaction_writes.put(out);
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        let answer = Self {
            is_new: Wire::take(input)?,
            cursor: Wire::take(input)?,
            end: Wire::take(input)?,
            shown: Wire::take(input)?,
            definitions: Wire::take(input)?,
            transaction_writes: if input.is_empty() { Vec::new() } else { Wire::take(input)? },
        };
        answer.transaction_writes.iter().all(|&(position, _)| position < answer.shown.len()).then_some(answer)
    }
}

impl Task {
    /// The search that it is a step of, if any.
    pub(super) fn search(&self) -> Option<&Search> {
        match self {
            Self::Describe | Self::Cursor(..) => None,
            Self::Statistics(search)
            | Self::Rows(search, ..)
            | Self::Reduce(search, _)
            | Self::BestScore(search, _)
            | Self::ReduceOrList(search, _)
            | Self::Load(search, _) => Some(search),
        }
    }
}

impl Part {
    pub(super) fn into_reduced(self) -> Option<Reduced> {
        if let Self::Reduced(reduced) = self { Some(reduced) } else { None }
    }

    /// About its memory.
    pub(super) fn byte_len(&self) -> usize {
        match self {
            Self::Description(_) | Self::Statistics(_) => 0,
            Self::Reply(reply) => reply.len(),
            Self::Rows(rows) => rows.byte_len(),
            Self::Reduced(reduced) => reduced.byte_len(),
            Self::Listed(documents) => documents.iter().map(Listed::byte_len).sum(),
        }
    }
}

impl Request {
    pub(super) fn to_message(&self) -> PeerMessage {
        ServerRequest::Search(&self.encode()).into()
    }
}

impl From<SearchError> for Failure {
    fn from(error: SearchError) -> Self {
        Self::Refused(error.to_string())
    }
}
