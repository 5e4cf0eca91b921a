//! PUBLISH and SPUBLISH between MULTI and EXEC.
//!
//! They are part of the update, so the node that carries it out sends the messages in the order of the writes. That node
//! knows only its own subscribers. The client's node therefore asks all nodes for theirs, and corrects the replies.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::Requests;
use ringkv_base::pubsub::Message;
use ringkv_cluster::coordinator::StepRef;

use crate::admin::client::monitor;
use crate::admin::client::registry::Client;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::catalog::table;
use crate::request::batch::RequestBatch;
use crate::server::Server;

use super::queue::{Part, is_message};

/// A command of an update that publishes.
pub(super) struct MessageCommand {
    /// Its place among the replies of the transaction.
    pub(super) place: usize,
    spec: &'static CommandSpec,
    words: [Bytes; 3],
}

impl MessageCommand {
    /// Those of a part's update.
    pub(super) fn all_of(part: &Part) -> Vec<Self> {
        let message = |(&place, step): (&usize, StepRef<'_>)| {
            let StepRef::Command(words) = step else { return None };
            let spec = table::lookup(words.clone().next()?.bytes).filter(|spec| is_message(spec.id))?;
            Some(Self { place, spec, words: words.handles().collect::<Vec<_>>().try_into().ok()? })
        };
        part.places.iter().zip(part.update.steps()).filter_map(message).collect()
    }

    pub(super) fn as_message(&self) -> Message<'_> {
        Message { is_sharded: self.spec.id == CommandId::SPublish, channel: &self.words[1], payload: &self.words[2] }
    }

    /// Tells the batch that its last update publishes this message.
    pub(super) fn add_to(self, batch: &mut RequestBatch) {
        let [_, channel, payload] = self.words;
        batch.queue_message(self.spec.id == CommandId::SPublish, [channel, payload], Some(self.place));
    }

    /// Counts the command for INFO, and shows it to monitors.
    pub(super) fn record(&self, server: &Server, client: &Client) {
        server.metrics.add_deferred(self.spec.id, Duration::ZERO, b"");
        if server.metrics.monitors.any() {
            monitor::broadcast(server, client, self.spec, &Requests::of_one(&self.words).first());
        }
    }
}
