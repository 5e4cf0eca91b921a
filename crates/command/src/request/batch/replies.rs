//! Replies that are made from the outcomes of operations.

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::value::Value;
use ringkv_cluster::coordinator::{Outcome, QuorumError};
use ringkv_peer::{ReadRecord, ReadValue};
use ringkv_store::LARGE_BYTES;

use crate::catalog::spec::CommandId;
use crate::data::collections::replies::check_reply_bytes;
use crate::data::key::read_query::{self, ReadQuery};

use super::large_values::LargeValue;
use super::multi_key::{MultiKeyResult, PartialReply};
use super::quorum_errors::FirstQuorumError;
use super::reply_writer::push_large;

/// The way in which the outcomes of a command's operations become its reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyKind {
    /// The reply to this query, from the outcome of one read.
    Read(ReadQuery),
    /// The strings that its reads have found, as an array.
    Strings,
    /// The number of reads that found a live record, plus the count in `Unfinished::multi_key`.
    Existing,
    /// The number of live records that its writes have deleted, plus the count in `Unfinished::multi_key`.
    Deleted,
    /// `OK` if all writes succeeded.
    Stored,
    /// The reply that an update has made itself.
    Updated,
    /// The reply to a query, from the outcomes of reading its keys.
    Query,
    /// The draft of a strict read, which a check has confirmed.
    Draft,
    /// How many subscribers have got a message.
    Published,
    /// Part of a command with many keys: adds its count or failure to `Unfinished::multi_key` and makes no reply
    /// yet.
    Partial(PartialReply),
    /// The next `members` pending replies belong to one command: if an operation of any of them failed, the error
    /// replaces all bytes up to `end`.
    Group {
        /// The end of the command's reply in `RequestBatch::out`.
        end: usize,
        /// The number of pending replies that belong to the command.
        members: usize,
    },
}

/// A reply that is made once the outcomes of its operations are known.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingReply {
    /// Which command is answered.
    pub(super) command: CommandId,
    /// The position of the reply in `RequestBatch::out`.
    pub(super) at: usize,
    /// The length of the *draft* at that position, or 0. That is the reply of a strict read by this node's copies. It
    /// is left out unless the kind becomes [`ReplyKind::Draft`].
    pub(super) draft_bytes: usize,
    pub(super) operations: usize,
    /// Keys that were counted during dispatch, in addition to those that the operations count.
    pub(super) counted: i64,
    pub(super) kind: ReplyKind,
    pub(super) protocol: Protocol,
}

/// Takes the first `count` of these outcomes.
#[inline]
pub(super) fn take_outcomes<'a>(outcomes: &mut &'a [Outcome], count: usize) -> &'a [Outcome] {
    outcomes.split_off(..count).expect("each operation has an outcome")
}

/// Appends a pending reply, made from the outcomes of its operations.
pub(super) fn render(
    pending: &PendingReply,
    outcomes: &[Outcome],
    multi_key: &mut MultiKeyResult,
    out: &mut Vec<u8>,
    large: &mut Vec<LargeValue>,
    quorum_error: &mut FirstQuorumError,
) {
    multi_key.count += pending.counted;
    match pending.kind {
        ReplyKind::Read(_) | ReplyKind::Strings if let Some(error) = first_failure(outcomes) => {
            quorum_error.append(out, &error.clone().into());
        }
        ReplyKind::Read(query) => render_read(query, &outcomes[0], pending.protocol, out, large),
        ReplyKind::Strings => render_strings(outcomes, pending.protocol, out, large),
        ReplyKind::Existing => {
            multi_key.add(PartialReply::Existing, outcomes);
            multi_key.reply_count(out, quorum_error);
        }
        ReplyKind::Deleted => {
            multi_key.add(PartialReply::Deleted, outcomes);
            multi_key.reply_count(out, quorum_error);
        }
        ReplyKind::Stored => {
            multi_key.add(PartialReply::Stored, outcomes);
            multi_key.reply_ok(out, quorum_error);
        }
        ReplyKind::Partial(part) => multi_key.add(part, outcomes),
        ReplyKind::Updated | ReplyKind::Query | ReplyKind::Draft | ReplyKind::Published | ReplyKind::Group { .. } => {
            unreachable!("these replies are not made from outcomes, and wholes do not nest")
        }
    }
}

#[inline]
fn render_read(
    query: ReadQuery,
    outcome: &Outcome,
    protocol: Protocol,
    out: &mut Vec<u8>,
    large: &mut Vec<LargeValue>,
) {
    match outcome {
        Outcome::Read(Some(ReadRecord { value: Some(ReadValue::Whole(Value::String(string))), .. }))
            if query.wants_string() && string.len() < LARGE_BYTES =>
        {
            reply::bulk(out, string);
        }
        Outcome::Read(Some(ReadRecord { value: Some(ReadValue::Whole(value)), .. }))
            if query.wants_string() && value.as_ref().as_string().is_some_and(|string| string.len() >= LARGE_BYTES) =>
        {
            push_large(out, large, value.clone());
        }
        Outcome::Read(found) => reply_from_quorum(query, found.as_ref(), protocol, out),
        Outcome::Failed(_) | Outcome::Written(_) => unreachable!("the read has succeeded"),
    }
}

/// Large strings are not copied, so only the others count toward the limit of a reply.
#[inline(never)]
fn render_strings(outcomes: &[Outcome], protocol: Protocol, out: &mut Vec<u8>, large: &mut Vec<LargeValue>) {
    let sizes = outcomes.chunks(1).map(|outcome| ReadTotals::of(outcome).bytes);
    if let Err(error) = check_reply_bytes(sizes.filter(|&bytes| bytes < LARGE_BYTES).sum()) {
        return reply::error(out, &error.to_string());
    }
    reply::array(out, outcomes.len());
    for outcome in outcomes {
        render_read(ReadQuery::ValueOrNil, outcome, protocol, out, large);
    }
}

/// Totals of a batch's reads.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadTotals {
    pub(super) reads: usize,
    /// Those that found a value.
    pub(super) found: usize,
    /// The bytes of these values.
    pub(super) bytes: usize,
}

impl ReadTotals {
    pub(super) fn of(outcomes: &[Outcome]) -> Self {
        let mut totals = Self::default();
        for outcome in outcomes {
            if let Outcome::Read(found) = outcome {
                let value = found.as_ref().and_then(|found| found.value.as_ref());
                totals.reads += 1;
                totals.found += usize::from(value.is_some());
                totals.bytes += value.and_then(ReadValue::whole).map_or(0, |value| value.as_ref().byte_len());
            }
        }
        totals
    }
}

pub(super) fn first_failure(outcomes: &[Outcome]) -> Option<&QuorumError> {
    outcomes.iter().find_map(|outcome| match outcome {
        Outcome::Failed(error) => Some(error),
        Outcome::Read(_) | Outcome::Written(_) => None,
    })
}

/// Replies with what a quorum read has found.
fn reply_from_quorum(query: ReadQuery, found: Option<&ReadRecord>, protocol: Protocol, out: &mut Vec<u8>) {
    match found.and_then(|found| Some((found.value.as_ref()?, found.expires_at))) {
        None => read_query::write_reply(query, None, protocol, out),
        Some((ReadValue::Whole(value), expires_at)) => {
            read_query::write_reply(query, Some((value.as_ref(), expires_at)), protocol, out);
        }
        Some((ReadValue::Summary(summary), expires_at)) => {
            read_query::write_metadata(query, (summary.kind, summary.bytes), expires_at, protocol, out);
        }
    }
}
