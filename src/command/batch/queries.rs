//! The queries of a batch: commands whose replies a handler makes from what was read.

use super::{EncodedReply, ReplyKind, RequestBatch, take_outcomes};
use crate::coordinator::{Outcome, Update, UpdateEngine};
use crate::ring::Slot;
use crate::topology::Quorum;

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
    pub(crate) fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }

    /// Makes the replies of the queries, from the `outcomes` of all operations.
    pub(crate) async fn answer_queries(&mut self, engine: &UpdateEngine, quorum: Quorum, mut outcomes: &[Outcome]) {
        let read = self.replies.iter().filter_map(|reply| {
            let own = take_outcomes(&mut outcomes, reply.operations);
            (reply.kind == ReplyKind::Query).then_some(own)
        });
        let queries = std::mem::take(&mut self.queries).into_iter().zip(read).collect();
        self.query_replies = engine.answer_queries(quorum, queries).await.into_iter().map(EncodedReply::from).collect();
    }
}
