//! The specifications of the commands on streams.

use crate::catalog::common::{KEY, LOADING_STALE, NONDETERMINISTIC, READ_FAST, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec};

use super::{claim, events, groups, info, pending, range, read, references, release, write};

const ID: Argument = Argument::string("id");
const START: Argument = Argument::string("start");
const END: Argument = Argument::string("end");
const GROUP: Argument = Argument::string("group");
const CONSUMER: Argument = Argument::string("consumer");
const MIN_IDLE: Argument = Argument::string("min-idle-time");
const COUNT: Argument = option("COUNT", "count");
const BLOCK: Argument = option("BLOCK", "milliseconds");
const ENTRIES_READ: Argument = option("ENTRIESREAD", "entries_read");
const JUST_ID: Argument = Argument::word("justid", "JUSTID").optional();
const ID_OR_LAST: Argument = Argument::one_of("id", &[ID, Argument::word("new_id", "$")]);
const STREAMS: Argument = Argument::block("streams", &[KEY.multiple(), ID.multiple()]).token("STREAMS");
const POLICY: Argument = Argument::one_of(
    "condition",
    &[Argument::word("keepref", "KEEPREF"), Argument::word("delref", "DELREF"), Argument::word("acked", "ACKED")],
)
.optional();
const IDS: Argument = Argument::block("ids", &[Argument::integer("numids"), ID.multiple()]).token("IDS");
const TRIM: Argument = Argument::block(
    "trim",
    &[
        Argument::one_of("strategy", &[Argument::word("maxlen", "MAXLEN"), Argument::word("minid", "MINID")]),
        Argument::one_of("operator", &[Argument::word("equal", "="), Argument::word("approximately", "~")]).optional(),
        Argument::string("threshold"),
        option("LIMIT", "count"),
    ],
);
const FILTERS: Argument = Argument::block(
    "filters",
    &[option("IDLE", "min-idle-time"), START, END, Argument::integer("count"), CONSUMER.optional()],
);

