//! The queries of a batch: commands whose replies a handler makes from what was read. Also the reads that are repeated as updates.

use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::{Outcome, Update, UpdateEngine};
use ringkv_peer::UpdateResult;

use super::OPERATIONS_MAX;
use super::replies::take_outcomes;
use super::{EncodedReply, PendingReply, ReplyKind, RequestBatch};

impl RequestBatch {
    /// Queues reads of a query's keys, which have these slots, and adds its reply.
    pub(crate) fn push_query(&mut self, query: Update, slots: &[Slot], is_brief: bool) {
        for (key, &slot) in query.keys.iter().zip(slots) {
            self.push_read(slot, key.clone(), is_brief);
        }
        self.push_reply(slots.len(), ReplyKind::Query, query.protocol);
        self.queries.push(query);
    }

    /// Whether [`Self::answer_queries`] has anything to do.
    pub fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }

    /// Makes the replies of the queries, from the `outcomes` of all operations.
    pub async fn answer_queries(&mut self, engine: &UpdateEngine, quorum: Quorum, mut outcomes: &[Outcome]) {
        let read = self.replies.iter().filter_map(|reply| {
            let own = take_outcomes(&mut outcomes, reply.operations);
            (reply.kind == ReplyKind::Query).then_some(own)
        });
        let queries = std::mem::take(&mut self.queries).into_iter().zip(read).collect();
        let mut streamed = Vec::new();
        let results = engine.answer_streaming(quorum, queries, Some(&mut streamed)).await;
        let first = self.query_replies.len();
        self.add_query_replies(results);
        for (place, end) in streamed {
            self.query_replies[first + place].1 = Some(Box::new(end));
        }
    }

    pub(crate) fn add_query_replies(&mut self, results: Vec<UpdateResult>) {
        let bytes = results.iter().map(|result| result.bytes().len()).sum();
        self.read_window.adapt(results.len(), bytes, OPERATIONS_MAX);
        self.add_whole_replies(results.into_iter().map(EncodedReply::from));
    }

    /// Adds the replies of the next queries or joined commands, of which nothing is streamed.
    pub(crate) fn add_whole_replies(&mut self, replies: impl IntoIterator<Item = EncodedReply>) {
        self.query_replies.extend(replies.into_iter().map(|reply| (reply, None)));
    }

    /// Keeps the command of the next pending reply, which reads, in case it has to be repeated.
    pub(crate) fn push_repeatable(&mut self, command: Update) {
        self.repeatable.push((self.replies.len(), command));
    }

    pub(crate) fn has_repeatable(&self) -> bool {
        !self.repeatable.is_empty()
    }

    /// Takes the commands that have to be repeated if the key of the read at this position is the first that has `changed`.
    /// Their replies are those of queries from now on, which the caller adds.
    pub(crate) fn take_repeated(&mut self, changed: Option<usize>) -> Vec<Update> {
        let repeatable = std::mem::take(&mut self.repeatable);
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
