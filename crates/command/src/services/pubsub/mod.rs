//! SUBSCRIBE, PUBLISH, PUBSUB and the related commands.
//!
//! A confirmation is an ordinary reply in its place among the others, while a message waits in the client's feed until
//! its session sends it between two batches. So a message never comes before the confirmation of its subscription. Where
//! its place among the replies matters (the client publishes to itself, or unsubscribes), the feed is emptied into
//! them (`output.rs`). Confirmations and messages also reach a client that has switched off its replies, as in Redis.

pub(crate) mod barrier;
pub(crate) mod in_order;
pub(crate) mod output;
pub(crate) mod query;
pub(crate) mod specs;
pub(crate) mod subscriber;

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, Protocol, reply};
use ringkv_base::memory::working::SMALL_BYTES;
use ringkv_base::pubsub::{Message, SubscriptionKind};

use super::scripting::subscribers;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::{CommandId, CommandSpec};
use crate::errors::CommandError;
use crate::pattern;
use crate::request::batch::joined::JoinedCommand;
use crate::request::batch::recent_updates::UpdatedSlots;
use crate::request::batch::{ReplyKind, RequestBatch};
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;

use output::{gets_replies, write_messages};
use query::{PubSubQuery, channels, defer_query, subscriber_counts};
use subscriber::{SUBSCRIPTION_BYTES, Subscriber, SubscriptionCounts};

/// How many names a client subscribes to or unsubscribes from before other clients are served.
const NAMES_PER_BATCH: usize = 1024;
const NO_ROOM_FOR_SUBSCRIPTIONS: &str = "OOM command not allowed when used memory > 'maxmemory'. \
    The node has no room for more subscriptions: end some, use other nodes for them, or raise the limit.";

/// A message that waits for the updates before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PublishRequest {
    is_sharded: bool,
    channel: Bytes,
    payload: Bytes,
    /// The slots of these updates.
    updated: UpdatedSlots,
}

/// Serves all of these commands.
pub(crate) fn dispatch(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    use SubscriptionKind::{Channel, Pattern, ShardChannel};
    match spec.id {
        CommandId::Publish => Ok(publish(context, false)),
        CommandId::SPublish => Ok(publish(context, true)),
        CommandId::Subscribe => subscribe(context, Channel),
        CommandId::PSubscribe => {
            if context.resume_at == 0 {
                context.request.args().skip(1).try_for_each(pattern::check_for_channels)?;
            }
            subscribe(context, Pattern)
        }
        CommandId::SSubscribe => subscribe(context, ShardChannel),
        CommandId::Unsubscribe => Ok(unsubscribe(context, Channel)),
        CommandId::PUnsubscribe => Ok(unsubscribe(context, Pattern)),
        CommandId::SUnsubscribe => Ok(unsubscribe(context, ShardChannel)),
        CommandId::PubSubChannels => channels(context, Channel, "CHANNELS"),
        CommandId::PubSubShardChannels => channels(context, ShardChannel, "SHARDCHANNELS"),
        CommandId::PubSubNumSub => Ok(subscriber_counts(context, Channel)),
        CommandId::PubSubShardNumSub => Ok(subscriber_counts(context, ShardChannel)),
        _ => Ok(defer_query(PubSubQuery::PatternCount)),
    }
}

/// Refuses what a subscriber may not use in RESP2, where it could not tell replies from messages.
pub(crate) fn check_allowed(state: &SessionState, spec: &CommandSpec) -> Result<(), CommandError> {
    use CommandId as Id;
    let is_allowed = matches!(
        spec.id,
        Id::Subscribe | Id::PSubscribe | Id::SSubscribe | Id::Unsubscribe | Id::PUnsubscribe | Id::SUnsubscribe
    ) || matches!(spec.id, Id::Ping | Id::Quit | Id::Reset);
    if is_allowed || !is_subscriber_in_resp2(state) { Ok(()) } else { Err(CommandError::SubscriberContext(spec.name)) }
}

/// Whether the client has subscriptions and uses RESP2.
pub(crate) fn is_subscriber_in_resp2(state: &SessionState) -> bool {
    state.protocol == Protocol::Resp2 && state.subscriber.as_ref().is_some_and(|subscriber| subscriber.counts().any())
}

/// Sets the protocol of the client's messages. Those that wait already are sent first, in the protocol before.
pub(crate) fn set_protocol(context: &mut Context<'_>, protocol: Protocol) {
    write_messages(context.client, context.state, context.batch);
    context.client.inbox.set_protocol(protocol);
}

