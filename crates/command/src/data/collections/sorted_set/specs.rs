//! The descriptions of the commands on sorted sets.

use crate::catalog::common::{
    COUNT, KEY, MEMBER, NONDETERMINISTIC, NUMKEYS, OFFSET, READ_FAST, START, STOP, WRITE_DENYOOM, WRITE_FAST,
};
use crate::catalog::spec::{
    Argument, ArgumentKind, Awaited, Blocking, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec,
    PutBack,
};
use crate::data::collections::arguments::MultiPop;
use crate::data::collections::timeout::{leading_timeout, trailing_timeout};

use super::bounds::By;
use super::bounds::Direction::{Ascending, Descending};
use super::combine::{Operation, Output, combine};
use super::range::{self, Form};
use super::{add, members, pop};

const READ: &[&str] = &["RO", "access"];
const POPPED: &[&str] = &["RW", "access", "delete"];
const REMOVED_FROM: KeySpec = KeySpec::first(&["RW", "delete"]);
const OVERWRITTEN: KeySpec = KeySpec::first(&["OW", "update"]);

const LOOKUP: &str = "O(log N), N being the size of the sorted set";
const PER_MEMBER: &str = "O(M log N) for M members of a sorted set of size N";
const RANGE: &str = "O(log N + M) for M members of a sorted set of size N";
const ALL_INPUTS: &str = "O(N log N), N being the size of all inputs together";
const SMALLEST_INPUT: &str = "O(K M log N) for K inputs of sizes from M to N";
const FIRST_INPUT: &str = "O(K M log N) for K inputs of sizes up to N, the first of size M";

const DESTINATION: Argument = Argument::key_of(0, "destination");
const SOURCE: Argument = Argument::key_of(1, "source");
const CONDITION: Argument =
    Argument::one_of("condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")]).optional();
const CH: Argument = Argument::word("ch", "CH").optional();
const CURSOR: Argument = Argument::integer("cursor");
const SCORE: Argument = Argument::new("score", ArgumentKind::Double);
const INCREMENT: Argument = Argument::new("increment", ArgumentKind::Double);
const TIMEOUT: Argument = Argument::new("timeout", ArgumentKind::Double);
const MIN: Argument = Argument::string("min");
const MAX: Argument = Argument::string("max");
const PATTERN: Argument = Argument::new("pattern", ArgumentKind::Pattern).token("MATCH").optional();
const WEIGHT: Argument = Argument::new("weight", ArgumentKind::Double).token("WEIGHTS").optional().multiple();
const INCR: Argument = Argument::word("incr", "INCR").optional();
const REV: Argument = Argument::word("rev", "REV").optional();
const WITHSCORE: Argument = Argument::word("withscore", "WITHSCORE").optional();
const WITHSCORES: Argument = Argument::word("withscores", "WITHSCORES").optional();
const COMPARISON: Argument =
    Argument::one_of("comparison", &[Argument::word("gt", "GT"), Argument::word("lt", "LT")]).optional();
const BY: Argument =
    Argument::one_of("by", &[Argument::word("byscore", "BYSCORE"), Argument::word("bylex", "BYLEX")]).optional();
const END: Argument = Argument::one_of("end", &[Argument::word("min", "MIN"), Argument::word("max", "MAX")]);
const AGGREGATE: Argument = Argument::one_of(
    "aggregate",
    &[
        Argument::word("sum", "SUM"),
        Argument::word("min", "MIN"),
        Argument::word("max", "MAX"),
        Argument::word("count", "COUNT"),
    ],
)
.token("AGGREGATE")
.optional();
const COUNT_OPTION: Argument = COUNT.token("COUNT").optional();
const LIMIT: Argument = Argument::block("limit", &[OFFSET, COUNT]).token("LIMIT").optional();

const WAITS: Blocking = Blocking {
    timeout: trailing_timeout,
    awaited: |_| Ok(Awaited::SortedSet),
    takes: |_| 1,
    put_back: Some(|_| PutBack { name: "ZADD", options: &["NX"] }),
};

