//! Puts the replies of a batch together, once its operations and updates have ended.

use ringkv_base::codec::reply;
use ringkv_cluster::coordinator::{Outcome, Outcomes};
use ringkv_peer::UpdateResult;
use ringkv_store::LARGE_BYTES;

use super::quorum_errors::EncodedReply;
use super::replies::{PendingReply, ReadTotals, first_failure, render, take_outcomes};
use super::reply_writer::ReplyWriter;
use super::{OPERATIONS_MAX, ReplyKind, RequestBatch};
use crate::admin::metrics::{BatchTimer, error_code};
use crate::catalog::spec::CommandId;
use crate::catalog::table;

/// Size of a short reply, to estimate the size of all replies.
const SHORT_REPLY_BYTES: usize = 8;

/// Capacity for this many pending replies is kept between batches, however few a batch has.
const REPLIES_KEPT: usize = 64;

impl RequestBatch {
    /// Makes the only reply, of a batch whose plan is one operation.
    ///
    /// # Panics
    /// If no reply is pending.
    pub fn finish_single(&mut self, outcome: &Outcome) {
        let outcomes = std::slice::from_ref(outcome);
        if let Some(own_writes) = &mut self.own_writes {
            own_writes.finish(outcomes, &mut []);
        }
        let totals = ReadTotals::of(outcomes);
        self.timer.add_lookups(totals.reads, totals.found);
        self.room.read_window.adapt(totals.reads, totals.bytes, OPERATIONS_MAX);
        let pending = self.replies.pop().expect("a reply is wanted");
        render(
            &pending,
            outcomes,
            &mut self.unfinished.multi_key,
            &mut self.out,
            &mut self.large,
            &mut self.quorum_error,
        );
        count_error(&mut self.timer, pending.command, &self.out);
    }

    /// Lets the size of what these operations have read decide how many reads the next batch may have.
    pub(crate) fn note_reads(&mut self, outcomes: &[Outcome]) {
        let totals = ReadTotals::of(outcomes);
        self.room.read_window.adapt(totals.reads, totals.bytes, OPERATIONS_MAX);
    }

