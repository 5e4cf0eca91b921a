//! The queries of a batch: commands whose replies a handler makes from what was read. Also the reads that are repeated as updates.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{Outcome, Update};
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

    /// Keeps the command of the next pending reply, which reads, in case it has to be repeated.
    pub(crate) fn push_repeatable(&mut self, command: Update) {
        self.work.repeatable.push((self.replies.len(), command));
    }

    pub(crate) fn has_repeatable(&self) -> bool {
        !self.work.repeatable.is_empty()
    }

    /// Takes the commands that have to be repeated if the key of the read at this position is the first that has `changed`.
    /// Their replies are those of queries from now on, which the caller adds.
    pub(crate) fn take_repeated(&mut self, changed: Option<usize>) -> Vec<Update> {
        let repeatable = std::mem::take(&mut self.work.repeatable);
        let Some(changed) = changed else { return Vec::new() };
        let mut reads = 0;
        let is_before = |reply: &&PendingReply| {
            reads += reply.operations;
            reads <= changed
        };
        let valid = self.replies.iter().take_while(is_before).count();
        let mut repeated = Vec::new();
        for (reply, command) in repeatable.into_iter().filter(|(reply, _)| *reply >= valid) {
            if std::mem::replace(&mut self.replies[reply].kind, ReplyKind::Query) == ReplyKind::Query {
                self.query_replies.pop_back();
            }
            repeated.push(command);
        }
        repeated
    }
}

/// The reply of a query of which nothing is known yet.
fn postponed(server: &Server, query: Update, basis: Basis) -> (EncodedReply, Option<Box<PieceSource>>) {
    (Bytes::new().into(), Some(Box::new(PieceSource::Postponed(PostponedQuery::new(server, query, basis)))))
}