/// Ends all subscriptions of a client, and its tracking.
pub fn unsubscribe_from_all(server: &Server, client: &Client, state: &mut SessionState) {
    let Some(subscriber) = state.subscriber.take() else { return };
    let Subscriber { feed, channels, patterns, shard_channels, counted_bytes, .. } = *subscriber;
    server.node.memory.subscriptions.change(counted_bytes, 0);
    server.replica.store.observers().remove_tracker(client.id);
    feed.set_subscribed(false);
    let subscriptions = &server.node.subscriptions;
    for (kind, names) in [
        (SubscriptionKind::Channel, channels),
        (SubscriptionKind::Pattern, patterns),
        (SubscriptionKind::ShardChannel, shard_channels),
    ] {
        for name in &names {
            subscriptions.unsubscribe(kind, name, &feed);
        }
    }
    client.update_info(|client_info| {
        client_info.subscriptions = SubscriptionCounts::default();
        client_info.redirect = None;
    });
}

/// RESET and QUIT: ends all subscriptions without a confirmation. Messages that wait are sent before the reply.
pub(crate) fn reset(context: &mut Context<'_>) {
    unsubscribe_from_all(context.server, context.client, context.state);
    write_messages(context.client, context.state, context.batch);
}

/// PUBLISH and SPUBLISH. Messages of one pipeline are sent together and counted together.
fn publish(context: &mut Context<'_>, is_sharded: bool) -> Flow {
    // Subscribers have to see what was written before the message.
    if !context.batch.may_publish() {
        return queue_message(context, is_sharded);
    }
    let updated = context.batch.recent_updates.take_before_message(context.now);
    if !updated.is_empty() && context.server.coordinator.quorum().replicas > 1 {
        let (channel, payload) = (context.request.bytes(1), context.request.bytes(2));
        let request = PublishRequest { is_sharded, channel, payload, updated };
        return Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
            infallible(publish_after_updates(server, client, state, request, batch))
        });
    }
    let (channel, payload) = (context.request.arg(1), context.request.arg(2));
    let (coordinator, message) = (&context.server.coordinator, Message { is_sharded, channel, payload });
    // Earlier batches have waited for the disk. Within this one, only a transaction or a single copy has been written by now.
    let may_follow_write = context.batch.conditions.is_within_exec
        || coordinator.replica.topology.quorum.replicas == 1 && !context.batch.out.is_empty();
    let pending =
        if may_follow_write { coordinator.start_publish(message) } else { coordinator.start_publish_at_once(message) };
    match pending.known_count() {
        Some(count) => drop(context.integer(count.cast_signed())),
        None => context.batch.push_publish(pending, context.state.protocol),
    }
    write_messages(context.client, context.state, context.batch);
    // The next message must not overtake a large one.
    if payload.len() >= LARGE_BULK_BYTES { Flow::EndBatch } else { Flow::Next }
}

/// Has a message published after the earlier commands of its batch, without ending the batch.
fn queue_message(context: &mut Context<'_>, is_sharded: bool) -> Flow {
    let Context { server, request, .. } = *context;
    // A subscriber gets its own message right after the reply. A single copy is updated at once, and its events would
    // come first.
    let is_subscriber = context.state.subscriber.as_ref().is_some_and(|subscriber| subscriber.counts().any());
    if is_subscriber
        || server.replica.topology.is_unreplicated()
        || request.frame_len() >= LARGE_BULK_BYTES
        || !context.batch.has_room_for_message()
    {
        return Flow::Barrier;
    }
    context.batch.queue_message(is_sharded, [request.bytes(1), request.bytes(2)], None);
    context.batch.push_reply(0, ReplyKind::Published, context.state.protocol);
    Flow::Next
}

/// What the client is subscribed to, perhaps nothing. The caller puts it back.
pub(crate) fn take_subscriber(server: &Server, client: &Client, state: &mut SessionState) -> Subscriber {
    state.subscriber.take().map_or_else(
        || Subscriber::new(client.open_feed(server.runtime_config.subscriber_output_limit())),
        |subscriber| *subscriber,
    )
}

/// Puts back what a client is subscribed to, and shows it to others.
fn put_subscriber(context: &mut Context<'_>, mut subscriber: Subscriber) {
    context.server.node.memory.subscriptions.change(subscriber.counted_bytes, subscriber.subscription_bytes);
    subscriber.counted_bytes = subscriber.subscription_bytes;
    subscriber.feed.set_subscribed(subscriber.counts().any());
    context.client.update_info(|client_info| client_info.subscriptions = subscriber.counts());
    context.state.subscriber = Some(Box::new(subscriber));
}

/// Fails unless the node has room for all names of the request. A few subscriptions of a client always fit.
fn check_room(context: &Context<'_>) -> Result<(), CommandError> {
    let request = context.request;
    let names = request.len() - 1;
    let added = request.frame_len() + names * SUBSCRIPTION_BYTES;
    let fits = context.resume_at > 0
        || context.state.subscription_bytes() + added <= SMALL_BYTES
        || context.server.node.memory.has_room_for_subscriptions(added);
    if fits { Ok(()) } else { Err(CommandError::text(NO_ROOM_FOR_SUBSCRIPTIONS)) }
}

