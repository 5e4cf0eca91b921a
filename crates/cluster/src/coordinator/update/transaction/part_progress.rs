//! The confirmations of one part of a large transaction: a plain state machine.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;
use ringkv_peer::PeerReply;
use ringkv_store::IntentPart;

use super::TransactionKeys;

/// Keys that every participant has to add to its intent.
pub(in crate::coordinator) struct PartProgress {
    pub(in crate::coordinator) transaction: Arc<TransactionKeys>,
    pub(in crate::coordinator) part: IntentPart,
    pub(in crate::coordinator) keys: Vec<Bytes>,
    /// How many nodes have not replied.
    awaited: usize,
    /// The keys of the small transactions that the participants have met, or the first ballot that was in the way.
    result: Result<Vec<Bytes>, Version>,
}

impl PartProgress {
    pub(in crate::coordinator::update) fn new(
        transaction: Arc<TransactionKeys>,
        part: IntentPart,
        keys: Vec<Bytes>,
    ) -> Self {
        Self { transaction, part, keys, awaited: 0, result: Ok(Vec::new()) }
    }

    /// Notes that it was sent to one more node.
    pub(in crate::coordinator) fn sent(&mut self) {
        self.awaited += 1;
    }

    /// Takes a node's reply, or `None` if the node is lost. Returns the result after the last one.
    pub(in crate::coordinator) fn answered(&mut self, reply: Option<PeerReply>) -> Option<Result<Vec<Bytes>, Version>> {
        self.awaited -= 1;
        if let Ok(met) = &mut self.result {
            match reply {
                Some(PeerReply::Intents(intents)) => met.extend(intents.into_iter().flat_map(|intent| intent.keys)),
                _ if is_on(Mutation::PartIsNotConfirmed) => {}
                Some(PeerReply::Promised(other)) => self.result = Err(other),
                _ => self.result = Err(self.part.ballot),
            }
        }
        (self.awaited == 0).then(|| std::mem::replace(&mut self.result, Ok(Vec::new())))
    }
}
