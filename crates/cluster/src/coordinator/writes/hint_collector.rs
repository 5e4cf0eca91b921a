//! Writes of a batch that replicas have missed, until it is known which were acknowledged: only those become hints.
//!
//! While a batch is in progress, its unanswered and refused requests are collected here. Once its writes have their outcomes, the
//! acknowledged ones become hints. Messages still in flight are left to their links, which report missed writes later:
//! by then nothing remembers the outcomes, so all of these become hints. If some must not, because they were reverted
//! or stamped again, a task that remembers them waits for the message.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task;
use ringkv_base::version::Version;
use ringkv_peer::{Exchange, PeerReply};

use crate::coordinator::batch::in_flight_messages::InFlightMessage;
use crate::replica::{MissedWrites, Replica};

/// The writes of one batch that replicas have missed so far.
#[derive(Debug, Default)]
pub(in crate::coordinator) struct HintCollector {
    unacked: Vec<(NodeNumber, MissedWrites)>,
    /// Stamps of this batch for which no hints are stored.
    excluded: Vec<Version>,
}

impl HintCollector {
    /// Adds writes that `node` has missed.
    pub(in crate::coordinator) fn add(&mut self, node: NodeNumber, missed: MissedWrites) {
        self.unacked.push((node, missed));
    }

    /// Adds the writes among `requests` that `node` has missed, by its `replies`.
    pub(in crate::coordinator) fn add_unacked(&mut self, node: NodeNumber, requests: Bytes, replies: &[PeerReply]) {
        self.add(node, MissedWrites::from_unacked(requests, replies));
    }

    /// Excludes a write that is not acknowledged under these stamps.
    pub(in crate::coordinator) fn exclude(&mut self, stamps: &[Version]) {
        self.excluded.extend_from_slice(stamps);
    }

    /// Stores the hints, once all outcomes are known. `in_flight` are the messages without a response.
    pub(in crate::coordinator) fn finish(
        collector: Option<Box<Self>>,
        replica: &Arc<Replica>,
        in_flight: impl Iterator<Item = InFlightMessage>,
    ) {
        let mut collector = collector.map_or_else(Self::default, |boxed| *boxed);
        for message in in_flight {
            if !collector.excluded.is_empty() && message.reply_map.has_writes() {
                tokio::spawn(task::boxed(store_hints_later(Arc::clone(replica), message, collector.excluded.clone())));
            } else {
                collector.detach(message.to, message.exchange);
            }
        }
        collector.store_hints(replica);
    }

    /// Leaves a message to its link, unless the response has already arrived.
    fn detach(&mut self, node: NodeNumber, exchange: Exchange) {
        if let Some(response) = exchange.detach()
            && let Some(requests) = response.unacked
        {
            self.add_unacked(node, *requests, &response.replies);
        }
    }

    fn store_hints(self, replica: &Replica) {
        for (node, missed) in &self.unacked {
            replica.store_hints(*node, missed, |version| !self.excluded.contains(&version));
        }
    }
}

/// Waits for the response to one message, which the link guarantees in time, and stores the hints for what was missed.
async fn store_hints_later(replica: Arc<Replica>, message: InFlightMessage, excluded: Vec<Version>) {
    let response = message.exchange.await;
    if let Some(requests) = response.unacked {
        let mut collector = HintCollector { unacked: Vec::new(), excluded };
        collector.add_unacked(message.to, *requests, &response.replies);
        collector.store_hints(&replica);
    }
}
