//! The specifications of the commands on keys.

use crate::catalog::common::{
    INTERNAL, LOADING_STALE, NONDETERMINISTIC, PER_KEY, READ_FAST, VALUE, WRITE_DENYOOM, WRITE_FAST,
};
use crate::catalog::spec::{
    Access, Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec,
};
use crate::data::string::specs::{IFDEQ, IFDNE, IFEQ, IFNE, NEW_EXPIRY, NX, XX};
use crate::data::string::updates::set;

use super::read_query::{self, ReadQuery, TimeUnit};
use super::updates::{expire, keys, moves, restore};

const KEY: &[Argument] = &[Argument::key()];
const KEYS: &[Argument] = &[Argument::key().multiple()];
const CONDITION: Argument = Argument::one_of("condition", &[NX, XX, IFEQ, IFNE, IFDEQ, IFDNE]);

/// A client that knows the slots may split such a command by key and merge the replies.
const MULTI_SHARD: &str = "request_policy:multi_shard";
const MULTI_SHARD_SUM: &[&str] = &[MULTI_SHARD, "response_policy:agg_sum"];

pub(crate) const READS_AND_WRITES: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Get, "get", 2, "Returns a key's value, or nil if the key does not exist.")
        .documented(Group::String, "1.0.0", "O(1)")
        .flags(READ_FAST)
        .also_in(Categories::STRING)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(KEY)
        .read(|_, _| Ok(ReadQuery::Value))
        .key_access(|_| Access::READ),
    CommandSpec::new(
        CommandId::Set,
        "set",
        -3,
        "Writes a key's value, perhaps on a condition, with an expiry if one is given.",
    )
    .documented(Group::String, "1.0.0", "O(1)")
    .flags(WRITE_DENYOOM)
    .also_in(Categories::STRING)
    .keys(KeySpec::first(&["RW", "access", "update", "variable_flags"]))
    .arguments(&[
        Argument::key(),
        VALUE,
        CONDITION.optional(),
        Argument::word("get", "GET").optional(),
        NEW_EXPIRY.optional(),
    ])
    .handler(set::set)
    .events(Events::Custom(set::set_events))
    .key_access(set::key_access)
    .key_flags(set::key_flags),
    CommandSpec::new(CommandId::MGet, "mget", -2, "Returns the values of several keys, nil for each that is missing.")
        .documented(Group::String, "1.0.0", PER_KEY)
        .flags(READ_FAST)
        .also_in(Categories::STRING)
        .tips(&[MULTI_SHARD])
        .keys(KeySpec::every(1, &["RO", "access"]))
        .arguments(KEYS)
        .handler(keys::get_all),
    CommandSpec::new(CommandId::MSet, "mset", -3, "Writes the values of several keys in one step.")
        .documented(Group::String, "1.0.1", PER_KEY)
        .flags(WRITE_DENYOOM)
        .also_in(Categories::STRING)
        .tips(&[MULTI_SHARD, "response_policy:all_succeeded"])
        .keys(KeySpec::every(2, &["OW", "update"]))
        .arguments(&[Argument::block("key_value", &[Argument::key(), VALUE]).multiple()])
        .handler(keys::set_all)
        .events(Events::Replace('$', "set")),
    CommandSpec::new(CommandId::StrLen, "strlen", 2, "Returns the length of a key's value in bytes.")
        .documented(Group::String, "2.2.0", "O(1)")
        .flags(READ_FAST)
        .also_in(Categories::STRING)
        .keys(KeySpec::first(&["RO"]))
        .arguments(KEY)
        .read(|_, _| Ok(ReadQuery::Length)),
    CommandSpec::new(CommandId::Del, "del", -2, "Deletes keys and returns how many of them existed.")
        .documented(Group::Generic, "1.0.0", PER_KEY)
        .flags(Flags::WRITE)
        .also_in(Categories::KEYSPACE)
        .tips(MULTI_SHARD_SUM)
        .keys(KeySpec::every(1, &["RM", "delete"]))
        .arguments(KEYS)
        .handler(keys::delete)
        .events(Events::Remove('g', "del")),
    CommandSpec::new(CommandId::Unlink, "unlink", -2, "Does the same as DEL.")
        .documented(Group::Generic, "4.0.0", PER_KEY)
        .flags(WRITE_FAST)
        .also_in(Categories::KEYSPACE)
        .tips(MULTI_SHARD_SUM)
        .keys(KeySpec::every(1, &["RM", "delete"]))
        .arguments(KEYS)
        .handler(keys::delete)
        .events(Events::Remove('g', "del")),
    CommandSpec::new(CommandId::Exists, "exists", -2, "Counts the keys that exist; one named twice counts twice.")
        .documented(Group::Generic, "1.0.0", PER_KEY)
        .flags(READ_FAST)
        .also_in(Categories::KEYSPACE)
        .tips(MULTI_SHARD_SUM)
        .keys(KeySpec::every(1, &["RO"]))
        .arguments(KEYS)
        .handler(keys::count_existing),
    CommandSpec::new(CommandId::Type, "type", 2, "Returns the type of a key's value, or `none` for a missing key.")
        .documented(Group::Generic, "1.0.0", "O(1)")
        .flags(READ_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RO"]))
        .arguments(KEY)
        .read(|_, _| Ok(ReadQuery::Type)),
    expiry_query(CommandId::Ttl, "ttl", "1.0.0", "Returns how many seconds a key has left.")
        .tips(NONDETERMINISTIC)
        .read(|_, now| Ok(ReadQuery::Remaining(TimeUnit::Seconds, now))),
    expiry_query(CommandId::PTtl, "pttl", "2.6.0", "Returns how many milliseconds a key has left.")
        .tips(NONDETERMINISTIC)
        .read(|_, now| Ok(ReadQuery::Remaining(TimeUnit::Milliseconds, now))),
    expiry_query(CommandId::ExpireTime, "expiretime", "7.0.0", "Returns when a key expires, in Unix seconds.")
        .read(|_, _| Ok(ReadQuery::ExpiresAt(TimeUnit::Seconds))),
    expiry_query(CommandId::PExpireTime, "pexpiretime", "7.0.0", "Returns when a key expires, in Unix milliseconds.")
        .read(|_, _| Ok(ReadQuery::ExpiresAt(TimeUnit::Milliseconds))),
];

