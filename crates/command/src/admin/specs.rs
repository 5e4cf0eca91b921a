//! The specifications of the commands on the state and the settings of a node.

use crate::catalog::common::LOADING_STALE;
use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Flags, Group};

pub(crate) const SERVER: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Time, "time", 1, "Returns the node's Unix time as seconds and microseconds.")
        .documented(Group::Server, "2.6.0", "O(1)")
        .flags(LOADING_STALE.union(Flags::FAST))
        .tips(&["nondeterministic_output"]),
    CommandSpec::new(CommandId::Info, "info", -1, "Reports the state and the counters of this node.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(LOADING_STALE)
        .also_in(Categories::DANGEROUS)
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .arguments(&[Argument::string("section").optional().multiple()]),
    CommandSpec::new(CommandId::Ready, "ready", 1, "Answers READY, or why clients should be sent to other nodes.")
        .documented(Group::Server, "0.2.0", "O(1)")
        .flags(LOADING_STALE.union(Flags::FAST))
        .tips(&["nondeterministic_output"]),
    CommandSpec::new(
        CommandId::Role,
        "role",
        1,
        "Answers that this node is a master without replicas, as every node does.",
    )
    .documented(Group::Server, "2.8.12", "O(1)")
    .flags(LOADING_STALE.union(Flags::FAST).union(Flags::NOSCRIPT))
    .also_in(Categories::ADMIN.union(Categories::DANGEROUS)),
    CommandSpec::new(CommandId::Config, "config", -2, "Groups the commands on settings.")
        .documented(Group::Server, "2.0.0", "That of the subcommand")
        .subcommands(CONFIG),
    CommandSpec::new(CommandId::Module, "module", -2, "Groups the commands on modules.")
        .documented(Group::Server, "4.0.0", "That of the subcommand")
        .subcommands(MODULE),
];

const MODULE: &[CommandSpec] = &[
    CommandSpec::new(CommandId::ModuleHelp, "module|help", 2, "Lists the subcommands of MODULE.")
        .documented(Group::Server, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    CommandSpec::new(CommandId::ModuleList, "module|list", 2, "Names the modules of Redis that are built in.")
        .documented(Group::Server, "4.0.0", "O(1)")
        .flags(Flags::ADMIN.union(Flags::NOSCRIPT)),
];

const CONFIG: &[CommandSpec] = &[
    CommandSpec::new(CommandId::ConfigGet, "config|get", -3, "Returns the settings that match a pattern.")
        .documented(Group::Server, "2.0.0", "O(N), N being the number of patterns")
        .flags(LOADING_STALE.union(Flags::ADMIN).union(Flags::NOSCRIPT))
        .arguments(&[Argument::new("parameter", ArgumentKind::Pattern).multiple()]),
    CommandSpec::new(CommandId::ConfigHelp, "config|help", 2, "Lists the subcommands of CONFIG.")
        .documented(Group::Server, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    CommandSpec::new(CommandId::ConfigResetStat, "config|resetstat", 2, "Starts the counters of INFO again.")
        .documented(Group::Server, "2.0.0", "O(N), N being the number of commands")
        .flags(LOADING_STALE.union(Flags::ADMIN).union(Flags::NOSCRIPT)),
    CommandSpec::new(CommandId::ConfigRewrite, "config|rewrite", 2, "Is refused: all nodes share one file.")
        .documented(Group::Server, "2.8.0", "O(1)")
        .flags(LOADING_STALE.union(Flags::ADMIN).union(Flags::NOSCRIPT)),
    CommandSpec::new(
        CommandId::ConfigSet,
        "config|set",
        -4,
        "Changes settings of all nodes, all of those given or none.",
    )
    .documented(Group::Server, "2.0.0", "O(N), N being the number of settings")
    .flags(LOADING_STALE.union(Flags::ADMIN).union(Flags::NOSCRIPT))
    .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
    .arguments(&[
        Argument::block("parameter_value", &[Argument::string("parameter"), Argument::string("value")]).multiple()
    ]),
];

const ADMIN: Flags = LOADING_STALE.union(Flags::ADMIN);
const ADMIN_NOSCRIPT: Flags = ADMIN.union(Flags::NOSCRIPT);
const NONDETERMINISTIC: &str = "nondeterministic_output";
const EVENT: Argument = Argument::string("event");

pub(crate) const MONITORING: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Monitor, "monitor", 1, "Shows every command that clients send to this node.")
        .documented(Group::Server, "1.0.0", "O(1), and each command of others costs more")
        .flags(ADMIN_NOSCRIPT),
    CommandSpec::new(CommandId::SlowLog, "slowlog", -2, "Groups the commands on slow commands.")
        .documented(Group::Server, "2.2.12", "That of the subcommand")
        .subcommands(SLOWLOG),
    CommandSpec::new(CommandId::Latency, "latency", -2, "Groups the commands on latency.")
        .documented(Group::Server, "2.8.13", "That of the subcommand")
        .subcommands(LATENCY),
];

