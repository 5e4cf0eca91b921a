//! The specifications of the commands on sets.

use crate::catalog::common::{COUNT, KEY, MEMBER, NONDETERMINISTIC, NUMKEYS, READ_FAST, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec};

use super::{algebra, members};

const SOURCE: Argument = Argument::key_of(0, "source");
const DESTINATION: Argument = Argument::key_of(1, "destination");
const RESULT: Argument = Argument::key_of(0, "destination");
const OPERANDS: Argument = Argument::key_of(1, "key").multiple();

const DESTINATION_KEY: KeySpec = KeySpec::second(&["RW", "insert"]);
const OPERAND_KEYS: KeySpec = KeySpec::rest(2, &["RO", "access"]);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::SAdd, "sadd", -3, "Puts members into a set and returns how many of them are new.")
        .documented(Group::Set, "1.0.0", "O(log N) for each member")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, MEMBER.multiple()])
        .handler(members::sadd)
        .events(Events::Edit('s', "sadd"))
        .in_place(),
    command(CommandId::SRem, "srem", -3, "Takes members out of a set and returns how many it had.")
        .documented(Group::Set, "1.0.0", "O(log N) for each member")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, MEMBER.multiple()])
        .handler(members::srem)
        .events(Events::Edit('s', "srem"))
        .in_place(),
    command(CommandId::SMove, "smove", 4, "Takes a member out of one set and puts it into another.")
        .documented(Group::Set, "1.0.0", "O(log N)")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "delete"]).then(&DESTINATION_KEY))
        .arguments(&[SOURCE, DESTINATION, MEMBER])
        .handler(members::smove)
        .events(Events::Custom(members::smove_events)),
    command(CommandId::SPop, "spop", -2, "Takes members out of a set at random.")
        .documented(Group::Set, "1.0.0", "O(log N) for each member")
        .flags(WRITE_FAST)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY, COUNT.optional()])
        .handler(members::spop)
        .events(Events::Edit('s', "spop")),
    command(CommandId::SCard, "scard", 2, "Counts the members of a set.")
        .documented(Group::Set, "1.0.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY])
        .handler(members::scard),
    command(CommandId::SIsMember, "sismember", 3, "Tells whether a set has a member.")
        .documented(Group::Set, "1.0.0", "O(log N)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY, MEMBER])
        .handler(members::sismember),
    command(CommandId::SMIsMember, "smismember", -3, "Tells for each of several members whether a set has it.")
        .documented(Group::Set, "6.2.0", "O(log N) for each member")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, MEMBER.multiple()])
        .handler(members::smismember),
    command(CommandId::SMembers, "smembers", 2, "Lists the members of a set.")
        .documented(Group::Set, "1.0.0", "O(N)")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(members::smembers),
    command(CommandId::SRandMember, "srandmember", -2, "Picks members of a set at random and leaves them in it.")
        .documented(Group::Set, "1.0.0", "O(log N) for each member")
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, COUNT.optional()])
        .handler(members::srandmember),
    command(CommandId::SScan, "sscan", -3, "Lists a set page by page, with a cursor that is good at every node.")
        .documented(Group::Set, "2.8.0", "O(log N + count)")
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[
            KEY,
            Argument::integer("cursor"),
            Argument::new("pattern", ArgumentKind::Pattern).token("MATCH").optional(),
            COUNT.token("COUNT").optional(),
        ])
        .handler(members::sscan),
    command(CommandId::SInter, "sinter", -2, "Lists the members that are in all of the sets.")
        .documented(Group::Set, "1.0.0", "O(log N) for each key and member of the smallest set")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::every(1, &["RO", "access"]))
        .arguments(&[KEY.multiple()])
        .handler(algebra::sinter),
    command(CommandId::SInterCard, "sintercard", -3, "Counts the members that are in all of the sets.")
        .documented(Group::Set, "7.0.0", "O(log N) for each key and member of the smallest set")
        .flags(Flags::READONLY)
        .keys(KeySpec::counted(1, &["RO", "access"]))
        .arguments(&[NUMKEYS, KEY.multiple(), Argument::integer("limit").token("LIMIT").optional()])
        .handler(algebra::sintercard),
    command(CommandId::SUnion, "sunion", -2, "Lists the members that are in any of the sets.")
        .documented(Group::Set, "1.0.0", "O(N log N) for N members in all")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::every(1, &["RO", "access"]))
        .arguments(&[KEY.multiple()])
        .handler(|context| algebra::reply(context, algebra::Operation::Union)),
    command(CommandId::SDiff, "sdiff", -2, "Lists the members that are only in the first of the sets.")
        .documented(Group::Set, "1.0.0", "O(N log N) for N members in all")
        .flags(Flags::READONLY)
        .tips(&["nondeterministic_output_order"])
        .keys(KeySpec::every(1, &["RO", "access"]))
        .arguments(&[KEY.multiple()])
        .handler(|context| algebra::reply(context, algebra::Operation::Difference)),
    command(CommandId::SInterStore, "sinterstore", -3, "Writes the result of SINTER to a key.")
        .documented(Group::Set, "1.0.0", "O(log N) for each key and member of the smallest set")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]).then(&OPERAND_KEYS))
        .arguments(&[RESULT, OPERANDS])
        .handler(|context| algebra::store(context, algebra::Operation::Intersection))
        .events(Events::Replace('s', "sinterstore")),
    command(CommandId::SUnionStore, "sunionstore", -3, "Writes the result of SUNION to a key.")
        .documented(Group::Set, "1.0.0", "O(N log N) for N members in all")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["OW", "update"]).then(&OPERAND_KEYS))
        .arguments(&[RESULT, OPERANDS])
        .handler(|context| algebra::store(context, algebra::Operation::Union))
        .events(Events::Replace('s', "sunionstore")),
    command(CommandId::SDiffStore, "sdiffstore", -3, "Writes the result of SDIFF to a key.")
        .documented(Group::Set, "1.0.0", "O(N log N) for N members in all")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["OW", "update"]).then(&OPERAND_KEYS))
        .arguments(&[RESULT, OPERANDS])
        .handler(|context| algebra::store(context, algebra::Operation::Difference))
        .events(Events::Replace('s', "sdiffstore")),
];

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::SET)
}
