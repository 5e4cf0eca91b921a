//! Publishes the messages and keyspace events of updates once, also if their proposer dies.
//!
//! The messages are in the ledger's entry, and the replies wait until the other nodes have them. So either the client's node has a
//! reply and the messages have arrived, or it has the request decided, and whoever decides it publishes them again. A node delivers
//! the messages of a ballot only the first time.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::binary::{put_bytes, take_all, take_bytes, take_flag};
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{FeedClosed, Lane, Message, OwnedMessage};
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;
use ringkv_peer::{Health, PeerReply};

use tokio::time::Instant;

use super::questions::Questions;
use crate::coordinator::{ConsistentHashingKvStore, Numbering};

/// The most bytes of the messages of one attempt.
const BYTES_MAX: usize = 8 << 20;
/// Stands in an entry for messages that are too long for it. They may have died with their proposer, so a node that is
/// sent this closes its subscribers. No encoded message begins with this byte.
pub(in crate::coordinator) const UNRECORDED: &[u8] = &[0xff];

/// The encoded messages of the attempt under `ballot`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::coordinator) struct Publication {
    pub(crate) ballot: Version,
    pub(crate) messages: Bytes,
}

impl Publication {
    /// `None` if there are no messages, or if they are too long for one request.
    pub(in crate::coordinator) fn of(ballot: Version, messages: &[OwnedMessage]) -> Option<Self> {
        let mut out = Vec::new();
        for Message { is_sharded, channel, payload } in messages.iter().map(OwnedMessage::as_message) {
            if payload.len() >= LARGE_BULK_BYTES || out.len() + channel.len() > BYTES_MAX {
                return None;
            }
            out.push(is_sharded.into());
            put_bytes(channel, &mut out);
            put_bytes(payload, &mut out);
        }
        (!out.is_empty()).then(|| Self { ballot, messages: out.into() })
    }

    /// Sends it to all nodes that may have subscribers. The future ends when those have it that are neither slow nor
    /// silent, and the numbers for the others are deposited.
    pub(in crate::coordinator) fn publish(
        &self,
        coordinator: &Arc<ConsistentHashingKvStore>,
    ) -> impl Future<Output = ()> + use<> {
        coordinator.publish_certain_removals();
        let replica = &coordinator.replica;
        let sent_at = Instant::now();
        let nodes = replica.topology.numbers().filter(|&node| !coordinator.idle_nodes.contains(node, sent_at));
        let is_awaited = |&node: &NodeNumber| {
            coordinator.peers.health(node) == Health::Alive
                && !replica.slow_nodes.contains(node)
                && !is_on(Mutation::ReplyOvertakesMessages)
        };
        let (mut awaited, others): (Vec<_>, Vec<_>) = nodes.partition(is_awaited);
        drop(Questions::publish(coordinator, &others, self.ballot, &self.messages));
        let mut questions = Questions::publish(coordinator, &awaited, self.ballot, &self.messages);
        let depositaries = Numbering(coordinator).deposit_for(others, Lane::AfterDisk);
        let coordinator = Arc::clone(coordinator);
        async move {
            while let Some((node, answer)) = questions.next(&coordinator).await {
                awaited.retain(|&other| other != node);
                if let PeerReply::Missing = answer {
                    coordinator.idle_nodes.insert(node, sent_at);
                }
            }
            for depositaries in [depositaries, Numbering(&coordinator).deposit_for(awaited, Lane::AfterDisk)] {
                drop(depositaries.replies(coordinator.until_suspect()).await);
            }
        }
    }
}

/// Delivers messages that the node `from` publishes. As after `RPUBLISH`, a null promises that there are no subscribers for a moment.
pub(super) fn deliver(
    coordinator: &ConsistentHashingKvStore,
    from: NodeNumber,
    ballot: Version,
    encoded: &[u8],
) -> PeerReply {
    if encoded == UNRECORDED {
        if coordinator.delivered.insert(ballot) {
            coordinator.node.subscriptions.close_all(FeedClosed::Gap);
        }
        return PeerReply::Ok;
    }
    let messages = take_all(encoded, |input| {
        Some(Message { is_sharded: take_flag(input)?, channel: take_bytes(input)?, payload: take_bytes(input)? })
    });
    let Some(messages) = messages else { return PeerReply::Refused("ERR these messages are malformed".to_owned()) };
    let subscriptions = &coordinator.node.subscriptions;
    if coordinator.delivered.insert(ballot) {
        for message in messages {
            if from == coordinator.replica.number {
                subscriptions.deliver(message);
            } else if subscriptions.deliver_from_peer(message, None).is_none() {
                return PeerReply::Missing;
            }
        }
    }
    PeerReply::Ok
}