/// The source of RENAME and RENAMENX.
const RENAMED: KeySpec = KeySpec::first(&["RW", "access", "delete"]);
const RENAME_ARGUMENTS: &[Argument] = &[Argument::key(), Argument::key_of(1, "newkey")];

/// Conditions for setting a new expiry.
const EXPIRE_CONDITION: Argument = Argument::one_of(
    "condition",
    &[Argument::word("nx", "NX"), Argument::word("xx", "XX"), Argument::word("gt", "GT"), Argument::word("lt", "LT")],
)
.optional();

pub(crate) const ANY_TYPE: &[CommandSpec] = &[
    expiry(CommandId::Expire, "expire", "1.0.0", "Lets a key expire in so many seconds.")
        .arguments(&[Argument::key(), Argument::integer("seconds"), EXPIRE_CONDITION])
        .handler(expire::expire),
    expiry(CommandId::PExpire, "pexpire", "2.6.0", "Lets a key expire in so many milliseconds.")
        .arguments(&[Argument::key(), Argument::integer("milliseconds"), EXPIRE_CONDITION])
        .handler(expire::pexpire),
    expiry(CommandId::ExpireAt, "expireat", "1.2.0", "Lets a key expire at a Unix time in seconds.")
        .arguments(&[Argument::key(), Argument::new("unix-time-seconds", ArgumentKind::UnixTime), EXPIRE_CONDITION])
        .handler(expire::expire_at),
    expiry(CommandId::PExpireAt, "pexpireat", "2.6.0", "Lets a key expire at a Unix time in milliseconds.")
        .arguments(&[
            Argument::key(),
            Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime),
            EXPIRE_CONDITION,
        ])
        .handler(expire::pexpire_at),
    CommandSpec::new(CommandId::Persist, "persist", 2, "Lets a key live for ever.")
        .documented(Group::Generic, "2.2.0", "O(1)")
        .flags(WRITE_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(KEY)
        .handler(expire::persist)
        .events(Events::Expiry),
    CommandSpec::new(CommandId::Touch, "touch", -2, "Counts the keys that exist, as EXISTS does.")
        .documented(Group::Generic, "3.2.1", "O(N), N being the number of keys")
        .flags(READ_FAST)
        .also_in(Categories::KEYSPACE)
        .tips(&["request_policy:multi_shard", "response_policy:agg_sum"])
        .keys(KeySpec::every(1, &["RO"]))
        .arguments(&[Argument::key().multiple()])
        .handler(keys::count_existing),
    CommandSpec::new(CommandId::Rename, "rename", 3, "Renames a key, and overwrites the destination if it exists.")
        .documented(Group::Generic, "1.0.0", "O(1)")
        .flags(Flags::WRITE)
        .also_in(Categories::KEYSPACE)
        .keys(RENAMED.then(&KeySpec::second(&["OW", "update"])))
        .arguments(RENAME_ARGUMENTS)
        .handler(moves::rename)
        .events(Events::Custom(moves::rename_events)),
    CommandSpec::new(CommandId::RenameNx, "renamenx", 3, "Renames a key, unless the new name is in use.")
        .documented(Group::Generic, "1.0.0", "O(1)")
        .flags(WRITE_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(RENAMED.then(&KeySpec::second(&["OW", "insert"])))
        .arguments(RENAME_ARGUMENTS)
        .handler(moves::rename_nx)
        .events(Events::Custom(moves::rename_events)),
    CommandSpec::new(CommandId::Copy, "copy", -3, "Writes a key's value under another name, too.")
        .documented(Group::Generic, "6.2.0", "O(1)")
        .flags(WRITE_DENYOOM)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RO", "access"]).then(&KeySpec::second(&["OW", "update"])))
        .arguments(&[
            Argument::key_of(0, "source"),
            Argument::key_of(1, "destination"),
            Argument::integer("destination-db").token("DB").optional(),
            Argument::word("replace", "REPLACE").optional(),
        ])
        .handler(moves::copy)
        .events(Events::Replace('g', "copy_to")),
    CommandSpec::new(CommandId::Dump, "dump", 2, "Returns a key's value in a form that RESTORE takes, Redis' too.")
        .documented(Group::Generic, "2.6.0", "O(1)")
        .flags(Flags::READONLY)
        .also_in(Categories::KEYSPACE)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(KEY)
        .handler(|context| read_query::apply(ReadQuery::Payload(context.now), context)),
    CommandSpec::new(CommandId::Restore, "restore", -4, "Writes a value that DUMP returned, here or in Redis.")
        .documented(Group::Generic, "2.6.0", "O(1)")
        .flags(WRITE_DENYOOM)
        .also_in(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[
            Argument::key(),
            Argument::integer("ttl"),
            Argument::string("serialized-value"),
            Argument::word("replace", "REPLACE").optional(),
            Argument::word("absttl", "ABSTTL").optional(),
            Argument::integer("seconds").token("IDLETIME").optional(),
            Argument::integer("frequency").token("FREQ").optional(),
        ])
        .handler(restore::restore)
        .events(Events::Replace('g', "restore")),
    CommandSpec::new(CommandId::Object, "object", -2, "Groups the commands on what a value is made of.")
        .documented(Group::Generic, "2.2.3", "That of the subcommand")
        .subcommands(OBJECT),
    CommandSpec::new(CommandId::RFreq, "rfreq", 2, "Returns how often this node's copy of a key is used.")
        .documented(Group::Internal, "0.3.0", "O(1)")
        .flags(INTERNAL)
        .arguments(&[Argument::string("name")]),
    CommandSpec::new(
        CommandId::RIdleTime,
        "ridletime",
        2,
        "Returns for how long this node's copy of a key was not used.",
    )
    .documented(Group::Internal, "0.6.0", "O(1)")
    .flags(INTERNAL)
    .arguments(&[Argument::string("name")]),
    CommandSpec::new(CommandId::Memory, "memory", -2, "Groups the commands on memory.")
        .documented(Group::Server, "4.0.0", "That of the subcommand")
        .subcommands(MEMORY),
];

const OBJECT: &[CommandSpec] = &[
    object(
        CommandId::ObjectEncoding,
        "object|encoding",
        "2.2.3",
        "Returns the encoding that Redis would use for such a value.",
    )
    .handler(|context| read_query::apply(ReadQuery::Encoding, context)),
    object(CommandId::ObjectFreq, "object|freq", "4.0.0", "Returns how often a key is used at its replicas.")
        .read(|_, _| Ok(ReadQuery::Frequency)),
    CommandSpec::new(CommandId::ObjectHelp, "object|help", 2, "Lists the subcommands of OBJECT.")
        .documented(Group::Generic, "6.2.0", "O(1)")
        .flags(LOADING_STALE)
        .also_in(Categories::KEYSPACE),
    object(
        CommandId::ObjectIdleTime,
        "object|idletime",
        "2.2.3",
        "Returns for how many seconds a key was not used at any of its replicas.",
    )
    .read(|_, _| Ok(ReadQuery::IdleTime)),
    object(CommandId::ObjectRefCount, "object|refcount", "2.2.3", "Returns 1 for a key that exists.")
        .read(|_, _| Ok(ReadQuery::References)),
];

const MEMORY: &[CommandSpec] = &[
    CommandSpec::new(CommandId::MemoryHelp, "memory|help", 2, "Lists the subcommands of MEMORY.")
        .documented(Group::Server, "4.0.0", "O(1)")
        .flags(LOADING_STALE),
    CommandSpec::new(CommandId::MemoryStats, "memory|stats", 2, "Reports the memory of this node and of its keys.")
        .documented(Group::Server, "4.0.0", "O(1)")
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    CommandSpec::new(CommandId::MemoryUsage, "memory|usage", -3, "Returns the bytes that each copy of a key takes.")
        .documented(Group::Server, "4.0.0", "O(1)")
        .flags(Flags::READONLY)
        .keys(KeySpec::second(&["RO"]))
        .arguments(&[Argument::key(), Argument::integer("count").token("SAMPLES").optional()])
        .handler(read_query::memory_usage),
];

const PATTERN: Argument = Argument::new("pattern", ArgumentKind::Pattern);

pub(crate) const KEYSPACE: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Scan, "scan", -2, "Walks through the keys of the whole cluster, some at a time.")
        .documented(Group::Generic, "2.8.0", "O(1) for a call, O(N) for all keys, N being their number")
        .flags(Flags::READONLY)
        .also_in(Categories::KEYSPACE)
        .tips(NONDETERMINISTIC)
        .arguments(&[
            Argument::integer("cursor"),
            PATTERN.token("MATCH").optional(),
            Argument::integer("count").token("COUNT").optional(),
            Argument::string("type").token("TYPE").optional(),
        ]),
    CommandSpec::new(CommandId::Keys, "keys", 2, "Returns the keys of the whole cluster that match a pattern.")
        .documented(Group::Generic, "1.0.0", "O(N), N being the number of keys")
        .flags(Flags::READONLY)
        .also_in(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .tips(&["nondeterministic_output_order"])
        .arguments(&[PATTERN]),
    CommandSpec::new(CommandId::RandomKey, "randomkey", 1, "Returns some key of the cluster, or nil if there is none.")
        .documented(Group::Generic, "1.0.0", "O(1)")
        .flags(Flags::READONLY)
        .also_in(Categories::KEYSPACE)
        .tips(NONDETERMINISTIC),
    CommandSpec::new(CommandId::Wait, "wait", 3, "Waits until other replicas hold what this connection has written.")
        .documented(Group::Generic, "3.0.0", "O(N), N being the number of slots written to")
        .flags(Flags::BLOCKING)
        .also_in(Categories::CONNECTION)
        .arguments(&[Argument::integer("numreplicas"), Argument::integer("timeout")]),
];

