//! PUBLISH and SPUBLISH between MULTI and EXEC.
//!
//! They are part of the update, so the node that carries it out sends the messages in the order of the writes. That node
//! knows only its own subscribers. The client's node therefore asks all nodes for theirs, and corrects the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::codec::{Requests, reply};
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::catalog::table;
use crate::command::client::monitor;
use crate::command::client::registry::Client;
use crate::command::server::Server;
use crate::coordinator::{ConsistentHashingKvStore, StepRef};
use crate::pubsub::{NameFilter, SubscriptionKind, SubscriptionQuery};
use crate::util::glob::{Case, matches};

use super::queue::{Part, is_message};

/// A command of an update that publishes.
pub(super) struct QueuedMessage {
    /// Its place among the replies of the transaction.
    place: usize,
    spec: &'static CommandSpec,
    words: [Bytes; 3],
}

impl QueuedMessage {
    /// Those of a part's update.
    pub(super) fn all_of(part: &Part) -> Vec<Self> {
        let message = |(&place, step): (&usize, StepRef<'_>)| {
            let StepRef::Command(words) = step else { return None };
            let spec = table::lookup(words.clone().next()?.bytes).filter(|spec| is_message(spec.id))?;
            Some(Self { place, spec, words: words.handles().collect::<Vec<_>>().try_into().ok()? })
        };
        part.places.iter().zip(part.update.steps()).filter_map(message).collect()
    }

    fn kind(&self) -> SubscriptionKind {
        if self.spec.id == CommandId::SPublish { SubscriptionKind::ShardChannel } else { SubscriptionKind::Channel }
    }

    /// Counts the command for INFO, and shows it to monitors.
    pub(super) fn record(&self, server: &Server, client: &Client) {
        server.metrics.add_deferred(self.spec.id, Duration::ZERO, b"");
        if server.metrics.monitors.any() {
            monitor::broadcast(server, client, self.spec, &Requests::of_one(&self.words).first());
        }
    }
}

/// The place and the reply of each message, with the subscribers of all nodes. There are none if the update's own
/// replies have to do: no other node can be reached, or one has more patterns than it lists.
pub(super) async fn count_subscribers(
    coordinator: &ConsistentHashingKvStore,
    messages: &[QueuedMessage],
) -> Vec<(usize, Bytes)> {
    if messages.is_empty() || coordinator.linked_nodes().next().is_none() {
        return Vec::new();
    }
    let named = async |kind| {
        let of_kind = messages.iter().filter(|message| message.kind() == kind);
        let names: BTreeSet<&[u8]> = of_kind.map(|message| &*message.words[1]).collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        coordinator
            .find_subscriptions(SubscriptionQuery { kind, filter: NameFilter::Names(Vec::from_iter(names)) })
            .await
    };
    let patterns = SubscriptionQuery { kind: SubscriptionKind::Pattern, filter: NameFilter::Any };
    let (Ok(channels), Ok(shard_channels), Ok(patterns)) = tokio::join!(
        named(SubscriptionKind::Channel),
        named(SubscriptionKind::ShardChannel),
        coordinator.find_subscriptions(patterns)
    ) else {
        return Vec::new();
    };
    let mut replies = Vec::with_capacity(messages.len());
    for message in messages {
        let channel = &message.words[1];
        let count: u64 = if message.kind() == SubscriptionKind::ShardChannel {
            shard_channels.get(channel).into_iter().sum()
        } else {
            let matching = patterns.iter().filter(|(pattern, _)| matches(pattern, channel, Case::Sensitive));
            matching.map(|(_, count)| count).chain(channels.get(channel)).sum()
        };
        let mut out = Vec::new();
        reply::count(&mut out, count);
        replies.push((message.place, out.into()));
        tokio::task::coop::consume_budget().await;
    }
    replies
}
