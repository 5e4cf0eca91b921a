//! The messages of a batch that have to wait for its earlier commands. `pubsub/in_order.rs` publishes them.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkv_base::pubsub::Message;
use ringkv_cluster::coordinator::PendingPublish;

/// The messages of a batch, in the three stages of their way.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    /// The messages that wait for earlier commands.
    pub(crate) queued: Vec<QueuedMessage>,
    /// The messages that were sent to other nodes, whose subscribers are still to be counted.
    pub(crate) sent: Vec<PendingPublish>,
    /// The number of subscribers that have got each message, in the order of the pending replies.
    pub(crate) receiver_counts: VecDeque<u64>,
}

/// A PUBLISH or SPUBLISH that has not been carried out yet.
#[derive(Clone, Debug)]
pub(crate) struct QueuedMessage {
    pub(crate) is_sharded: bool,
    pub(crate) channel: Bytes,
    pub(crate) payload: Bytes,
    /// How many updates of the batch come before it, or before its transaction.
    pub(crate) position: usize,
    /// Its place among the replies of its transaction, if it is in one.
    pub(crate) place: Option<usize>,
    /// Whether plain writes of the batch come before it.
    pub(crate) follows_writes: bool,
}

impl QueuedMessage {
    pub(crate) fn as_message(&self) -> Message<'_> {
        Message { is_sharded: self.is_sharded, channel: &self.channel, payload: &self.payload }
    }
}
