//! The specifications of the commands about the disk.

use crate::catalog::common::{INTERNAL, LOADING_STALE, NONDETERMINISTIC};
use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Events, Flags, Group, KeyEvent, KeySpec};

use super::evict::evict;

const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Save, "save", 1, "Writes a snapshot of this node and waits for it.")
        .documented(Group::Server, "1.0.0", "O(N), N being the number of keys")
        .flags(ADMIN.union(Flags::NO_MULTI)),
    CommandSpec::new(CommandId::BgSave, "bgsave", -1, "Begins a snapshot of this node.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(ADMIN)
        .arguments(&[Argument::word("schedule", "SCHEDULE").optional()]),
    CommandSpec::new(CommandId::BgRewriteAof, "bgrewriteaof", 1, "Begins a snapshot, which replaces this node's log.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(ADMIN),
    CommandSpec::new(
        CommandId::LastSave,
        "lastsave",
        1,
        "Returns when this node last finished a snapshot, or started.",
    )
    .documented(Group::Server, "1.0.0", "O(1)")
    .flags(LOADING_STALE.union(Flags::FAST))
    .also_in(Categories::ADMIN.union(Categories::DANGEROUS))
    .tips(NONDETERMINISTIC),
    CommandSpec::new(CommandId::WaitAof, "waitaof", 4, "Waits until disks hold what this connection has written.")
        .documented(Group::Generic, "7.2.0", "O(N), N being the number of slots written to")
        .flags(Flags::BLOCKING)
        .also_in(Categories::CONNECTION)
        .arguments(&[Argument::integer("numlocal"), Argument::integer("numreplicas"), Argument::integer("timeout")]),
    CommandSpec::new(CommandId::ReplConf, "replconf", -1, "Prepares the connection for SYNC.")
        .documented(Group::Server, "3.0.0", "O(1)")
        .flags(ADMIN.union(Flags::LOADING).union(Flags::STALE).union(Flags::ALLOW_BUSY)),
    CommandSpec::new(
        CommandId::Sync,
        "sync",
        1,
        "Sends all keys of the cluster as an RDB file, for `redis-cli --rdb`.",
    )
    .documented(Group::Server, "1.0.0", "O(N), N being the number of keys")
    .flags(ADMIN.union(Flags::NO_MULTI)),
    CommandSpec::new(
        CommandId::Capture,
        "capture",
        -2,
        "Reads a snapshot of the cluster or its changes, for backup and export.",
    )
    .documented(Group::Server, "0.3.0", "O(N), N being the size of the reply")
    .flags(ADMIN.union(Flags::NO_MULTI))
    .arguments(&[Argument::string("action"), Argument::string("argument").optional().multiple()]),
    CommandSpec::new(CommandId::RCapture, "rcapture", 2, "Takes this node's part in a step of CAPTURE.")
        .documented(Group::Internal, "0.3.0", "O(1)")
        .flags(INTERNAL)
        .arguments(&[Argument::string("request")]),
    CommandSpec::new(CommandId::RDisk, "rdisk", -2, "Reports on this node's log, or lists what it holds of a slot.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(INTERNAL.union(Flags::READONLY))
        .arguments(&[Argument::string("request").multiple()]),
    CommandSpec::new(CommandId::REvict, "revict", 4, "Deletes a key or writes it again, if it still has a version.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(INTERNAL.union(Flags::WRITE))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[Argument::key(), Argument::string("version"), Argument::string("action")])
        .handler(evict)
        .events(Events::Remove(KeyEvent::EVICTED.0, KeyEvent::EVICTED.1)),
];
