//! The specifications of the commands of publish/subscribe.

use crate::catalog::common::LOADING_STALE;
use crate::catalog::spec::{Argument, ArgumentKind, CommandId, CommandSpec, Flags, Group, KeySpec};

const ANY_STATE: Flags = LOADING_STALE;
const PUBSUB: Flags = ANY_STATE.union(Flags::PUBSUB);
const PUBLISH: Flags = PUBSUB.union(Flags::FAST);
const SUBSCRIBE: Flags = PUBSUB.union(Flags::NOSCRIPT);
const CHANNEL: Argument = Argument::string("channel");
const SHARD_CHANNEL: Argument = Argument::string("shardchannel");
const PATTERN: Argument = Argument::new("pattern", ArgumentKind::Pattern);
const MESSAGE: Argument = Argument::string("message");
const PER_NAME: &str = "O(N), N being the number of names";
const PER_SUBSCRIPTION: &str = "O(N), N being the number of names with subscribers";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::Publish, "publish", 3, "2.0.0", "Sends a message to all subscribers of a channel.")
        .documented(Group::PubSub, "2.0.0", "O(N+M), N being the number of subscribers and M that of all patterns")
        .flags(PUBLISH)
        .arguments(&[CHANNEL, MESSAGE]),
    command(CommandId::SPublish, "spublish", 3, "7.0.0", "Sends a message to all subscribers of a shard channel.")
        .documented(Group::PubSub, "7.0.0", "O(N), N being the number of subscribers")
        .flags(PUBLISH)
        .keys(KeySpec::first(KeySpec::NOT_KEYS))
        .arguments(&[SHARD_CHANNEL, MESSAGE]),
    command(CommandId::Subscribe, "subscribe", -2, "2.0.0", "Subscribes to channels.")
        .flags(SUBSCRIBE)
        .arguments(&[CHANNEL.multiple()]),
    command(CommandId::PSubscribe, "psubscribe", -2, "2.0.0", "Subscribes to all channels that match patterns.")
        .flags(SUBSCRIBE)
        .arguments(&[PATTERN.multiple()]),
    command(CommandId::SSubscribe, "ssubscribe", -2, "7.0.0", "Subscribes to shard channels.")
        .flags(SUBSCRIBE)
        .keys(KeySpec::every(1, KeySpec::NOT_KEYS))
        .arguments(&[SHARD_CHANNEL.multiple()]),
    command(CommandId::Unsubscribe, "unsubscribe", -1, "2.0.0", "Ends subscriptions to channels, by default to all.")
        .flags(SUBSCRIBE)
        .arguments(&[CHANNEL.optional().multiple()]),
    command(CommandId::PUnsubscribe, "punsubscribe", -1, "2.0.0", "Ends subscriptions to patterns, by default to all.")
        .flags(SUBSCRIBE)
        .arguments(&[PATTERN.optional().multiple()]),
    command(
        CommandId::SUnsubscribe,
        "sunsubscribe",
        -1,
        "7.0.0",
        "Ends subscriptions to shard channels, by default to all.",
    )
    .flags(SUBSCRIBE)
    .keys(KeySpec::every(1, KeySpec::NOT_KEYS))
    .arguments(&[SHARD_CHANNEL.optional().multiple()]),
    CommandSpec::new(CommandId::PubSub, "pubsub", -2, "Groups the commands on subscriptions.")
        .documented(Group::PubSub, "2.8.0", "That of the subcommand")
        .subcommands(SUBCOMMANDS),
];

const SUBCOMMANDS: &[CommandSpec] = &[
    command(CommandId::PubSubChannels, "pubsub|channels", -2, "2.8.0", "Lists the channels that have subscribers.")
        .documented(Group::PubSub, "2.8.0", PER_SUBSCRIPTION)
        .flags(PUBSUB)
        .arguments(&[PATTERN.optional()]),
    command(CommandId::PubSubHelp, "pubsub|help", 2, "6.2.0", "Lists the subcommands of PUBSUB.")
        .documented(Group::PubSub, "6.2.0", "O(1)")
        .flags(ANY_STATE),
    command(CommandId::PubSubNumPat, "pubsub|numpat", 2, "2.8.0", "Counts the patterns that have subscribers.")
        .documented(Group::PubSub, "2.8.0", PER_SUBSCRIPTION)
        .flags(PUBSUB),
    command(CommandId::PubSubNumSub, "pubsub|numsub", -2, "2.8.0", "Counts the subscribers of channels.")
        .flags(PUBSUB)
        .arguments(&[CHANNEL.optional().multiple()]),
    command(
        CommandId::PubSubShardChannels,
        "pubsub|shardchannels",
        -2,
        "7.0.0",
        "Lists the shard channels that have subscribers.",
    )
    .documented(Group::PubSub, "7.0.0", PER_SUBSCRIPTION)
    .flags(PUBSUB)
    .arguments(&[PATTERN.optional()]),
    command(
        CommandId::PubSubShardNumSub,
        "pubsub|shardnumsub",
        -2,
        "7.0.0",
        "Counts the subscribers of shard channels.",
    )
    .flags(PUBSUB)
    .arguments(&[SHARD_CHANNEL.optional().multiple()]),
];

const fn command(
    id: CommandId,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).documented(Group::PubSub, since, PER_NAME)
}
