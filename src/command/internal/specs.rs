//! The specifications of the commands between nodes: refused before the handshake (RHELLO), and hidden from clients.

use crate::command::catalog::spec::{Argument, ArgumentKind, CommandId, CommandSpec, Flags, Group, KeySpec};

const VERSION: Argument = Argument::new("version", ArgumentKind::String);
const VALUE: Argument = Argument::new("value", ArgumentKind::String);
const BALLOT: Argument = Argument::new("ballot", ArgumentKind::String);
const EXPIRY: Argument = Argument::new("expiry", ArgumentKind::String);
const UPDATE_ID: Argument = Argument::new("call", ArgumentKind::Integer);
/// In the steps of RENAME and COPY: a time in Unix milliseconds, or `-` for none.
const EXPIRY_OF_STEP: Argument = Argument::new("expiry", ArgumentKind::String);
/// The temporary expiry of a value that is being renamed.
const TEMP_EXPIRY: Argument = Argument::new("mark", ArgumentKind::String);
const INTERNAL: Flags = Flags::INTERNAL.union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE);
const WRITE: Flags = INTERNAL.union(Flags::WRITE).union(Flags::FAST);
const READ: Flags = INTERNAL.union(Flags::READONLY);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::RHello, "rhello", -3, "Introduces a node, by words with a value each.")
        .flags(INTERNAL.union(Flags::NO_AUTH))
        .arguments(&[Argument::block(
            "word_value",
            &[Argument::new("word", ArgumentKind::String), Argument::new("value", ArgumentKind::String)],
        )
        .multiple()]),
    command(CommandId::RSet, "rset", -4, "Writes a fresh record.")
        .flags(WRITE)
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[
            Argument::key(),
            VALUE,
            VERSION,
            Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime).token("PXAT").optional(),
        ]),
    command(CommandId::RSets, "rsets", -5, "Writes fresh records that were stamped one after the other.")
        .flags(WRITE)
        .arguments(&[
            VERSION,
            Argument::new("steps", ArgumentKind::String),
            Argument::block("key_value", &[Argument::new("key", ArgumentKind::String), VALUE]).multiple(),
        ]),
    command(
        CommandId::RAgain,
        "ragain",
        5,
        "Writes a record that was refused under an earlier version, below newer ones if need be.",
    )
    .flags(WRITE)
    .keys(KeySpec::first(&["OW", "update"]))
    .arguments(&[Argument::key(), VERSION, Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime), VALUE]),
    command(CommandId::RDel, "rdel", 3, "Writes a fresh tombstone and says whether it hid a value.")
        .flags(WRITE)
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[Argument::key(), VERSION]),
    command(
        CommandId::RCopy,
        "rcopy",
        -4,
        "Hands over a record that another replica holds, without a value a tombstone.",
    )
    .flags(WRITE)
    .keys(KeySpec::first(&["OW", "update"]))
    .arguments(&[Argument::key(), VERSION, Argument::new("expiry", ArgumentKind::String), VALUE.optional()]),
    command(CommandId::RRevert, "rrevert", 3, "Takes an open version back.")
        .flags(WRITE)
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[Argument::key(), VERSION]),
    command(CommandId::RGet, "rget", -2, "Returns the record that is shown here.")
        .flags(READ.union(Flags::FAST))
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[Argument::key()]),
    command(CommandId::RGets, "rgets", -2, "Returns the records that are shown here of several keys.")
        .flags(READ.union(Flags::FAST))
        .arguments(&[Argument::new("key", ArgumentKind::String).multiple()]),
    command(CommandId::RBrief, "rbrief", -3, "Returns the records that are shown here, without some long strings.")
        .flags(READ.union(Flags::FAST))
        .arguments(&[
            Argument::new("marks", ArgumentKind::String),
            Argument::new("key", ArgumentKind::String).multiple(),
        ]),
    command(CommandId::RValue, "rvalue", -3, "Sends or fetches a large value in parts, or uses it in a request.")
        .flags(WRITE)
        .arguments(&[
            Argument::new("word", ArgumentKind::String),
            Argument::new("argument", ArgumentKind::String).multiple(),
        ]),
    command(CommandId::RMark, "rmark", 4, "Moves the sender's watermark: lower versions are decided.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[
            Argument::new("start", ArgumentKind::String),
            Argument::new("lowest-open", ArgumentKind::String),
            Argument::new("state", ArgumentKind::String),
        ]),
    command(CommandId::RKeys, "rkeys", -2, "Returns the versions of the records of a slot, page by page.")
        .flags(READ)
        .arguments(&[
            Argument::new("slot", ArgumentKind::Integer),
            Argument::new("position", ArgumentKind::Integer).optional(),
        ]),
    command(CommandId::RDigest, "rdigest", -1, "Returns digests of the slots that both nodes keep.")
        .flags(READ)
        .arguments(&[
            Argument::new("scope", ArgumentKind::String).optional(),
            Argument::new("number", ArgumentKind::Integer).optional(),
        ]),
    command(CommandId::RCount, "rcount", -2, "Counts the live keys that this node answers for among the given nodes.")
        .flags(READ)
        .arguments(&[Argument::new("nodes", ArgumentKind::String)]),
    command(CommandId::RScan, "rscan", -5, "Returns the keys that this node answers for, from a place on.")
        .flags(READ)
        .arguments(&[
            Argument::new("place", ArgumentKind::Integer),
            Argument::new("until-slot", ArgumentKind::Integer),
            Argument::new("count", ArgumentKind::Integer),
            Argument::new("nodes", ArgumentKind::String),
            Argument::block(
                "rest",
                &[Argument::new("position", ArgumentKind::Integer), Argument::new("end", ArgumentKind::Integer)],
            )
            .optional(),
        ]),
    command(CommandId::RHold, "rhold", 2, "Returns what a key holds, as a step of an update.")
        .flags(WRITE)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[Argument::key()]),
    command(CommandId::RPlace, "rplace", -5, "Writes what is moved under its new name.")
        .flags(WRITE)
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY_OF_STEP, TEMP_EXPIRY, Argument::word("nx", "NX").optional()]),
    command(CommandId::RTake, "rtake", 4, "Deletes what was moved under its old name, if it is still there.")
        .flags(WRITE)
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY_OF_STEP]),
    command(CommandId::RSettle, "rsettle", -3, "Gives what was moved its true expiry, or deletes it.")
        .flags(WRITE)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[Argument::key(), TEMP_EXPIRY, EXPIRY_OF_STEP.optional()]),
    command(CommandId::RExec, "rexec", -2, "Carries out the commands of a transaction, as an update.")
        .flags(WRITE)
        .arguments(&[
            Argument::new("layout", ArgumentKind::String),
            Argument::new("word", ArgumentKind::String).optional().multiple(),
        ]),
    command(CommandId::RPick, "rpick", 4, "Returns a random key of those that this node counts among the given nodes.")
        .flags(READ)
        .arguments(&[
            Argument::new("slot-draw", ArgumentKind::Integer),
            Argument::new("key-draw", ArgumentKind::Integer),
            Argument::new("nodes", ArgumentKind::String),
        ]),
    command(CommandId::RSums, "rsums", 2, "Returns the digests of some slots that this node keeps.")
        .flags(READ)
        .arguments(&[Argument::new("slots", ArgumentKind::String)]),
    command(CommandId::RPublish, "rpublish", 4, "Delivers a message to the subscribers of this node.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[
            Argument::new("kind", ArgumentKind::String),
            Argument::new("channel", ArgumentKind::String),
            Argument::new("message", ArgumentKind::String),
        ]),
    command(CommandId::RSubs, "rsubs", -2, "Returns names with their numbers of subscribers on this node.")
        .flags(INTERNAL)
        .arguments(&[
            Argument::new("kind", ArgumentKind::String),
            Argument::new("word", ArgumentKind::String).optional(),
            Argument::new("name", ArgumentKind::String).optional().multiple(),
        ]),
    command(CommandId::RClock, "rclock", -1, "Reads the hybrid clock.").flags(INTERNAL.union(Flags::FAST)),
    command(CommandId::RBeat, "rbeat", 1, "Reads the wall clock.").flags(INTERNAL.union(Flags::FAST)),
    command(CommandId::RFlush, "rflush", -2, "Drops everything older than a version, now and later.")
        .flags(INTERNAL.union(Flags::WRITE))
        .arguments(&[VERSION]),
    command(
        CommandId::RPrepare,
        "rprepare",
        -3,
        "Promises a ballot to an update and returns the record that is shown here.",
    )
    .flags(READ.union(Flags::FAST))
    .keys(KeySpec::first(&["RO", "access"]))
    .arguments(&[Argument::key(), BALLOT]),
    command(
        CommandId::RAccept,
        "raccept",
        -5,
        "Writes an update's record, without a value a tombstone, if that was promised.",
    )
    .flags(WRITE)
    .keys(KeySpec::first(&["RW", "access", "update"]))
    .arguments(&[Argument::key(), BALLOT, VERSION, EXPIRY, VALUE.optional()]),
    command(CommandId::RBase, "rbase", -5, "Hands over the record that an update has seen.")
        .flags(WRITE)
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[Argument::key(), BALLOT, VERSION, EXPIRY, VALUE.optional()]),
    command(CommandId::RTxn, "rtxn", -2, "A step of an update that writes several keys, all or none of them.")
        .flags(WRITE)
        .arguments(&[
            Argument::new("step", ArgumentKind::String),
            BALLOT,
            Argument::new("argument", ArgumentKind::String).optional().multiple(),
        ]),
    command(CommandId::REval, "reval", -5, "Runs a script as an update.").flags(WRITE).arguments(&[
        Argument::new("options", ArgumentKind::String),
        Argument::new("seed", ArgumentKind::Integer),
        Argument::new("script", ArgumentKind::String),
        Argument::new("numkeys", ArgumentKind::Integer),
        Argument::new("word", ArgumentKind::String).optional().multiple(),
    ]),
    command(CommandId::RScript, "rscript", -1, "Adds a script to the node's cache, or empties that.")
        .flags(INTERNAL)
        .arguments(&[Argument::new("script", ArgumentKind::String).optional()]),
    command(CommandId::RCall, "rcall", -4, "Has an update carried out.").flags(INTERNAL.union(Flags::WRITE)).arguments(
        &[
            UPDATE_ID,
            Argument::new("protocol", ArgumentKind::Integer),
            Argument::new("word", ArgumentKind::String).multiple(),
        ],
    ),
    command(CommandId::RCas, "rcas", 3, "Stores the writes of updates whose keys still have the named versions.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[Argument::new("count", ArgumentKind::Integer), Argument::new("entries", ArgumentKind::String)]),
    command(CommandId::RDone, "rdone", 3, "Returns the reply of an update that was carried out.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[UPDATE_ID, Argument::new("reply", ArgumentKind::String)]),
];

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).documented(Group::Internal, "0.1.0", "O(1)")
}