fn subscribe(context: &mut Context<'_>, kind: SubscriptionKind) -> Result<Flow, CommandError> {
    // It must not get the messages that its client has published before.
    if !context.batch.messages.queued.is_empty() {
        return Ok(Flow::Barrier);
    }
    check_room(context)?;
    let Context { server, request, .. } = *context;
    let mut subscriber = take_subscriber(server, context.client, context.state);
    let word = match kind {
        SubscriptionKind::Channel => "subscribe",
        SubscriptionKind::Pattern => "psubscribe",
        SubscriptionKind::ShardChannel => "ssubscribe",
    };
    let (begin, mut confirm_at) = (context.resume_at.max(1), None);
    let mut next = begin;
    // Confirmations leave with the batch, so the command must not be divided if they have to wait.
    while next < request.len() && (next - begin < NAMES_PER_BATCH || confirm_at.is_some()) {
        let name = Bytes::copy_from_slice(request.arg(next));
        let is_new = subscriber.insert(kind, name.clone());
        confirm(context, &subscriber, (kind, word), Some(&name));
        if is_new {
            confirm_at = server.node.subscriptions.subscribe(kind, name, &subscriber.feed);
        }
        next += 1;
    }
    put_subscriber(context, subscriber);
    if next < request.len() {
        return Ok(Flow::Resume(next));
    }
    if confirm_at.is_some() || subscribers::reported(&server.coordinator).is_some() {
        context.batch.join(request, JoinedCommand::Confirm(confirm_at), context.state.protocol);
    }
    Ok(Flow::Next)
}

fn unsubscribe(context: &mut Context<'_>, kind: SubscriptionKind) -> Flow {
    let Context { server, request, .. } = *context;
    let word = match kind {
        SubscriptionKind::Channel => "unsubscribe",
        SubscriptionKind::Pattern => "punsubscribe",
        SubscriptionKind::ShardChannel => "sunsubscribe",
    };
    let mut subscriber = take_subscriber(server, context.client, context.state);
    let begin = context.resume_at.max(1);
    let names: Vec<Bytes> = match request.len() {
        1 => subscriber.names(kind).iter().take(NAMES_PER_BATCH).cloned().collect(),
        _ => (begin..request.len()).take(NAMES_PER_BATCH).map(|index| request.bytes(index)).collect(),
    };
    for name in &names {
        if subscriber.remove(kind, name) {
            server.node.subscriptions.unsubscribe(kind, name, &subscriber.feed);
            subscriber.feed.set_subscribed(subscriber.counts().any());
        }
        write_messages(context.client, context.state, context.batch);
        confirm(context, &subscriber, (kind, word), Some(name));
    }
    let rest = match request.len() {
        1 => (!subscriber.names(kind).is_empty()).then_some(begin),
        words => Some(begin + names.len()).filter(|&next| next < words),
    };
    if names.is_empty() && context.resume_at == 0 {
        confirm(context, &subscriber, (kind, word), None);
    }
    put_subscriber(context, subscriber);
    if rest.is_none() && subscribers::reported(&server.coordinator).is_some() {
        context.batch.join(request, JoinedCommand::Confirm(None), context.state.protocol);
    }
    rest.map_or(Flow::Next, Flow::Resume)
}

/// Confirms that a subscription has begun or ended.
fn confirm(
    context: &mut Context<'_>,
    subscriber: &Subscriber,
    (kind, word): (SubscriptionKind, &str),
    name: Option<&[u8]>,
) {
    let SubscriptionCounts { channels, patterns, shard_channels } = subscriber.counts();
    let left = if kind == SubscriptionKind::ShardChannel { shard_channels } else { channels + patterns };
    let protocol = context.state.protocol;
    if gets_replies(context.state) {
        return write_confirmation(&mut context.batch.out, protocol, word, name, left);
    }
    let mut confirmation = Vec::new();
    write_confirmation(&mut confirmation, protocol, word, name, left);
    subscriber.feed.push(confirmation.into());
}

fn write_confirmation(out: &mut Vec<u8>, protocol: Protocol, word: &str, name: Option<&[u8]>, left: usize) {
    reply::push(out, protocol, 3);
    reply::bulk(out, word.as_bytes());
    match name {
        Some(name) => reply::bulk(out, name),
        None => reply::null(out, protocol),
    }
    reply::count(out, left);
}

/// Publishes a message once all replicas have the last updates of the same connection.
pub(crate) async fn publish_after_updates(
    server: &Server,
    client: &Client,
    state: &SessionState,
    request: PublishRequest,
    batch: &mut RequestBatch,
) {
    let PublishRequest { is_sharded, channel, payload, updated } = request;
    let coordinator = &*server.coordinator;
    server.barriers.wait_for_updates(coordinator, &updated, server.updates.proposers_to_await(&updated, None)).await;
    let count = coordinator.publish(Message { is_sharded, channel: &channel, payload: &payload }).await;
    reply::integer(&mut batch.out, count.cast_signed());
    write_messages(client, state, batch);
}

#[cfg(test)]
mod tests;
