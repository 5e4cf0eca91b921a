//! The specifications of the commands on hashes.

use crate::catalog::common::{COUNT, KEY, NONDETERMINISTIC, READ_FAST, VALUE, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec};

use super::{read, write};

pub(super) const FIELD: Argument = Argument::string("field");
pub(super) const FIELDS: Argument =
    Argument::block("fields", &[Argument::integer("numfields"), FIELD.multiple()]).token("FIELDS");
const PAIRS: Argument = Argument::block("field_value", &[FIELD, VALUE]).multiple();
const SAMPLE: Argument = Argument::block("options", &[COUNT, Argument::word("withvalues", "WITHVALUES").optional()]);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::HSet, "hset", -4, "Writes fields of a hash and returns how many of them are new.")
        .documented(Group::Hash, "2.0.0", "O(log N) for each field")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, PAIRS])
        .handler(write::hset)
        .events(Events::Edit('h', "hset"))
        .in_place(),
    command(CommandId::HMSet, "hmset", -4, "Writes fields of a hash, as HSET does, and answers OK.")
        .documented(Group::Hash, "2.0.0", "O(log N) for each field")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, PAIRS])
        .handler(write::hmset)
        .events(Events::Edit('h', "hset"))
        .in_place(),
    command(CommandId::HSetNx, "hsetnx", 4, "Writes a field unless the hash already has it.")
        .documented(Group::Hash, "2.0.0", "O(log N)")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, FIELD, VALUE])
        .handler(write::hsetnx)
        .events(Events::Edit('h', "hset"))
        .in_place(),
    command(CommandId::HDel, "hdel", -3, "Removes fields from a hash and returns how many it had.")
        .documented(Group::Hash, "2.0.0", "O(log N) for each field")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, FIELD.multiple()])
        .handler(write::hdel)
        .events(Events::Edit('h', "hdel"))
        .in_place(),
    command(CommandId::HGetDel, "hgetdel", -5, "Removes fields from a hash and returns their values.")
        .documented(Group::Hash, "9.1.0", "O(log N) for each field")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY, FIELDS])
        .handler(write::hgetdel)
        .events(Events::Edit('h', "hdel")),
    command(CommandId::HIncrBy, "hincrby", 4, "Adds to a field's integer and returns the sum.")
        .documented(Group::Hash, "2.0.0", "O(log N)")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, FIELD, Argument::integer("increment")])
        .handler(write::hincrby)
        .events(Events::Edit('h', "hincrby"))
        .in_place(),
    command(CommandId::HIncrByFloat, "hincrbyfloat", 4, "Adds to a field's floating-point number and returns the sum.")
        .documented(Group::Hash, "2.6.0", "O(log N)")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, FIELD, Argument::new("increment", ArgumentKind::Double)])
        .handler(write::hincrbyfloat)
        .events(Events::Edit('h', "hincrbyfloat"))
        .in_place(),
    command(CommandId::HGet, "hget", 3, "Reads one field of a hash.")
        .documented(Group::Hash, "2.0.0", "O(log N)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, FIELD])
        .handler(read::hget),
    command(CommandId::HMGet, "hmget", -3, "Reads several fields of a hash, with nil for each missing one.")
        .documented(Group::Hash, "2.0.0", "O(log N) for each field")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, FIELD.multiple()])
        .handler(read::hmget),
    command(CommandId::HExists, "hexists", 3, "Tells whether a hash has a field.")
        .documented(Group::Hash, "2.0.0", "O(log N)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY, FIELD])
        .handler(read::hexists),
    command(CommandId::HStrLen, "hstrlen", 3, "Counts the bytes of a field's value.")
        .documented(Group::Hash, "3.2.0", "O(log N)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY, FIELD])
        .handler(read::hstrlen),
    command(CommandId::HLen, "hlen", 2, "Counts the fields of a hash.")
        .documented(Group::Hash, "2.0.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY])
        .handler(read::hlen),
    command(CommandId::HGetAll, "hgetall", 2, "Lists the fields of a hash with their values.")
        .documented(Group::Hash, "2.0.0", "O(N)")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(read::hgetall),
    command(CommandId::HKeys, "hkeys", 2, "Lists the fields of a hash without their values.")
        .documented(Group::Hash, "2.0.0", "O(N)")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(read::hkeys),
    command(CommandId::HVals, "hvals", 2, "Lists the values of a hash without their fields.")
        .documented(Group::Hash, "2.0.0", "O(N)")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(read::hvals),
    command(CommandId::HRandField, "hrandfield", -2, "Picks fields of a hash at random.")
        .documented(Group::Hash, "6.2.0", "O(log N) for each field")
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, SAMPLE.optional()])
        .handler(read::hrandfield),
    command(CommandId::HScan, "hscan", -3, "Lists a hash page by page, with a cursor that is good at every node.")
        .documented(Group::Hash, "2.8.0", "O(log N + count)")
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[
            KEY,
            Argument::integer("cursor"),
            Argument::new("pattern", ArgumentKind::Pattern).token("MATCH").optional(),
            COUNT.token("COUNT").optional(),
            Argument::word("novalues", "NOVALUES").optional(),
        ])
        .handler(read::hscan),
];

pub(super) const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::HASH)
}
