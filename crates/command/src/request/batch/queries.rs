//! The queries of a batch: commands whose replies a handler makes from what was read.
//! Also what becomes of strict reads: their drafts stand, or they are queries, or they are repeated as updates.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{Operation, Outcome, Update};
use ringkv_peer::UpdateResult;

use super::OPERATIONS_MAX;
use super::large_values::PieceSource;
use super::postponed::{Basis, PostponedQuery, lacks_room};
use super::replies::take_outcomes;
use super::{EncodedReply, PendingReply, ReplyKind, RequestBatch};
use crate::server::Server;

impl RequestBatch {
    /// Queues reads of a query's keys, which have these slots, and adds its reply.
    pub(crate) fn push_query(&mut self, query: Update, slots: &[Slot], is_brief: bool) {
        for (key, &slot) in query.keys.iter().zip(slots) {
            self.push_read(slot, key.clone(), is_brief);
        }
        self.push_reply(slots.len(), ReplyKind::Query, query.protocol);
        self.work.queries.push(query);
    }

    /// Whether [`Self::answer_queries`] has anything to do.
    pub(crate) fn has_queries(&self) -> bool {
        !self.work.queries.is_empty()
    }

    /// Makes the replies of the queries, from the `outcomes` of all operations. If the batch `only_reads`, those that do not fit into
    /// memory are postponed, and the position of the first read of such a query is returned.
    pub(crate) async fn answer_queries(
        &mut self,
        server: &Server,
        quorum: Quorum,
        outcomes: &[Outcome],
        only_reads: bool,
    ) -> Option<usize> {
        let mut rest = outcomes;
        let queries = std::mem::take(&mut self.work.queries);
        let read = self.replies.iter().filter_map(|reply| {
            let own = take_outcomes(&mut rest, reply.operations);
            (reply.kind == ReplyKind::Query).then_some(own)
        });
        let mut queries: Vec<_> = queries.into_iter().zip(read).collect();
        let mut streamed = Vec::new();
        let results = server.updates.answer_streaming(quorum, &mut queries, Some(&mut streamed)).await;
        let may_postpone = only_reads && results.len() > 1 && self.messages.queued.is_empty() && !self.has_joined();
        let refused: Vec<bool> = match may_postpone && results.iter().any(lacks_room) {
            true => results.iter().map(lacks_room).collect(),
            false => Vec::new(),
        };
        let first = self.query_replies.len();
        self.add_query_replies(results);
        for (place, end) in streamed {
            self.query_replies[first + place].1 = Some(Box::new(PieceSource::Streamed(end)));
        }
        let first_refused = refused.iter().position(|&is_refused| is_refused)?;
        // A later query of the same key must not show an older value.
        let mut postponed_keys = BTreeSet::new();
        for (place, (mut query, own)) in queries.into_iter().enumerate() {
            if refused[place] || query.keys.iter().any(|key| postponed_keys.contains(key)) {
                query.keys.truncate(own.len());
                postponed_keys.extend(query.keys.iter().cloned());
                self.query_replies[first + place] = postponed(server, query, Basis::Reads(quorum, own.to_vec()));
            }
        }
        Some(self.reads_before_query(first_refused))
    }

    /// How many operations the replies have that come before the query at this place.
    fn reads_before_query(&self, place: usize) -> usize {
        let mut queries = 0;
        let is_before = |reply: &&PendingReply| {
            queries += usize::from(reply.kind == ReplyKind::Query);
            queries <= place
        };
        self.replies.iter().take_while(is_before).map(|reply| reply.operations).sum()
    }

    /// Adds the replies of the next queries, which run as updates when their turns to be sent have come.
    pub(crate) fn postpone_as_updates(&mut self, server: &Server, commands: Vec<Update>) {
        self.query_replies.extend(commands.into_iter().map(|command| postponed(server, command, Basis::Update)));
    }

    pub(crate) fn add_query_replies(&mut self, results: Vec<UpdateResult>) {
        let bytes = results.iter().map(|result| result.bytes().len()).sum();
        self.room.read_window.adapt(results.len(), bytes, OPERATIONS_MAX);
        self.add_whole_replies(results.into_iter().map(EncodedReply::from));
    }

    /// Adds the replies of the next queries or joined commands, of which nothing is streamed.
    pub(crate) fn add_whole_replies(&mut self, replies: impl IntoIterator<Item = EncodedReply>) {
        self.query_replies.extend(replies.into_iter().map(|reply| (reply, None)));
    }

    /// Lets the drafts be the replies of their commands. Returns whether every strict read has one, and so needs no
    /// outcomes.
    pub(crate) fn confirm_drafts(&mut self) -> bool {
        let strict = &self.work.strict;
        let drafts = self.replies.iter().filter(|reply| reply.draft_bytes > 0).count();
        let is_complete = drafts == strict.commands.len();
        if is_complete {
            let found = strict.copies.iter().filter(|copy| copy.record.is_some()).count();
            self.timer.add_lookups(strict.copies.len(), found);
            self.room.read_window.adapt(strict.copies.len(), self.out.len(), OPERATIONS_MAX);
            if drafts == self.replies.len() {
                self.replies.clear();
            }
        }
        for reply in self.replies.iter_mut().filter(|reply| reply.draft_bytes > 0) {
            reply.kind = ReplyKind::Draft;
            if is_complete {
                reply.operations = 0;
            }
        }
        is_complete
    }

    /// Queues the strict queries that have no confirmed draft, given all `reads` of the batch.
    pub(crate) fn queue_strict_queries(&mut self, reads: &[Operation]) {
        let strict = &self.work.strict;
        for command in &strict.commands {
            let reply = &self.replies[command.reply];
            if reply.kind == ReplyKind::Query {
                self.work.queries.push(strict.to_update(command, reply, reads));
            }
        }
    }

    /// Takes the commands that have to be repeated if the key at this position of the `reads` is the first that has
    /// `changed`.
    /// Their replies are those of queries from now on, which the caller adds.
    pub(crate) fn take_repeated(&mut self, reads: &[Operation], changed: Option<usize>) -> Vec<Update> {
        let Some(changed) = changed else { return Vec::new() };
        let strict = &self.work.strict;
        let mut repeated = Vec::new();
        for command in &strict.commands {
            let reply = &mut self.replies[command.reply];
            // The first read of a batch is of one moment by itself, whatever has changed afterwards.
            if command.first_read + reply.operations <= changed.max(1) {
                continue;
            }
            if std::mem::replace(&mut reply.kind, ReplyKind::Query) == ReplyKind::Query {
                self.query_replies.pop_back();
            }
            repeated.push(strict.to_update(command, reply, reads));
        }
        repeated
    }
}

/// The reply of a query of which nothing is known yet.
fn postponed(server: &Server, query: Update, basis: Basis) -> (EncodedReply, Option<Box<PieceSource>>) {
    (Bytes::new().into(), Some(Box::new(PieceSource::Postponed(PostponedQuery::new(server, query, basis)))))
}
