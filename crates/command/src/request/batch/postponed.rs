//! Queries whose replies have not fitted into memory beside the others of their pipeline. Each is repeated when its turn to be sent has come.
//!
//! The size of a reply is known only once it is made, and all replies of a batch are made before the first is sent. By the turn of
//! a postponed query, those before it have left. Only a batch that writes nothing postpones, since a query must not see what follows it.

use bytes::{Buf, Bytes};
use ringkv_base::codec::reply::encoded_error;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::topology::Quorum;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_cluster::coordinator::{Outcome, Update};
use ringkv_peer::UpdateResult;

use super::quorum_errors::EncodedReply;
use crate::server::Server;

/// A query that is answered while the replies of its batch are sent.
#[derive(Debug)]
pub(crate) struct PostponedQuery {
    /// The query, and what its batch has read for it, until it has its reply.
    question: Option<(Update, Basis)>,
    /// How often the rules for hash tags had changed when its keys were placed.
    tag_changes: u32,
    /// What is left to send of its reply.
    reply: Bytes,
}

/// What a postponed query is answered from.
#[derive(Debug)]
pub(crate) enum Basis {
    /// The outcomes of reading its keys with this quorum.
    Reads(Quorum, Vec<Outcome>),
    /// Nothing: it runs as an update, which keeps the order of a strict connection.
    Update,
}

impl PostponedQuery {
    pub(super) fn new(server: &Server, query: Update, basis: Basis) -> Self {
        Self {
            question: Some((query, basis)),
            tag_changes: server.replica.topology.tagging.changes,
            reply: Bytes::new(),
        }
    }

    /// Appends the next piece of its reply, and returns whether that was the last.
    pub(super) async fn append(&mut self, server: &Server, out: &mut Vec<u8>) -> bool {
        if let Some((query, basis)) = self.question.take() {
            self.reply = Box::pin(self.answer(server, query, basis)).await;
        }
        let len = self.reply.len().min(PIECE_BYTES);
        out.extend_from_slice(&self.reply[..len]);
        self.reply.advance(len);
        self.reply.is_empty()
    }

    async fn answer(&self, server: &Server, query: Update, basis: Basis) -> Bytes {
        // A change of the rules or a restore waits for batches, but not for their replies. So its keys may mean nothing any more.
        let tagging = &server.replica.topology.tagging;
        if tagging.changes != self.tag_changes
            || tagging.former.is_some()
            || server.runtime_config.restore_lock.is_held()
        {
            return encoded_error(&NO_ROOM);
        }
        let result = match basis {
            Basis::Reads(quorum, outcomes) => {
                server.updates.answer_queries(quorum, vec![(query, &outcomes)]).await.remove(0)
            }
            Basis::Update => server.updates.update_one(query).await,
        };
        EncodedReply::from(result).bytes
    }
}

/// Whether a result says that there was no memory for the reply.
pub(super) fn lacks_room(result: &UpdateResult) -> bool {
    let bytes = result.bytes();
    bytes.strip_prefix(b"-").unwrap_or(bytes).starts_with(NO_ROOM.as_bytes())
}