pub(crate) const MOVE: &[CommandSpec] =
    &[CommandSpec::new(CommandId::Move, "move", 3, "Moves a key to another database, unless it exists there.")
        .documented(Group::Generic, "1.0.0", "O(1)")
        .flags(WRITE_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[Argument::key(), Argument::integer("db")])
        .handler(moves::move_key)
        .events(Events::Custom(moves::move_events))
        .uses_unnamed_keys()];

const FLUSH_MODE: &[Argument] =
    &[Argument::one_of("mode", &[Argument::word("async", "ASYNC"), Argument::word("sync", "SYNC")]).optional()];

pub(crate) const DATABASE: &[CommandSpec] = &[
    CommandSpec::new(CommandId::DbSize, "dbsize", 1, "Counts the keys of the whole cluster.")
        .documented(Group::Server, "1.0.0", "O(N), N being the number of nodes")
        .flags(READ_FAST)
        .also_in(Categories::KEYSPACE),
    flush(CommandId::FlushAll, "flushall", "Removes every key of the cluster."),
    flush(CommandId::FlushDb, "flushdb", "Deletes all keys of the selected database, in the whole cluster."),
];

/// A command that returns a key's expiry.
const fn expiry_query(id: CommandId, name: &'static str, since: &'static str, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, 2, summary)
        .documented(Group::Generic, since, "O(1)")
        .flags(READ_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(KEY)
}

