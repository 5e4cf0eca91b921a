//! The specifications of the commands on slots and nodes.

use crate::catalog::common::{LOADING_STALE, NONDETERMINISTIC};
use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Flags, Group};

const FAST_LOADING_STALE: Flags = Flags::FAST.union(Flags::LOADING).union(Flags::STALE);
const PER_NODE: &str = "O(N), N being the number of nodes";
const PER_RANGE: &str = "O(N), N being the number of slot ranges";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(
        CommandId::ReadOnly,
        "readonly",
        1,
        "Marks a cluster client's connection to a replica. Every node serves reads.",
    )
    .documented(Group::Cluster, "3.0.0", "O(1)")
    .flags(FAST_LOADING_STALE)
    .also_in(Categories::CONNECTION),
    CommandSpec::new(CommandId::ReadWrite, "readwrite", 1, "Undoes READONLY. Every node takes writes.")
        .documented(Group::Cluster, "3.0.0", "O(1)")
        .flags(FAST_LOADING_STALE)
        .also_in(Categories::CONNECTION),
    CommandSpec::new(CommandId::Cluster, "cluster", -2, "Groups the commands on slots and nodes.")
        .documented(Group::Cluster, "3.0.0", "That of the subcommand")
        .subcommands(CLUSTER),
    CommandSpec::new(CommandId::RMember, "rmember", 2, "Takes a step in a change of the members.")
        .documented(Group::Internal, "0.2.0", PER_NODE)
        .flags(Flags::INTERNAL.union(Flags::READONLY).union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE))
        .arguments(&[Argument::string("request")]),
];

const CLUSTER: &[CommandSpec] = &[
    change(CommandId::ClusterCancel, "cluster|cancel", 2, "Gives up the change that is under way."),
    subcommand(CommandId::ClusterCountKeysInSlot, "cluster|countkeysinslot", 3, "Counts this node's keys of a slot.")
        .arguments(&[Argument::integer("slot")]),
    subcommand(CommandId::ClusterGetKeysInSlot, "cluster|getkeysinslot", 4, "Returns this node's keys of a slot.")
        .documented(Group::Cluster, "3.0.0", "O(N), N being the number of keys asked for")
        .tips(NONDETERMINISTIC)
        .arguments(&[Argument::integer("slot"), Argument::integer("count")]),
    subcommand(CommandId::ClusterHelp, "cluster|help", 2, "Lists the subcommands of CLUSTER.")
        .documented(Group::Cluster, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    subcommand(CommandId::ClusterInfo, "cluster|info", 2, "Reports the cluster's state as this node sees it.")
        .tips(NONDETERMINISTIC),
    change(CommandId::ClusterJoin, "cluster|join", -4, "Admits a node, and returns what it needs to start.").arguments(
        &[Argument::string("name"), Argument::string("address"), Argument::string("option").optional().multiple()],
    ),
    subcommand(CommandId::ClusterKeySlot, "cluster|keyslot", 3, "Returns the slot of a key.")
        .documented(Group::Cluster, "3.0.0", "O(N), N being the length of the key")
        .arguments(&[Argument::string("key")]),
    change(CommandId::ClusterLeave, "cluster|leave", -3, "Moves the slots of members to the others, and removes them.")
        .arguments(&[Argument::string("name").multiple(), Argument::string("option").optional().multiple()]),
    subcommand(
        CommandId::ClusterLinks,
        "cluster|links",
        2,
        "Returns the connections between this node and the others.",
    )
    .documented(Group::Cluster, "7.0.0", PER_NODE)
    .tips(NONDETERMINISTIC),
    subcommand(CommandId::ClusterMyId, "cluster|myid", 2, "Returns this node's id."),
    subcommand(CommandId::ClusterMyShardId, "cluster|myshardid", 2, "Returns the id of this node's shard.").documented(
        Group::Cluster,
        "7.2.0",
        "O(1)",
    ),
    subcommand(CommandId::ClusterNodes, "cluster|nodes", 2, "Describes all nodes, one on each line.")
        .documented(Group::Cluster, "3.0.0", PER_NODE)
        .tips(NONDETERMINISTIC),
    change(CommandId::ClusterProgress, "cluster|progress", 2, "Says how far a change has come.")
        .flags(Flags::STALE.union(Flags::NOSCRIPT))
        .tips(NONDETERMINISTIC),
    change(CommandId::ClusterRecover, "cluster|recover", -3, "Goes on without members that are lost for good.")
        .arguments(&[Argument::string("name").multiple(), Argument::string("option").optional()]),
    subcommand(CommandId::ClusterReplicas, "cluster|replicas", 3, "Describes the replicas of a master.")
        .documented(Group::Cluster, "5.0.0", PER_NODE)
        .flags(Flags::STALE.union(Flags::ADMIN))
        .tips(NONDETERMINISTIC)
        .arguments(&[Argument::string("node-id")]),
    change(CommandId::ClusterSet, "cluster|set", -4, "Changes settings that all members share.").arguments(&[
        Argument::string("setting"),
        Argument::string("value"),
        Argument::string("more").optional().multiple(),
    ]),
    subcommand(CommandId::ClusterShards, "cluster|shards", 2, "Returns the slot ranges of each set of replicas.")
        .documented(Group::Cluster, "7.0.0", PER_RANGE)
        .tips(NONDETERMINISTIC),
    subcommand(CommandId::ClusterSlots, "cluster|slots", 2, "Returns each slot range with its replicas.")
        .documented(Group::Cluster, "3.0.0", PER_RANGE)
        .tips(NONDETERMINISTIC),
    change(CommandId::ClusterTags, "cluster|tags", -2, "Lists or changes the rules that give names a hash tag.")
        .documented(Group::Cluster, "0.5.0", "O(N), N being the number of keys")
        .arguments(&[Argument::string("option").optional().multiple()]),
];

const fn subcommand(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).documented(Group::Cluster, "3.0.0", "O(1)").flags(Flags::STALE)
}

const fn change(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Cluster, "0.2.0", PER_NODE)
        .flags(Flags::STALE.union(Flags::ADMIN).union(Flags::NOSCRIPT))
}
