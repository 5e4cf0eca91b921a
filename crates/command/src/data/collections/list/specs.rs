//! The specifications of the commands on lists.

use crate::catalog::common::{COUNT, KEY, NUMKEYS, READ_FAST, START, STOP, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{
    Argument, ArgumentKind, Awaited, Blocking, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec,
};
use crate::data::collections::timeout::{leading_timeout, trailing_timeout};

use super::ends::{self, End};
use super::{by_index, by_value};

const ELEMENT: Argument = Argument::string("element");
const INDEX: Argument = Argument::integer("index");
const TIMEOUT: Argument = Argument::new("timeout", ArgumentKind::Double);
const SOURCE: Argument = Argument::key_of(0, "source");
const DESTINATION: Argument = Argument::key_of(1, "destination");
const FROM: Argument = Argument::one_of("wherefrom", ENDS);
const TO: Argument = Argument::one_of("whereto", ENDS);
const WHERE: Argument = Argument::one_of("where", ENDS);
const SIDE: Argument =
    Argument::one_of("where", &[Argument::word("before", "BEFORE"), Argument::word("after", "AFTER")]);
const ENDS: &[Argument] = &[Argument::word("left", "LEFT"), Argument::word("right", "RIGHT")];

const DESTINATION_KEY: KeySpec = KeySpec::second(&["RW", "insert"]);
const WAITS: Blocking =
    Blocking { timeout: trailing_timeout, awaited: |_| Ok(Awaited::List), takes: |_| 1, put_back: None };

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::LPush, "lpush", -3, "Puts elements at the head of a list and returns its length.")
        .documented(Group::List, "1.0.0", "O(log N) for each element")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, ELEMENT.multiple()])
        .handler(|context| ends::push(context, End::Left))
        .events(Events::Edit('l', "lpush"))
        .in_place(),
    command(CommandId::RPush, "rpush", -3, "Puts elements at the tail of a list and returns its length.")
        .documented(Group::List, "1.0.0", "O(log N) for each element")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, ELEMENT.multiple()])
        .handler(|context| ends::push(context, End::Right))
        .events(Events::Edit('l', "rpush"))
        .in_place(),
    command(CommandId::LPushX, "lpushx", -3, "Does what LPUSH does, but creates no list.")
        .documented(Group::List, "2.2.0", "O(log N) for each element")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, ELEMENT.multiple()])
        .handler(|context| ends::push_if_exists(context, End::Left))
        .events(Events::Edit('l', "lpush"))
        .in_place(),
    command(CommandId::RPushX, "rpushx", -3, "Does what RPUSH does, but creates no list.")
        .documented(Group::List, "2.2.0", "O(log N) for each element")
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, ELEMENT.multiple()])
        .handler(|context| ends::push_if_exists(context, End::Right))
        .events(Events::Edit('l', "rpush"))
        .in_place(),
    command(CommandId::LPop, "lpop", -2, "Takes elements from the head of a list.")
        .documented(Group::List, "1.0.0", "O(log N + count)")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY, COUNT.optional()])
        .handler(|context| ends::pop(context, End::Left))
        .events(Events::Edit('l', "lpop"))
        .in_place(),
    command(CommandId::RPop, "rpop", -2, "Takes elements from the tail of a list.")
        .documented(Group::List, "1.0.0", "O(log N + count)")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY, COUNT.optional()])
        .handler(|context| ends::pop(context, End::Right))
        .events(Events::Edit('l', "rpop"))
        .in_place(),
    command(CommandId::LMPop, "lmpop", -4, "Takes elements from the first of several lists that has any.")
        .documented(Group::List, "7.0.0", "O(keys + log N + count)")
        .flags(Flags::WRITE)
        .keys(KeySpec::counted(1, &["RW", "access", "delete"]))
        .arguments(&[NUMKEYS, KEY.multiple(), WHERE, COUNT.token("COUNT").optional()])
        .handler(ends::lmpop)
        .events(Events::Custom(|events| ends::multi_pop_events(events, 1))),
    command(CommandId::LMove, "lmove", 5, "Moves an element from an end of one list to an end of another.")
        .documented(Group::List, "6.2.0", "O(log N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "delete"]).then(&DESTINATION_KEY))
        .arguments(&[SOURCE, DESTINATION, FROM, TO])
        .handler(ends::lmove)
        .events(Events::Custom(ends::lmove_events)),
    command(CommandId::RPopLPush, "rpoplpush", 3, "Moves the tail of one list to the head of another.")
        .documented(Group::List, "1.2.0", "O(log N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "delete"]).then(&DESTINATION_KEY))
        .arguments(&[SOURCE, DESTINATION])
        .handler(ends::rpoplpush)
        .events(Events::Custom(|events| ends::move_events(events, End::Right, End::Left))),
    command(CommandId::BLPop, "blpop", -3, "Waits until one of several lists has an element, and takes its head.")
        .documented(Group::List, "2.0.0", "O(keys + log N)")
        .flags(Flags::WRITE)
        .keys(KeySpec::all_but_last(&["RW", "access", "delete"]))
        .arguments(&[KEY.multiple(), TIMEOUT])
        .handler(|context| ends::blocking_pop(context, End::Left))
        .events(Events::Edit('l', "lpop"))
        .blocking(&Blocking { put_back: Some(|_| End::Left.put_back()), ..WAITS }),
    command(CommandId::BRPop, "brpop", -3, "Waits until one of several lists has an element, and takes its tail.")
        .documented(Group::List, "2.0.0", "O(keys + log N)")
        .flags(Flags::WRITE)
        .keys(KeySpec::all_but_last(&["RW", "access", "delete"]))
        .arguments(&[KEY.multiple(), TIMEOUT])
        .handler(|context| ends::blocking_pop(context, End::Right))
        .events(Events::Edit('l', "rpop"))
        .blocking(&Blocking { put_back: Some(|_| End::Right.put_back()), ..WAITS }),
    command(CommandId::BLMPop, "blmpop", -5, "Does what LMPOP does, but waits for an element.")
        .documented(Group::List, "7.0.0", "O(keys + log N + count)")
        .flags(Flags::WRITE)
        .keys(KeySpec::counted(2, &["RW", "access", "delete"]))
        .arguments(&[TIMEOUT, NUMKEYS, KEY.multiple(), WHERE, COUNT.token("COUNT").optional()])
        .handler(ends::blmpop)
        .events(Events::Custom(|events| ends::multi_pop_events(events, 2)))
        .blocking(&Blocking {
            timeout: leading_timeout,
            takes: ends::blmpop_count,
            put_back: Some(ends::blmpop_put_back),
            ..WAITS
        }),
    command(CommandId::BLMove, "blmove", 6, "Does what LMOVE does, but waits for an element.")
        .documented(Group::List, "6.2.0", "O(log N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "delete"]).then(&DESTINATION_KEY))
        .arguments(&[SOURCE, DESTINATION, FROM, TO, TIMEOUT])
        .handler(ends::lmove)
        .events(Events::Custom(ends::lmove_events))
        .blocking(&WAITS),
    command(CommandId::BRPopLPush, "brpoplpush", 4, "Does what RPOPLPUSH does, but waits for an element.")
        .documented(Group::List, "2.2.0", "O(log N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "delete"]).then(&DESTINATION_KEY))
        .arguments(&[SOURCE, DESTINATION, TIMEOUT])
        .handler(ends::rpoplpush)
        .events(Events::Custom(|events| ends::move_events(events, End::Right, End::Left)))
        .blocking(&WAITS),
    command(CommandId::LLen, "llen", 2, "Counts the elements of a list.")
        .documented(Group::List, "1.0.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY])
        .handler(by_index::llen),
    command(CommandId::LIndex, "lindex", 3, "Reads the element at an index of a list.")
        .documented(Group::List, "1.0.0", "O(log N)")
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, INDEX])
        .handler(by_index::lindex),
    command(CommandId::LSet, "lset", 4, "Replaces the element at an index of a list.")
        .documented(Group::List, "1.0.0", "O(log N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, INDEX, ELEMENT])
        .handler(by_index::lset)
        .events(Events::Edit('l', "lset"))
        .in_place(),
    command(CommandId::LRange, "lrange", 4, "Reads a list from one index to another.")
        .documented(Group::List, "1.0.0", "O(log N + M) for M elements in the range")
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, START, STOP])
        .handler(by_index::lrange),
    command(CommandId::LTrim, "ltrim", 4, "Keeps only the part of a list from one index to another.")
        .documented(Group::List, "1.0.0", "O(log N)")
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, START, STOP])
        .handler(by_index::ltrim)
        .events(Events::Edit('l', "ltrim"))
        .in_place(),
    command(CommandId::LPos, "lpos", -3, "Finds the indices at which a list has an element.")
        .documented(Group::List, "6.0.6", "O(N)")
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[
            KEY,
            ELEMENT,
            Argument::integer("rank").token("RANK").optional(),
            Argument::integer("num-matches").token("COUNT").optional(),
            Argument::integer("len").token("MAXLEN").optional(),
        ])
        .handler(by_value::lpos),
    command(CommandId::LRem, "lrem", 4, "Removes the first, the last or all occurrences of an element.")
        .documented(Group::List, "1.0.0", "O(N + M log N) for M removed elements")
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, COUNT, ELEMENT])
        .handler(by_value::lrem)
        .events(Events::Edit('l', "lrem")),
    command(CommandId::LInsert, "linsert", 5, "Puts an element next to the first occurrence of another.")
        .documented(Group::List, "2.2.0", "O(N)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, SIDE, Argument::string("pivot"), ELEMENT])
        .handler(by_value::linsert)
        .events(Events::Edit('l', "linsert")),
];

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::LIST)
}
