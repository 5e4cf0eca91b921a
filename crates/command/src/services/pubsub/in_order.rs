//! Publishes the messages of a batch after the commands before them, and in their order.
//!
//! Mostly they all leave from this node when the writes and updates of the batch have ended. But an update may publish, too, and
//! does so at its proposer. So each message that comes before such an update travels with it, and all updates form one chain.
//! Where a pipeline keeps its whole order, that holds for every update, since none may take effect before the messages that it follows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, count_of, reply, split_array};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::{Message, NameFilter, SubscriptionKind, SubscriptionQuery};
use ringkv_base::util::glob::{Case, matches};
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::{Action, ConsistentHashingKvStore, SlowNodes, Traits, Transaction, Update};
use ringkv_peer::UpdateResult;

use crate::catalog::spec::CommandId;
use crate::request::batch::RequestBatch;
use crate::request::batch::conditions::PipelineOrder;
use crate::request::batch::messages::QueuedMessage;
use crate::request::updates;
use crate::server::Server;
use crate::services::scripting::subscribers;

/// How many of the queued messages have to travel with these updates of their batch.
pub(crate) fn messages_with_updates(server: &Server, batch: &RequestBatch, updates: &[Update]) -> usize {
    if batch.messages.queued.is_empty() {
        return 0;
    }
    let all_carry = server.node.subscriptions.events.active().is_some()
        || batch.conditions.order == PipelineOrder::Total && !is_on(Mutation::WriteOvertakesMessage);
    let last_carrier = updates.iter().rposition(|update| all_carry || update.action.has_script());
    let travels = |message: &QueuedMessage| message.place.is_some() || Some(message.position) <= last_carrier;
    batch.messages.queued.iter().rposition(travels).map_or(0, |last| last + 1)
}

/// Carries out the updates of a batch with its first `count` messages, once its reads and plain writes have ended.
pub(crate) fn run_with_messages<'a>(
    server: &'a Server,
    batch: &'a mut RequestBatch,
    updates: Vec<Update>,
    count: usize,
) -> BoxedFuture<'a, Vec<UpdateResult>> {
    Box::pin(async move {
        let coordinator = &*server.coordinator;
        let messages: Vec<_> = batch.messages.queued.drain(..count).collect();
        // What has left this node must not be overtaken by the messages of another one.
        batch.count_receivers(coordinator).await;
        if messages.iter().any(|message| message.follows_writes && message.place.is_none()) {
            coordinator.arrival_of_messages().await;
        }
        wait_for_earlier_updates(server, updates.first(), batch).await;
        let (all, carriers) = with_carriers(updates, &messages);
        let sent: Vec<_> = messages.iter().map(QueuedMessage::as_message).collect();
        // Subscribers are counted first, because they may leave as soon as they have a message.
        let (counts, mut results) =
            tokio::join!(count_subscribers(coordinator, &sent), updates::run_chain(server, all, true));
        let mut replies = BTreeMap::<usize, Vec<(usize, u64)>>::new();
        for (number, (message, &carrier)) in messages.iter().zip(&carriers).enumerate() {
            let count = counts.get(number).copied();
            // The chain may have ended at a blocking command.
            let Some(result) = results.get(carrier) else { break };
            match (message.place, result) {
                (Some(place), UpdateResult::Done { reply, .. })
                    if reply.starts_with(b"*") && !reply.starts_with(b"*-") =>
                {
                    let id = if message.is_sharded { CommandId::SPublish } else { CommandId::Publish };
                    server.metrics.add_deferred(id, Duration::ZERO, b"");
                    replies.entry(carrier).or_default().extend(count.map(|count| (place, count)));
                }
                (Some(_), _) => {}
                // A message needs no quorum.
                (None, UpdateResult::NotDone { .. }) => {
                    batch.messages.receiver_counts.push_back(coordinator.publish(message.as_message()).await);
                }
                (None, result) => {
                    let at_proposer = || Some(count_of(split_array(result.bytes())?.first()?)? as u64);
                    batch.messages.receiver_counts.push_back(count.or_else(at_proposer).unwrap_or(0));
                }
            }
        }
        for (carrier, counts) in replies {
            if let UpdateResult::Done { reply, .. } = &mut results[carrier]
                && let Some(corrected) = with_counts(reply, &counts)
            {
                *reply = corrected;
            }
        }
        let added: BTreeSet<usize> =
            messages.iter().zip(carriers).filter(|(message, _)| message.place.is_none()).map(|(_, at)| at).collect();
        results.into_iter().enumerate().filter(|(at, _)| !added.contains(at)).map(|(_, result)| result).collect()
    })
}