const LOGARITHMIC: &str = "O(log N), N being the size of the stream";
const RANGE: &str = "O(log N + M), N being the size of the stream and M the number of entries returned or removed";
const PER_ENTRY: &str = "O(M log N), N being the size of the stream and M the number of entries looked at";
const PER_ITEM: &str = "O(M log N), N being the size of the stream and M the number of items returned or removed";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    stream(CommandId::XAdd, "xadd", -5, "Adds an entry at the end of a stream and returns its ID.")
        .documented(Group::Stream, "5.0.0", RANGE)
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[
            KEY,
            Argument::word("nomkstream", "NOMKSTREAM").optional(),
            POLICY,
            TRIM.optional(),
            Argument::one_of("id_or_auto", &[Argument::word("auto_id", "*"), ID]),
            Argument::block("field_value", &[Argument::string("field"), Argument::string("value")]).multiple(),
        ])
        .handler(write::add)
        .events(Events::Custom(events::of_add)),
    stream(CommandId::XLen, "xlen", 2, "Counts the entries of a stream.")
        .documented(Group::Stream, "5.0.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO"]))
        .arguments(&[KEY])
        .handler(range::len),
    stream(CommandId::XRange, "xrange", -4, "Returns the entries between two IDs, oldest first.")
        .documented(Group::Stream, "5.0.0", RANGE)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, START, END, COUNT])
        .handler(range::range::<false>),
    stream(CommandId::XRevRange, "xrevrange", -4, "Returns the entries between two IDs, newest first.")
        .documented(Group::Stream, "5.0.0", RANGE)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, END, START, COUNT])
        .handler(range::range::<true>),
    stream(CommandId::XDel, "xdel", -3, "Deletes entries by their IDs.")
        .documented(Group::Stream, "5.0.0", PER_ENTRY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, ID.multiple()])
        .handler(write::delete)
        .events(Events::Edit('t', "xdel")),
    stream(
        CommandId::XDelEx,
        "xdelex",
        -5,
        "Deletes entries by their IDs, with regard to the groups that refer to them.",
    )
    .documented(Group::Stream, "8.2.0", PER_ENTRY)
    .flags(WRITE_FAST)
    .keys(KeySpec::first(&["RW", "delete"]))
    .arguments(&[KEY, POLICY, IDS])
    .handler(references::delete)
    .events(Events::Custom(events::of_deletion)),
    stream(CommandId::XAckDel, "xackdel", -6, "Acknowledges entries in a group, and deletes them as XDELEX does.")
        .documented(Group::Stream, "8.2.0", PER_ENTRY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "update", "delete"]))
        .arguments(&[KEY, GROUP, POLICY, IDS])
        .handler(references::acknowledge_and_delete)
        .events(Events::Custom(events::of_deletion)),
    stream(CommandId::XTrim, "xtrim", -4, "Removes the oldest entries, down to a length or up to an ID.")
        .documented(Group::Stream, "5.0.0", RANGE)
        .flags(Flags::WRITE)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, TRIM, POLICY])
        .handler(write::trim)
        .events(Events::Edit('t', "xtrim")),
    stream(CommandId::XSetId, "xsetid", -3, "Sets the ID above which a stream takes new entries.")
        .documented(Group::Stream, "5.0.0", LOGARITHMIC)
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[
            KEY,
            Argument::string("last-id"),
            option("ENTRIESADDED", "entries_added"),
            Argument::string("max_deleted_entry_id").token("MAXDELETEDID").optional(),
        ])
        .handler(write::set_id)
        .events(Events::Edit('t', "xsetid")),
    stream(CommandId::XRead, "xread", -4, "Returns the entries of streams above given IDs, or waits for some.")
        .documented(Group::Stream, "5.0.0", RANGE)
        .flags(Flags::READONLY)
        .keys(KeySpec::streams(1, &["RO", "access"]))
        .arguments(&[COUNT, BLOCK, STREAMS])
        .handler(read::read)
        .blocking(&read::BLOCKING),
    stream(
        CommandId::XReadGroup,
        "xreadgroup",
        -7,
        "Delivers new or pending entries to a consumer, or waits for some.",
    )
    .documented(Group::Stream, "5.0.0", PER_ENTRY)
    .flags(Flags::WRITE)
    .keys(KeySpec::streams(4, &["RO", "access"]))
    .arguments(&[
        Argument::block("group_consumer", &[GROUP, CONSUMER]).token("GROUP"),
        COUNT,
        BLOCK,
        option("CLAIM", "min-idle-time"),
        Argument::word("noack", "NOACK").optional(),
        STREAMS,
    ])
    .handler(read::read)
    .events(Events::Custom(events::of_delivery))
    .blocking(&read::BLOCKING),
    stream(CommandId::XAck, "xack", -4, "Acknowledges entries, so that they are no longer pending in a group.")
        .documented(Group::Stream, "5.0.0", PER_ENTRY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, GROUP, ID.multiple()])
        .handler(pending::acknowledge)
        .events(Events::None),
    stream(
        CommandId::XNack,
        "xnack",
        -7,
        "Gives pending entries back to their group, so that any consumer can claim them.",
    )
    .documented(Group::Stream, "8.8.0", PER_ENTRY)
    .flags(WRITE_FAST)
    .keys(KeySpec::first(&["RW", "update"]))
    .arguments(&[
        KEY,
        GROUP,
        Argument::one_of(
            "mode",
            &[Argument::word("silent", "SILENT"), Argument::word("fail", "FAIL"), Argument::word("fatal", "FATAL")],
        ),
        IDS,
        option("RETRYCOUNT", "count"),
        Argument::word("force", "FORCE").optional(),
    ])
    .handler(release::release)
    .events(Events::None),
    stream(CommandId::XPending, "xpending", -3, "Counts or lists the pending entries of a group.")
        .documented(Group::Stream, "5.0.0", PER_ENTRY)
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, GROUP, FILTERS.optional()])
        .handler(pending::list),
    stream(CommandId::XClaim, "xclaim", -6, "Gives pending entries to a consumer if they have been idle long enough.")
        .documented(Group::Stream, "5.0.0", PER_ENTRY)
        .flags(WRITE_FAST)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[
            KEY,
            GROUP,
            CONSUMER,
            MIN_IDLE,
            ID.multiple(),
            option("IDLE", "ms"),
            Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime).token("TIME").optional(),
            option("RETRYCOUNT", "count"),
            Argument::word("force", "FORCE").optional(),
            JUST_ID,
            ID.token("LASTID").optional(),
        ])
        .handler(claim::claim)
        .events(Events::Custom(events::of_delivery)),
    stream(CommandId::XAutoClaim, "xautoclaim", -6, "Looks for idle pending entries and gives them to a consumer.")
        .documented(Group::Stream, "6.2.0", PER_ENTRY)
        .flags(WRITE_FAST)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, GROUP, CONSUMER, MIN_IDLE, START, COUNT, JUST_ID])
        .handler(claim::auto_claim)
        .events(Events::Custom(events::of_delivery)),
    CommandSpec::new(CommandId::XGroup, "xgroup", -2, "Groups the commands that manage consumer groups.")
        .documented(Group::Stream, "5.0.0", "That of the subcommand")
        .subcommands(XGROUP),
    CommandSpec::new(CommandId::XInfo, "xinfo", -2, "Groups the commands that describe a stream.")
        .documented(Group::Stream, "5.0.0", "That of the subcommand")
        .subcommands(XINFO),
];