const fn expiry(id: CommandId, name: &'static str, since: &'static str, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, -3, summary)
        .documented(Group::Generic, since, "O(1)")
        .flags(WRITE_FAST)
        .also_in(Categories::KEYSPACE)
        .keys(KeySpec::first(&["RW", "update"]))
        .events(Events::Expiry)
}

const fn object(id: CommandId, name: &'static str, since: &'static str, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, 3, summary)
        .documented(Group::Generic, since, "O(1)")
        .flags(Flags::READONLY)
        .also_in(Categories::KEYSPACE)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::second(&["RO"]))
        .arguments(KEY)
}

const fn flush(id: CommandId, name: &'static str, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, -1, summary)
        .documented(Group::Server, "1.0.0", "O(N), N being the number of keys")
        .flags(Flags::WRITE)
        .also_in(Categories::KEYSPACE.union(Categories::DANGEROUS))
        .arguments(FLUSH_MODE)
        .events(Events::None)
}

/// The command by which nodes move keys when the rules for hash tags change.
pub(crate) const HASH_TAGS: &[CommandSpec] = &[CommandSpec::new(
    CommandId::RCopyTag,
    "rcopytag",
    -3,
    "Copies values to the keys that new rules for hash tags give their names.",
)
.documented(Group::Internal, "0.6.0", "O(N), N being the number of keys")
.flags(INTERNAL.union(Flags::WRITE))
.keys(KeySpec::every(1, &["RW", "update"]))
.arguments(&[Argument::key().multiple()])
.handler(moves::copy_to_tag)
.events(Events::None)];