/// The updates with a further one for each message that is in no transaction, and the position of the update of each message.
fn with_carriers(updates: Vec<Update>, messages: &[QueuedMessage]) -> (Vec<Update>, Vec<usize>) {
    let (mut all, mut carriers) = (Vec::with_capacity(updates.len() + messages.len()), Vec::new());
    let mut messages = messages.iter().peekable();
    for (position, update) in updates.into_iter().enumerate() {
        while let Some(message) = messages.next_if(|message| message.position == position) {
            carriers.push(all.len());
            if message.place.is_none() {
                all.push(carrier_of(message, update.keys.first(), update.protocol));
            }
        }
        all.push(update);
    }
    (all, carriers)
}

/// A transaction that only publishes. It takes the key of the next update, so that both can be in one series.
fn carrier_of(message: &QueuedMessage, key: Option<&Bytes>, protocol: Protocol) -> Update {
    let name = Bytes::from(if message.is_sharded { "SPUBLISH" } else { "PUBLISH" });
    let mut transaction = Transaction::default();
    transaction.push_command([name, message.channel.clone(), message.payload.clone()].into_iter());
    let traits = if key.is_some() { Traits::OPEN | Traits::FOUND_KEYS } else { Traits::OPEN };
    Update::new(Action::Transaction(Arc::new(transaction)), key.into_iter().cloned().collect(), traits, protocol)
}

/// The reply of a transaction with these numbers of subscribers at these places.
fn with_counts(whole: &[u8], counts: &[(usize, u64)]) -> Option<Bytes> {
    let elements = split_array(whole)?;
    let mut counts = counts.iter().peekable();
    let mut out = Vec::with_capacity(whole.len());
    reply::array(&mut out, elements.len());
    for (place, element) in elements.into_iter().enumerate() {
        match counts.next_if(|(at, _)| *at == place) {
            Some(&(_, count)) => reply::count(&mut out, count),
            None => out.extend_from_slice(element),
        }
    }
    Some(out.into())
}

/// Sends the messages that are left when the updates of the batch have ended.
pub(crate) async fn publish_rest(server: &Server, batch: &mut RequestBatch) {
    wait_for_earlier_updates(server, None, batch).await;
    for message in std::mem::take(&mut batch.messages.queued) {
        batch.messages.sent.push(server.coordinator.start_publish(message.as_message()));
    }
}

/// Lets the connection's last updates reach all replicas, so that whoever gets its next messages finds them. The update
/// `carrier` publishes these, if there is one.
pub(crate) async fn wait_for_earlier_updates(server: &Server, carrier: Option<&Update>, batch: &mut RequestBatch) {
    let updated = batch.recent_updates.take_before_message(server.replica.wall.now());
    if !updated.is_empty() && server.coordinator.quorum().replicas > 1 {
        let proposers = server.updates.proposers_to_await(&updated, carrier);
        server.barriers.wait_for_updates(&server.coordinator, &updated, proposers).await;
    }
}

/// The subscribers of each message, at all nodes. These are asked only while their reports do not serve. There are no numbers
/// if those of the proposer have to do: no other node can be reached, or one does not answer or has more patterns than it lists.
pub(crate) async fn count_subscribers(coordinator: &ConsistentHashingKvStore, messages: &[Message<'_>]) -> Vec<u64> {
    if messages.is_empty() || coordinator.linked_nodes().next().is_none() {
        return Vec::new();
    }
    if let Some(counts) = subscribers::count_all(coordinator, messages) {
        return counts;
    }
    let named = async |kind, is_sharded| {
        let of_kind = messages.iter().filter(|message| message.is_sharded == is_sharded);
        let names: BTreeSet<&[u8]> = of_kind.map(|message| message.channel).collect();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let query = SubscriptionQuery { kind, filter: NameFilter::Names(Vec::from_iter(names)) };
        coordinator.subscriptions_of_all(query, SlowNodes::Reported).await
    };
    let patterns = SubscriptionQuery { kind: SubscriptionKind::Pattern, filter: NameFilter::Any };
    let (Ok(channels), Ok(shard_channels), Ok(patterns)) = tokio::join!(
        named(SubscriptionKind::Channel, false),
        named(SubscriptionKind::ShardChannel, true),
        coordinator.subscriptions_of_all(patterns, SlowNodes::Reported)
    ) else {
        return Vec::new();
    };
    let mut counts = Vec::with_capacity(messages.len());
    for &Message { is_sharded, channel, .. } in messages {
        counts.push(if is_sharded {
            shard_channels.get(channel).into_iter().sum()
        } else {
            let matching = patterns.iter().filter(|(pattern, _)| matches(pattern, channel, Case::Sensitive));
            matching.map(|(_, count)| count).chain(channels.get(channel)).sum()
        });
        tokio::task::coop::consume_budget().await;
    }
    counts
}
