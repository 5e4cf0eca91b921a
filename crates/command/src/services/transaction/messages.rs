//! PUBLISH and SPUBLISH between MULTI and EXEC.
//!
//! They are part of the update, so the node that carries it out sends the messages in the order of the writes. That node
//! knows only its own subscribers. The client's node therefore asks all nodes for theirs, and corrects the replies.

use bytes::Bytes;
use ringkv_base::pubsub::Message;
use ringkv_cluster::coordinator::StepRef;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::catalog::table;
use crate::request::batch::RequestBatch;

use super::arrangement::Arrangement;
use super::queue::is_message;

/// A command of an update that publishes.
pub(super) struct MessageCommand {
    /// Its place among the replies of the transaction.
    pub(super) place: usize,
    pub(super) spec: &'static CommandSpec,
    /// Its name, its channel and its message.
    pub(super) words: [Bytes; 3],
}

impl MessageCommand {
    /// The steps of a transaction that publish.
    pub(super) fn all_of(arrangement: &Arrangement) -> Vec<Self> {
        let message = |(&place, step): (&usize, StepRef<'_>)| {
            let StepRef::Command(words) = step else { return None };
            let spec = table::lookup(words.clone().next()?.bytes).filter(|spec| is_message(spec.id))?;
            Some(Self { place, spec, words: words.handles().collect::<Vec<_>>().try_into().ok()? })
        };
        arrangement.places.iter().zip(arrangement.update.steps()).filter_map(message).collect()
    }

    pub(super) fn as_message(&self) -> Message<'_> {
        Message { is_sharded: self.spec.id == CommandId::SPublish, channel: &self.words[1], payload: &self.words[2] }
    }

    /// Tells the batch that its last update publishes this message.
    pub(super) fn add_to(self, batch: &mut RequestBatch) {
        let [_, channel, payload] = self.words;
        batch.queue_message(self.spec.id == CommandId::SPublish, [channel, payload], Some(self.place));
    }
}
