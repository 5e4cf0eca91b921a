//! The specifications of the commands between nodes: refused before the handshake (RHELLO), and hidden from clients.

use crate::catalog::common::{INTERNAL, VALUE};
use crate::catalog::spec::{Argument, ArgumentKind, CommandId, CommandSpec, Flags, Group, KeySpec};

const VERSION: Argument = Argument::string("version");
const BALLOT: Argument = Argument::string("ballot");
const EXPIRY: Argument = Argument::string("expiry");
const UPDATE_ID: Argument = Argument::integer("call");
const WRITE: Flags = INTERNAL.union(Flags::WRITE).union(Flags::FAST);
const READ: Flags = INTERNAL.union(Flags::READONLY);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::RHello, "rhello", -3, "Introduces a node, by words with a value each.")
        .flags(INTERNAL.union(Flags::NO_AUTH))
        .arguments(&[Argument::block("word_value", &[Argument::string("word"), Argument::string("value")]).multiple()]),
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
            Argument::string("steps"),
            Argument::block("key_value", &[Argument::string("key"), VALUE]).multiple(),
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
    .arguments(&[Argument::key(), VERSION, Argument::string("expiry"), VALUE.optional()]),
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
        .arguments(&[Argument::string("key").multiple()]),
    command(CommandId::RBrief, "rbrief", -3, "Returns the records that are shown here, without some long strings.")
        .flags(READ.union(Flags::FAST))
        .arguments(&[Argument::string("marks"), Argument::string("key").multiple()]),
    command(CommandId::RCheck, "rcheck", -3, "Names the keys that have other versions here than the sender has read.")
        .flags(READ.union(Flags::FAST))
        .arguments(&[
            Argument::string("word"),
            Argument::string("entries"),
            Argument::string("id-or-count").optional(),
        ]),
    command(CommandId::RValue, "rvalue", -3, "Sends or fetches a large value in parts, or uses it in a request.")
        .flags(WRITE)
        .arguments(&[Argument::string("word"), Argument::string("argument").multiple()]),
    command(CommandId::RMark, "rmark", 4, "Moves the sender's watermark: lower versions are decided.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[Argument::string("start"), Argument::string("lowest-open"), Argument::string("state")]),
    command(CommandId::RKeys, "rkeys", -2, "Returns the versions of the records of a slot, page by page.")
        .flags(READ)
        .arguments(&[Argument::integer("slot"), Argument::integer("position").optional()]),
    command(CommandId::RDigest, "rdigest", -1, "Returns digests of the slots that both nodes keep.")
        .flags(READ)
        .arguments(&[Argument::string("scope").optional(), Argument::integer("number").optional()]),
    command(CommandId::RCount, "rcount", -2, "Counts the live keys that this node answers for among the given nodes.")
        .flags(READ)
        .arguments(&[Argument::string("nodes")]),
    command(CommandId::RScan, "rscan", -5, "Returns the keys that this node answers for, from a place on.")
        .flags(READ)
        .arguments(&[
            Argument::integer("place"),
            Argument::integer("until-slot"),
            Argument::integer("count"),
            Argument::string("nodes"),
            Argument::block("rest", &[Argument::integer("position"), Argument::integer("end")]).optional(),
        ]),
    command(CommandId::RPick, "rpick", 4, "Returns a random key of those that this node counts among the given nodes.")
        .flags(READ)
        .arguments(&[Argument::integer("slot-draw"), Argument::integer("key-draw"), Argument::string("nodes")]),
    command(
        CommandId::RSums,
        "rsums",
        -2,
        "Returns the digests of some slots that this node keeps, or the recent changes of one.",
    )
    .flags(READ)
    .arguments(&[Argument::string("slots"), Argument::string("kind").optional()]),
    command(CommandId::RPublish, "rpublish", -3, "Delivers a message to the subscribers of this node.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[
            Argument::string("number").optional(),
            Argument::string("kind"),
            Argument::string("channel"),
            Argument::string("message"),
        ]),
    command(CommandId::RLedger, "rledger", -2, "Reads or adds to the ledger, by which requests in doubt are decided.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("request").multiple()]),
    command(CommandId::RBacklog, "rbacklog", -3, "Returns the deltas or a snapshot of a large value.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("request").multiple()]),
    command(CommandId::RRemoval, "rremoval", -2, "Confirms or prepares the removal of tombstones or keys.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("request").multiple()]),
    command(CommandId::RSubs, "rsubs", -2, "Returns names with their numbers of subscribers on this node.")
        .flags(INTERNAL)
        .arguments(&[
            Argument::string("kind"),
            Argument::string("word").optional(),
            Argument::string("name").optional().multiple(),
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
        .arguments(&[Argument::string("step"), BALLOT, Argument::string("argument").optional().multiple()]),
    command(CommandId::RFunctions, "rfunctions", 2, "Exchanges the libraries of functions that either node lacks.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("offer")]),
    command(CommandId::RIndexes, "rindexes", 2, "Exchanges the definitions of indexes that either node lacks.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("offer")]),
    command(CommandId::RSearch, "rsearch", 3, "Takes a part in a search, or tells an index of changed keys.")
        .flags(INTERNAL)
        .arguments(&[Argument::word("one", "ONE"), Argument::string("request")]),
    command(CommandId::RSettings, "rsettings", 2, "Merges the settings of the cluster.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("table")]),
    command(CommandId::RTurn, "rturn", -3, "Takes a step of a turn to change a table that the nodes share.")
        .documented(Group::Internal, "0.7.0", "O(N) where N is the number of nodes")
        .flags(INTERNAL)
        .arguments(&[Argument::string("step"), Argument::string("id"), Argument::integer("time").optional()]),
    command(CommandId::RBarrier, "rbarrier", 3, "Asks for or confirms the arrival of all that a node has sent.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("subcommand"), Argument::integer("number")]),
    command(CommandId::RClaim, "rclaim", -3, "Makes later requests for some keys wait, or ends that.")
        .flags(INTERNAL)
        .arguments(&[
            Argument::string("id"),
            Argument::string("filter"),
            Argument::integer("node").optional().multiple(),
        ]),
    command(CommandId::RFollow, "rfollow", -2, "Asks for or reports the numbers of a node's subscribers.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("subcommand"), Argument::string("argument").optional().multiple()]),
    command(CommandId::RScript, "rscript", -1, "Adds a script to the node's cache, or empties that.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("script").optional()]),
    command(
        CommandId::RSentinel,
        "rsentinel",
        2,
        "Exchanges the reports from which the Sentinel ports choose a master.",
    )
    .flags(INTERNAL)
    .arguments(&[Argument::string("report")]),
    command(CommandId::RPace, "rpace", 3, "Says whether a node is slow, and asks for this node's delay.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("cause"), Argument::integer("round-trip")]),
    command(CommandId::RLinks, "rlinks", 1, "Returns the peers that this node finds suspect or down.")
        .documented(Group::Internal, "0.5.0", "O(N) where N is the number of nodes")
        .flags(INTERNAL),
    command(
        CommandId::RRoom,
        "rroom",
        -1,
        "Returns the room for results at this node, or says that the sender has none.",
    )
    .documented(Group::Internal, "0.5.0", "O(1)")
    .flags(INTERNAL)
    .arguments(&[Argument::word("none", "NONE").optional()]),
    command(
        CommandId::RRelay,
        "rrelay",
        -4,
        "Passes a message or a question on to another node, or returns the answer.",
    )
    .documented(Group::Internal, "0.5.0", "O(1)")
    .flags(INTERNAL)
    .arguments(&[
        Argument::string("node-or-step"),
        Argument::string("kind-or-id"),
        Argument::string("argument").multiple(),
    ]),
    command(CommandId::RClients, "rclients", -2, "Lists or closes the node's clients, for a client of another node.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("subcommand"), Argument::string("filter").optional().multiple()]),
    command(CommandId::RTrack, "rtrack", -2, "Watches the node for tracking clients, or reports changed keys.")
        .flags(INTERNAL)
        .arguments(&[Argument::string("subcommand"), Argument::string("name").optional().multiple()]),
    command(CommandId::RCall, "rcall", -4, "Has an update carried out.")
        .flags(INTERNAL.union(Flags::WRITE))
        .arguments(&[UPDATE_ID, Argument::integer("protocol"), Argument::string("word").multiple()]),
    command(CommandId::RCas, "rcas", 3, "Stores the writes of updates whose keys still have the named versions.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[Argument::integer("count"), Argument::string("entries")]),
    command(CommandId::RSteps, "rsteps", 3, "Serves the prepares or the writes of one round of updates.")
        .documented(Group::Internal, "0.4.0", "O(N) where N is the number of steps")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[Argument::integer("count"), Argument::string("steps")]),
    command(CommandId::RDone, "rdone", -3, "Returns the reply of an update that was carried out.")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[UPDATE_ID, Argument::string("detail").optional().multiple(), Argument::string("reply")]),
    command(CommandId::RStop, "rstop", 2, "Announces that the sender stops, and takes no further updates.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(INTERNAL.union(Flags::FAST))
        .arguments(&[Argument::integer("incarnation")]),
];

const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).documented(Group::Internal, "0.1.0", "O(1)")
}