    /// Puts all replies together, in order: those known during dispatch and those made from `outcomes`; `updated` are
    /// the results of the updates.
    ///
    /// # Panics
    /// If an operation has no outcome, or an update has no result.
    #[allow(clippy::needless_pass_by_value, reason = "the outcomes are not used afterwards")]
    pub fn finish(&mut self, outcomes: Outcomes, mut updated: Vec<UpdateResult>) {
        if let Some(own_writes) = &mut self.own_writes {
            own_writes.finish(&outcomes, &mut updated);
        }
        if self.replies.is_empty() {
            return;
        }
        let query_sizes = self.query_replies.iter().map(|(reply, _)| reply.bytes.len());
        self.room.expected_replies.finish(updated.iter().map(|result| result.bytes().len()).chain(query_sizes));
        if self.room.large_replies > 0 {
            let bytes = updated.iter().map(|result| result.bytes().len()).sum();
            self.room.read_window.adapt(std::mem::take(&mut self.room.large_replies), bytes, OPERATIONS_MAX);
        }
        let totals = ReadTotals::of(&outcomes);
        self.timer.add_lookups(totals.reads, totals.found);
        let room = self.replies.len() * SHORT_REPLY_BYTES + totals.bytes.min(LARGE_BYTES);
        let known_error = self.take_quorum_error();
        let mut writer =
            ReplyWriter::new(std::mem::take(&mut self.out), std::mem::take(&mut self.large), known_error, room);
        let (mut outcomes, mut updated) = (outcomes.as_slice(), updated.into_iter());
        let streamed = self.streamed.take_if(|streamed| !streamed.is_unused());
        let mut pending_replies = std::mem::take(&mut self.replies);
        let used = pending_replies.len();
        let mut replies = pending_replies.drain(..);
        while let Some(pending) = replies.next() {
            writer.copy_until(pending.at);
            // Fast path for a successful write of one key, which is by far the most frequent case.
            if let (ReplyKind::Stored, 1, None, [Outcome::Written(_), rest @ ..]) =
                (pending.kind, pending.operations, &self.unfinished.multi_key.failure, outcomes)
            {
                outcomes = rest;
                reply::ok(&mut writer.out);
                continue;
            }
            if settle_draft(&pending, &mut writer, &mut outcomes) {
                continue;
            }
            let reply_at = writer.out.len();
            if pending.kind == ReplyKind::Updated {
                let reply = EncodedReply::from(updated.next().expect("each update has a result"));
                match streamed.as_ref().filter(|_| pending.command == CommandId::Exec) {
                    Some(streamed) => writer.push_transaction(&reply, streamed),
                    None => writer.push_encoded(&reply),
                }
                if pending.command == CommandId::Get || table::spec_of(pending.command).counts_lookup {
                    self.timer.add_lookup_from_reply(&reply.bytes);
                }
                count_error(&mut self.timer, pending.command, &writer.out[reply_at..]);
                continue;
            }
            if pending.kind == ReplyKind::Query {
                take_outcomes(&mut outcomes, pending.operations);
                let (reply, end) = self.query_replies.pop_front().expect("the queries were answered");
                writer.push_encoded(&reply);
                if let Some(end) = end {
                    writer.push_pieces(*end);
                }
                count_error(&mut self.timer, pending.command, &writer.out[reply_at..]);
                continue;
            }
            if pending.kind == ReplyKind::Published {
                let count = self.messages.receiver_counts.pop_front().expect("the receivers were counted");
                reply::integer(&mut writer.out, count.cast_signed());
                continue;
            }
            let ReplyKind::Group { end, members } = pending.kind else {
                let ReplyWriter { out, large, quorum_error, .. } = &mut writer;
                render(
                    &pending,
                    take_outcomes(&mut outcomes, pending.operations),
                    &mut self.unfinished.multi_key,
                    out,
                    large,
                    quorum_error,
                );
                count_error(&mut self.timer, pending.command, &writer.out[reply_at..]);
                continue;
            };
            let members: Vec<PendingReply> = replies.by_ref().take(members).collect();
            let mut results = take_outcomes(&mut outcomes, members.iter().map(|member| member.operations).sum());
            if let Some(failure) = first_failure(results) {
                writer.push_encoded(&failure.clone().into());
                count_error(&mut self.timer, pending.command, &writer.out[reply_at..]);
                writer.skip_until(end);
                continue;
            }
            for member in members {
                writer.copy_until(member.at);
                let ReplyWriter { out, large, quorum_error, .. } = &mut writer;
                render(
                    &member,
                    take_outcomes(&mut results, member.operations),
                    &mut self.unfinished.multi_key,
                    out,
                    large,
                    quorum_error,
                );
            }
        }
        drop(replies);
        self.keep_capacity(pending_replies, used);
        (self.out, self.large, self.quorum_error) = writer.finish();
    }

    /// Keeps the emptied list for the next batch, unless its capacity is far larger than what this batch has used.
    #[inline]
    fn keep_capacity(&mut self, emptied: Vec<PendingReply>, used: usize) {
        self.replies = if emptied.capacity() > REPLIES_KEPT.max(4 * used) { Vec::with_capacity(used) } else { emptied };
    }
}

/// Returns whether a pending reply is a confirmed draft, and passes over its outcomes. Any other draft is left out.
#[inline]
fn settle_draft(pending: &PendingReply, writer: &mut ReplyWriter, outcomes: &mut &[Outcome]) -> bool {
    let is_confirmed = pending.kind == ReplyKind::Draft;
    if is_confirmed {
        take_outcomes(outcomes, pending.operations);
    } else if pending.draft_bytes > 0 {
        writer.skip_until(pending.at + pending.draft_bytes);
    }
    is_confirmed
}

/// Counts a failure of `command` if `reply` is an error.
#[inline]
fn count_error(timer: &mut BatchTimer, command: CommandId, reply: &[u8]) {
    if reply.first() == Some(&b'-') {
        timer.add_failure(command, error_code(reply));
    }
}