/// How many members BZMPOP takes at most.
fn bzmpop_count(args: &[&[u8]]) -> usize {
    MultiPop::parse(&args[2..], ["MIN", "MAX"]).map_or(1, |pop| pop.count)
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::ZAdd, "zadd", -4, "Adds members to a sorted set or changes their scores.")
        .documented(Group::SortedSet, "1.2.0", PER_MEMBER)
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, CONDITION, COMPARISON, CH, INCR, Argument::block("data", &[SCORE, MEMBER]).multiple()])
        .handler(add::zadd)
        .events(Events::Custom(add::zadd_events))
        .in_place(),
    command(CommandId::ZIncrBy, "zincrby", 4, "Adds a number to a member's score.")
        .documented(Group::SortedSet, "1.2.0", LOOKUP)
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, INCREMENT, MEMBER])
        .handler(add::zincrby)
        .events(Events::Edit('z', "zincr"))
        .in_place(),
    command(CommandId::ZRem, "zrem", -3, "Removes the named members.")
        .documented(Group::SortedSet, "1.2.0", PER_MEMBER)
        .flags(WRITE_FAST)
        .keys(REMOVED_FROM)
        .arguments(&[KEY, MEMBER.multiple()])
        .handler(members::zrem)
        .events(Events::Edit('z', "zrem"))
        .in_place(),
    command(CommandId::ZCard, "zcard", 2, "Counts the members of a sorted set.")
        .documented(Group::SortedSet, "1.2.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY])
        .handler(members::zcard),
    command(CommandId::ZScore, "zscore", 3, "Returns a member's score.")
        .documented(Group::SortedSet, "1.2.0", LOOKUP)
        .flags(READ_FAST)
        .arguments(&[KEY, MEMBER])
        .handler(members::zscore),
    command(CommandId::ZMScore, "zmscore", -3, "Returns the scores of several members.")
        .documented(Group::SortedSet, "6.2.0", PER_MEMBER)
        .flags(READ_FAST)
        .arguments(&[KEY, MEMBER.multiple()])
        .handler(members::zmscore),
    command(CommandId::ZRank, "zrank", -3, "Returns a member's rank, counted from the lowest score.")
        .documented(Group::SortedSet, "2.0.0", LOOKUP)
        .flags(READ_FAST)
        .arguments(&[KEY, MEMBER, WITHSCORE])
        .handler(|context| members::zrank(context, Ascending)),
    command(CommandId::ZRevRank, "zrevrank", -3, "Returns a member's rank, counted from the highest score.")
        .documented(Group::SortedSet, "2.0.0", LOOKUP)
        .flags(READ_FAST)
        .arguments(&[KEY, MEMBER, WITHSCORE])
        .handler(|context| members::zrank(context, Descending)),
    command(CommandId::ZRandMember, "zrandmember", -2, "Returns members that are chosen at random.")
        .documented(Group::SortedSet, "6.2.0", PER_MEMBER)
        .tips(NONDETERMINISTIC)
        .arguments(&[KEY, Argument::block("options", &[COUNT, WITHSCORES]).optional()])
        .handler(members::zrandmember),
    command(CommandId::ZScan, "zscan", -3, "Returns some members with their scores, and a cursor for the rest.")
        .documented(Group::SortedSet, "2.8.0", RANGE)
        .tips(NONDETERMINISTIC)
        .arguments(&[KEY, CURSOR, PATTERN, COUNT_OPTION, Argument::word("noscores", "NOSCORES").optional()])
        .handler(members::zscan),
    command(CommandId::ZCount, "zcount", 4, "Counts the members between two scores.")
        .documented(Group::SortedSet, "2.0.0", LOOKUP)
        .flags(READ_FAST)
        .arguments(&[KEY, MIN, MAX])
        .handler(|context| range::count(context, By::Score)),
    command(CommandId::ZLexCount, "zlexcount", 4, "Counts the members between two strings.")
        .documented(Group::SortedSet, "2.8.9", LOOKUP)
        .flags(READ_FAST)
        .arguments(&[KEY, MIN, MAX])
        .handler(|context| range::count(context, By::Lex)),
    command(CommandId::ZRange, "zrange", -4, "Returns the members between two ranks, scores or strings.")
        .documented(Group::SortedSet, "1.2.0", RANGE)
        .arguments(&[KEY, MIN, MAX, BY, REV, LIMIT, WITHSCORES])
        .handler(|context| range::read(context, Form::General)),
    command(CommandId::ZRevRange, "zrevrange", -4, "Returns the members between two ranks, highest first.")
        .documented(Group::SortedSet, "1.2.0", RANGE)
        .arguments(&[KEY, START, STOP, WITHSCORES])
        .handler(|context| range::read(context, Form::Fixed(By::Rank, Descending))),
    command(CommandId::ZRangeByScore, "zrangebyscore", -4, "Returns the members between two scores.")
        .documented(Group::SortedSet, "1.0.5", RANGE)
        .arguments(&[KEY, MIN, MAX, WITHSCORES, LIMIT])
        .handler(|context| range::read(context, Form::Fixed(By::Score, Ascending))),
    command(CommandId::ZRevRangeByScore, "zrevrangebyscore", -4, "Returns a range by score, highest first.")
        .documented(Group::SortedSet, "2.2.0", RANGE)
        .arguments(&[KEY, MAX, MIN, WITHSCORES, LIMIT])
        .handler(|context| range::read(context, Form::Fixed(By::Score, Descending))),
    command(CommandId::ZRangeByLex, "zrangebylex", -4, "Returns the members between two strings.")
        .documented(Group::SortedSet, "2.8.9", RANGE)
        .arguments(&[KEY, MIN, MAX, LIMIT])
        .handler(|context| range::read(context, Form::Fixed(By::Lex, Ascending))),
    command(CommandId::ZRevRangeByLex, "zrevrangebylex", -4, "Returns the members between two strings, last first.")
        .documented(Group::SortedSet, "2.8.9", RANGE)
        .arguments(&[KEY, MAX, MIN, LIMIT])
        .handler(|context| range::read(context, Form::Fixed(By::Lex, Descending))),
    command(CommandId::ZRangeStore, "zrangestore", -5, "Copies a range of a sorted set to a key.")
        .documented(Group::SortedSet, "6.2.0", PER_MEMBER)
        .flags(WRITE_DENYOOM)
        .keys(OVERWRITTEN.then(&KeySpec::second(READ)))
        .arguments(&[DESTINATION, SOURCE, MIN, MAX, BY, REV, LIMIT])
        .handler(range::store)
        .events(Events::Replace('z', "zrangestore")),
    command(CommandId::ZRemRangeByRank, "zremrangebyrank", 4, "Removes the members between two ranks.")
        .documented(Group::SortedSet, "2.0.0", PER_MEMBER)
        .flags(Flags::WRITE)
        .keys(REMOVED_FROM)
        .arguments(&[KEY, START, STOP])
        .handler(|context| range::remove(context, By::Rank))
        .events(Events::Edit('z', "zremrangebyrank"))
        .in_place(),
    command(CommandId::ZRemRangeByScore, "zremrangebyscore", 4, "Removes the members between two scores.")
        .documented(Group::SortedSet, "1.2.0", PER_MEMBER)
        .flags(Flags::WRITE)
        .keys(REMOVED_FROM)
        .arguments(&[KEY, MIN, MAX])
        .handler(|context| range::remove(context, By::Score))
        .events(Events::Edit('z', "zremrangebyscore"))
        .in_place(),
    command(CommandId::ZRemRangeByLex, "zremrangebylex", 4, "Removes the members between two strings.")
        .documented(Group::SortedSet, "2.8.9", PER_MEMBER)
        .flags(Flags::WRITE)
        .keys(REMOVED_FROM)
        .arguments(&[KEY, MIN, MAX])
        .handler(|context| range::remove(context, By::Lex))
        .events(Events::Edit('z', "zremrangebylex"))
        .in_place(),
    command(CommandId::ZPopMin, "zpopmin", -2, "Pops the members with the lowest scores.")
        .documented(Group::SortedSet, "5.0.0", PER_MEMBER)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(POPPED))
        .arguments(&[KEY, COUNT.optional()])
        .handler(|context| pop::zpop(context, Ascending))
        .events(Events::Edit('z', "zpopmin"))
        .in_place(),
    command(CommandId::ZPopMax, "zpopmax", -2, "Pops the members with the highest scores.")
        .documented(Group::SortedSet, "5.0.0", PER_MEMBER)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(POPPED))
        .arguments(&[KEY, COUNT.optional()])
        .handler(|context| pop::zpop(context, Descending))
        .events(Events::Edit('z', "zpopmax"))
        .in_place(),
    command(CommandId::ZMPop, "zmpop", -4, "Pops members from the first sorted set that has any.")
        .documented(Group::SortedSet, "7.0.0", PER_MEMBER)
        .flags(Flags::WRITE)
        .keys(KeySpec::counted(1, POPPED))
        .arguments(&[NUMKEYS, KEY.multiple(), END, COUNT_OPTION])
        .handler(pop::zmpop)
        .events(Events::Custom(|events| pop::multi_pop_events(events, 1))),
    command(CommandId::BZPopMin, "bzpopmin", -3, "Pops the member with the lowest score, or waits for one.")
        .documented(Group::SortedSet, "5.0.0", LOOKUP)
        .flags(WRITE_FAST)
        .keys(KeySpec::all_but_last(POPPED))
        .arguments(&[KEY.multiple(), TIMEOUT])
        .handler(|context| pop::bzpop(context, Ascending))
        .events(Events::Edit('z', "zpopmin"))
        .blocking(&WAITS),
    command(CommandId::BZPopMax, "bzpopmax", -3, "Pops the member with the highest score, or waits for one.")
        .documented(Group::SortedSet, "5.0.0", LOOKUP)
        .flags(WRITE_FAST)
        .keys(KeySpec::all_but_last(POPPED))
        .arguments(&[KEY.multiple(), TIMEOUT])
        .handler(|context| pop::bzpop(context, Descending))
        .events(Events::Edit('z', "zpopmax"))
        .blocking(&WAITS),
    command(CommandId::BZMPop, "bzmpop", -5, "Pops members from the first sorted set that has any, or waits.")
        .documented(Group::SortedSet, "7.0.0", PER_MEMBER)
        .flags(Flags::WRITE)
        .keys(KeySpec::counted(2, POPPED))
        .arguments(&[TIMEOUT, NUMKEYS, KEY.multiple(), END, COUNT_OPTION])
        .handler(pop::bzmpop)
        .events(Events::Custom(|events| pop::multi_pop_events(events, 2)))
        .blocking(&Blocking { timeout: leading_timeout, takes: bzmpop_count, ..WAITS }),
    command(CommandId::ZUnion, "zunion", -3, "Returns the members that are in any input.")
        .documented(Group::SortedSet, "6.2.0", ALL_INPUTS)
        .keys(KeySpec::counted(1, READ))
        .arguments(&[NUMKEYS, KEY.multiple(), WEIGHT, AGGREGATE, WITHSCORES])
        .handler(|context| combine(context, Operation::Union, Output::Reply)),
    command(CommandId::ZUnionStore, "zunionstore", -4, "Stores the members that are in any input.")
        .documented(Group::SortedSet, "2.0.0", ALL_INPUTS)
        .flags(WRITE_DENYOOM)
        .keys(OVERWRITTEN.then(&KeySpec::counted(2, READ)))
        .arguments(&[DESTINATION, NUMKEYS, SOURCE.multiple(), WEIGHT, AGGREGATE])
        .handler(|context| combine(context, Operation::Union, Output::Store))
        .events(Events::Replace('z', "zunionstore")),
    command(CommandId::ZDiff, "zdiff", -3, "Returns the members that are only in the first input.")
        .documented(Group::SortedSet, "6.2.0", FIRST_INPUT)
        .keys(KeySpec::counted(1, READ))
        .arguments(&[NUMKEYS, KEY.multiple(), WITHSCORES])
        .handler(|context| combine(context, Operation::Difference, Output::Reply)),
    command(CommandId::ZDiffStore, "zdiffstore", -4, "Stores the members that are only in the first input.")
        .documented(Group::SortedSet, "6.2.0", FIRST_INPUT)
        .flags(WRITE_DENYOOM)
        .keys(OVERWRITTEN.then(&KeySpec::counted(2, READ)))
        .arguments(&[DESTINATION, NUMKEYS, SOURCE.multiple()])
        .handler(|context| combine(context, Operation::Difference, Output::Store))
        .events(Events::Replace('z', "zdiffstore")),
    command(CommandId::ZInter, "zinter", -3, "Returns the members that are in every input.")
        .documented(Group::SortedSet, "6.2.0", SMALLEST_INPUT)
        .keys(KeySpec::counted(1, READ))
        .arguments(&[NUMKEYS, KEY.multiple(), WEIGHT, AGGREGATE, WITHSCORES])
        .handler(|context| combine(context, Operation::Intersection, Output::Reply)),
    command(CommandId::ZInterStore, "zinterstore", -4, "Stores the members that are in every input.")
        .documented(Group::SortedSet, "2.0.0", SMALLEST_INPUT)
        .flags(WRITE_DENYOOM)
        .keys(OVERWRITTEN.then(&KeySpec::counted(2, READ)))
        .arguments(&[DESTINATION, NUMKEYS, SOURCE.multiple(), WEIGHT, AGGREGATE])
        .handler(|context| combine(context, Operation::Intersection, Output::Store))
        .events(Events::Replace('z', "zinterstore")),
    command(CommandId::ZInterCard, "zintercard", -3, "Counts the members that are in every input.")
        .documented(Group::SortedSet, "7.0.0", SMALLEST_INPUT)
        .keys(KeySpec::counted(1, READ))
        .arguments(&[NUMKEYS, KEY.multiple(), COUNT.token("LIMIT").optional()])
        .handler(|context| combine(context, Operation::Intersection, Output::Count)),
];

/// A command that reads its first argument, unless other flags and keys are given.
const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .also_in(Categories::SORTED_SET)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(READ))
}