const XGROUP: &[CommandSpec] = &[
    stream(CommandId::XGroupCreate, "xgroup|create", -5, "Creates a group that reads the entries above an ID.")
        .documented(Group::Stream, "5.0.0", LOGARITHMIC)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::second(&["RW", "insert"]))
        .arguments(&[KEY, GROUP, ID_OR_LAST, Argument::word("mkstream", "MKSTREAM").optional(), ENTRIES_READ])
        .handler(groups::create)
        .events(Events::Edit('t', "xgroup-create")),
    stream(CommandId::XGroupCreateConsumer, "xgroup|createconsumer", 5, "Adds a consumer to a group.")
        .documented(Group::Stream, "6.2.0", LOGARITHMIC)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::second(&["RW", "insert"]))
        .arguments(&[KEY, GROUP, CONSUMER])
        .handler(groups::create_consumer)
        .events(Events::Edit('t', "xgroup-createconsumer")),
    stream(CommandId::XGroupDelConsumer, "xgroup|delconsumer", 5, "Removes a consumer with its pending entries.")
        .documented(Group::Stream, "5.0.0", PER_ITEM)
        .flags(Flags::WRITE)
        .keys(KeySpec::second(&["RW", "delete"]))
        .arguments(&[KEY, GROUP, CONSUMER])
        .handler(groups::delete_consumer)
        .events(Events::Edit('t', "xgroup-delconsumer")),
    stream(CommandId::XGroupDestroy, "xgroup|destroy", 4, "Removes a group with its consumers and pending entries.")
        .documented(Group::Stream, "5.0.0", PER_ITEM)
        .flags(Flags::WRITE)
        .keys(KeySpec::second(&["RW", "delete"]))
        .arguments(&[KEY, GROUP])
        .handler(groups::destroy)
        .events(Events::Edit('t', "xgroup-destroy")),
    stream(CommandId::XGroupHelp, "xgroup|help", 2, "Lists the subcommands of XGROUP.")
        .documented(Group::Stream, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    stream(CommandId::XGroupSetId, "xgroup|setid", -5, "Sets the ID above which entries are new to a group.")
        .documented(Group::Stream, "5.0.0", LOGARITHMIC)
        .flags(Flags::WRITE)
        .keys(KeySpec::second(&["RW", "update"]))
        .arguments(&[KEY, GROUP, ID_OR_LAST, ENTRIES_READ])
        .handler(groups::set_id)
        .events(Events::Edit('t', "xgroup-setid")),
];

const XINFO: &[CommandSpec] = &[
    stream(CommandId::XInfoConsumers, "xinfo|consumers", 4, "Describes each consumer of a group.")
        .documented(Group::Stream, "5.0.0", PER_ITEM)
        .flags(Flags::READONLY)
        .tips(NONDETERMINISTIC)
        .keys(KeySpec::second(&["RO", "access"]))
        .arguments(&[KEY, GROUP])
        .handler(info::consumers),
    stream(CommandId::XInfoGroups, "xinfo|groups", 3, "Describes each group of a stream.")
        .documented(Group::Stream, "5.0.0", PER_ITEM)
        .flags(Flags::READONLY)
        .keys(KeySpec::second(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(info::groups),
    stream(CommandId::XInfoHelp, "xinfo|help", 2, "Lists the subcommands of XINFO.")
        .documented(Group::Stream, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    stream(CommandId::XInfoStream, "xinfo|stream", -3, "Describes a stream, with FULL also its entries and groups.")
        .documented(Group::Stream, "5.0.0", PER_ITEM)
        .flags(Flags::READONLY)
        .keys(KeySpec::second(&["RO", "access"]))
        .arguments(&[KEY, Argument::block("full", &[COUNT]).token("FULL").optional()])
        .handler(info::stream),
];

const fn stream(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::STREAM)
}

/// An optional keyword with an integer.
const fn option(token: &'static str, name: &'static str) -> Argument {
    Argument::integer(name).token(token).optional()
}