const SLOWLOG: &[CommandSpec] = &[
    CommandSpec::new(
        CommandId::SlowLogGet,
        "slowlog|get",
        -2,
        "Returns the last slow commands of this node's clients.",
    )
    .documented(Group::Server, "2.2.12", "O(N), N being the number of commands returned")
    .flags(ADMIN)
    .tips(&["request_policy:all_nodes", NONDETERMINISTIC])
    .arguments(&[Argument::integer("count").optional()]),
    CommandSpec::new(CommandId::SlowLogHelp, "slowlog|help", 2, "Lists the subcommands of SLOWLOG.")
        .documented(Group::Server, "6.2.0", "O(1)")
        .flags(LOADING_STALE),
    CommandSpec::new(CommandId::SlowLogLen, "slowlog|len", 2, "Counts the slow commands that this node has kept.")
        .documented(Group::Server, "2.2.12", "O(1)")
        .flags(ADMIN)
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", NONDETERMINISTIC]),
    CommandSpec::new(CommandId::SlowLogReset, "slowlog|reset", 2, "Forgets the slow commands of this node's clients.")
        .documented(Group::Server, "2.2.12", "O(N), N being the number of commands kept")
        .flags(ADMIN)
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
];

const LATENCY: &[CommandSpec] = &[
    CommandSpec::new(CommandId::LatencyHelp, "latency|help", 2, "Lists the subcommands of LATENCY.")
        .documented(Group::Server, "2.8.13", "O(1)")
        .flags(LOADING_STALE),
    CommandSpec::new(
        CommandId::LatencyHistogram,
        "latency|histogram",
        -2,
        "Returns how many calls took up to 1, 2, 4, ... microseconds on this node, for each command or those named.",
    )
    .documented(Group::Server, "7.0.0", "O(N), N being the number of commands")
    .flags(ADMIN_NOSCRIPT)
    .tips(&[NONDETERMINISTIC, "request_policy:all_nodes", "response_policy:special"])
    .arguments(&[Argument::string("command").optional().multiple()]),
    CommandSpec::new(
        CommandId::LatencyHistory,
        "latency|history",
        3,
        "Returns the last spikes of an event on this node.",
    )
    .documented(Group::Server, "2.8.13", "O(1)")
    .flags(ADMIN_NOSCRIPT)
    .tips(&[NONDETERMINISTIC, "request_policy:all_nodes", "response_policy:special"])
    .arguments(&[EVENT]),
    CommandSpec::new(
        CommandId::LatencyLatest,
        "latency|latest",
        2,
        "Returns the last and the longest spike on this node.",
    )
    .documented(Group::Server, "2.8.13", "O(1)")
    .flags(ADMIN_NOSCRIPT)
    .tips(&[NONDETERMINISTIC, "request_policy:all_nodes", "response_policy:special"]),
    CommandSpec::new(CommandId::LatencyReset, "latency|reset", -2, "Forgets the spikes on this node.")
        .documented(Group::Server, "2.8.13", "O(1)")
        .flags(ADMIN_NOSCRIPT)
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .arguments(&[EVENT.optional().multiple()]),
];
