//! The specifications of the commands on documents. Their versions are those of the module in Redis.
//!
//! None is flagged as fast, since the time of each depends on its path.

use ringkv_base::value::json::{JsonType, Number};

use crate::catalog::common::{KEY, LOADING_STALE, START, STOP, VALUE, WRITE_DENYOOM};
use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec};

use super::call::run;
use super::{arrays, read, resp, scalars, write};

const PATH: Argument = Argument::string("path");
const INDEX: Argument = Argument::integer("index");
const NUMBER: Argument = Argument::new("value", ArgumentKind::Double);
const CONDITION: Argument = Argument::one_of("condition", &[Argument::word("nx", "NX"), Argument::word("xx", "XX")]);
const INDENT: Argument = Argument::string("indent").token("INDENT").optional();
const NEWLINE: Argument = Argument::string("newline").token("NEWLINE").optional();
const SPACE: Argument = Argument::string("space").token("SPACE").optional();

const READ: KeySpec = KeySpec::first(&["RO", "access"]);
const CHANGED: KeySpec = KeySpec::first(&["RW", "access", "update"]);
const EXTENDED: KeySpec = KeySpec::first(&["RW", "insert"]);

const PER_VALUE: &str = "O(log N) for each value that the path selects";
const PER_SIZE: &str = "O(log N + M) for each value that the path selects, M being its size";
const PER_CHANGE: &str = "O(log N + M) for each value that the path selects, M being the size of what changes";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::JsonSet, "json.set", -4, "Sets the values at a path, or creates a document or a member.")
        .documented(Group::Json, "1.0.0", PER_CHANGE)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, PATH, VALUE, CONDITION.optional()])
        .handler(|context| run(context, write::set))
        .events(Events::Edit('d', "json.set"))
        .in_place(),
    command(CommandId::JsonMSet, "json.mset", -4, "Does several JSON.SETs as one step.")
        .documented(Group::Json, "2.6.0", "That of JSON.SET for each key")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::every(3, &["RW", "update"]))
        .arguments(&[Argument::block("triplet", &[KEY, PATH, VALUE]).multiple()])
        .handler(|context| run(context, write::mset))
        .events(Events::Edit('d', "json.mset")),
    command(CommandId::JsonMerge, "json.merge", 4, "Merges a patch into the values at a path.")
        .documented(Group::Json, "2.6.0", PER_CHANGE)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, PATH, VALUE])
        .handler(|context| run(context, write::merge))
        .events(Events::Edit('d', "json.merge"))
        .in_place(),
    command(CommandId::JsonDel, "json.del", -2, "Removes the values at a path, or the document.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, |call| write::delete(call, "json.del")))
        .events(Events::Edit('d', "json.del"))
        .in_place(),
    command(CommandId::JsonForget, "json.forget", -2, "Does what JSON.DEL does.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, |call| write::delete(call, "json.forget")))
        .events(Events::Edit('d', "json.del"))
        .in_place(),
    command(
        CommandId::JsonClear,
        "json.clear",
        -2,
        "Empties the arrays and objects at a path, and sets the numbers to 0.",
    )
    .documented(Group::Json, "2.0.0", PER_SIZE)
    .flags(Flags::WRITE)
    .keys(KeySpec::first(&["RW", "update"]))
    .arguments(&[KEY, PATH.optional()])
    .handler(|context| run(context, write::clear))
    .events(Events::Edit('d', "json.clear"))
    .in_place(),
    command(CommandId::JsonGet, "json.get", -2, "Returns the values at one or more paths as JSON.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, INDENT, NEWLINE, SPACE, PATH.optional().multiple()])
        .handler(|context| run(context, read::get)),
    command(CommandId::JsonMGet, "json.mget", -3, "Returns the values at one path of several documents.")
        .documented(Group::Json, "1.0.0", "That of JSON.GET for each key")
        .flags(Flags::READONLY)
        .keys(KeySpec::all_but_last(&["RO", "access"]))
        .arguments(&[KEY.multiple(), PATH])
        .handler(|context| run(context, read::mget)),
    command(CommandId::JsonResp, "json.resp", -2, "Returns the values at a path as values of RESP.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, resp::resp)),
    command(CommandId::JsonType, "json.type", -2, "Returns the types of the values at a path.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, read::type_of)),
    command(CommandId::JsonNumIncrBy, "json.numincrby", 4, "Adds to the numbers at a path.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::WRITE)
        .keys(CHANGED)
        .arguments(&[KEY, PATH, NUMBER])
        .handler(|context| run(context, |call| scalars::calculate(call, Number::checked_add)))
        .events(Events::Edit('d', "json.numincrby"))
        .in_place(),
    command(CommandId::JsonNumMultBy, "json.nummultby", 4, "Multiplies the numbers at a path.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::WRITE)
        .keys(CHANGED)
        .arguments(&[KEY, PATH, NUMBER])
        .handler(|context| run(context, |call| scalars::calculate(call, Number::checked_mul)))
        .events(Events::Edit('d', "json.nummultby"))
        .in_place(),
    command(CommandId::JsonToggle, "json.toggle", -2, "Negates the booleans at a path.")
        .documented(Group::Json, "2.0.0", PER_VALUE)
        .flags(Flags::WRITE)
        .keys(CHANGED)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, scalars::toggle))
        .events(Events::Edit('d', "json.toggle"))
        .in_place(),
    command(
        CommandId::JsonStrAppend,
        "json.strappend",
        -3,
        "Appends to the strings at a path and returns their lengths.",
    )
    .documented(Group::Json, "1.0.0", PER_CHANGE)
    .flags(WRITE_DENYOOM)
    .keys(EXTENDED)
    .arguments(&[KEY, PATH.optional(), VALUE])
    .handler(|context| run(context, scalars::append))
    .events(Events::Edit('d', "json.strappend"))
    .in_place(),
    command(CommandId::JsonStrLen, "json.strlen", -2, "Returns the lengths of the strings at a path, in bytes.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, |call| read::len(call, "json.strlen", JsonType::String))),
    command(
        CommandId::JsonArrAppend,
        "json.arrappend",
        -4,
        "Appends values to the arrays at a path and returns their lengths.",
    )
    .documented(Group::Json, "1.0.0", PER_CHANGE)
    .flags(WRITE_DENYOOM)
    .keys(EXTENDED)
    .arguments(&[KEY, PATH, VALUE.multiple()])
    .handler(|context| run(context, arrays::append))
    .events(Events::Edit('d', "json.arrappend"))
    .in_place(),
    command(
        CommandId::JsonArrInsert,
        "json.arrinsert",
        -5,
        "Inserts values into the arrays at a path and returns their lengths.",
    )
    .documented(Group::Json, "1.0.0", PER_CHANGE)
    .flags(WRITE_DENYOOM)
    .keys(EXTENDED)
    .arguments(&[KEY, PATH, INDEX, VALUE.multiple()])
    .handler(|context| run(context, arrays::insert))
    .events(Events::Edit('d', "json.arrinsert"))
    .in_place(),
    command(CommandId::JsonArrPop, "json.arrpop", -2, "Takes an element from each array at a path.")
        .documented(Group::Json, "1.0.0", PER_CHANGE)
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY, Argument::block("path", &[PATH, INDEX.optional()]).optional()])
        .handler(|context| run(context, arrays::pop))
        .events(Events::Edit('d', "json.arrpop"))
        .in_place(),
    command(CommandId::JsonArrTrim, "json.arrtrim", 5, "Keeps only a range of the elements of each array at a path.")
        .documented(Group::Json, "1.0.0", PER_CHANGE)
        .flags(Flags::WRITE)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, PATH, START, STOP])
        .handler(|context| run(context, arrays::trim))
        .events(Events::Edit('d', "json.arrtrim"))
        .in_place(),
    command(
        CommandId::JsonArrIndex,
        "json.arrindex",
        -4,
        "Returns the first position of a value in each array at a path.",
    )
    .documented(Group::Json, "1.0.0", PER_SIZE)
    .flags(Flags::READONLY)
    .keys(READ)
    .arguments(&[KEY, PATH, VALUE, Argument::block("range", &[START, STOP.optional()]).optional()])
    .handler(|context| run(context, arrays::index)),
    command(CommandId::JsonArrLen, "json.arrlen", -2, "Returns the lengths of the arrays at a path.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, |call| read::len(call, "json.arrlen", JsonType::Array))),
    command(CommandId::JsonObjKeys, "json.objkeys", -2, "Returns the names of the members of the objects at a path.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, read::object_keys)),
    command(CommandId::JsonObjLen, "json.objlen", -2, "Returns the numbers of members of the objects at a path.")
        .documented(Group::Json, "1.0.0", PER_VALUE)
        .flags(Flags::READONLY)
        .keys(READ)
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, |call| read::len(call, "json.objlen", JsonType::Object))),
    CommandSpec::new(CommandId::JsonDebug, "json.debug", -2, "Groups the commands that examine documents.")
        .documented(Group::Json, "1.0.0", "That of the subcommand")
        .subcommands(DEBUG),
];

const DEBUG: &[CommandSpec] = &[
    command(CommandId::JsonDebugHelp, "json.debug|help", 2, "Lists the subcommands of JSON.DEBUG.")
        .documented(Group::Json, "1.0.0", "O(1)")
        .flags(LOADING_STALE),
    command(CommandId::JsonDebugMemory, "json.debug|memory", -3, "Returns the bytes of the values at a path.")
        .documented(Group::Json, "1.0.0", PER_SIZE)
        .flags(Flags::READONLY)
        .keys(KeySpec::second(&["RO", "access"]))
        .arguments(&[KEY, PATH.optional()])
        .handler(|context| run(context, read::memory)),
];

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::JSON)
}
