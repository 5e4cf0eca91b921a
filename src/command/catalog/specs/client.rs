//! The subcommands of CLIENT.

use crate::command::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Flags, Group};

const NOSCRIPT: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);
const ADMIN: Flags = NOSCRIPT.union(Flags::ADMIN);
const PER_CLIENT: &str = "O(N), N being the number of connections";
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

const ON_OFF: Argument = Argument::one_of("enabled", &[Argument::word("on", "ON"), Argument::word("off", "OFF")]);
const TYPE: Argument = Argument::one_of(
    "client-type",
    &[
        Argument::word("normal", "NORMAL"),
        Argument::word("master", "MASTER"),
        Argument::word("replica", "REPLICA"),
        Argument::word("pubsub", "PUBSUB"),
    ],
)
.token("TYPE")
.optional();
const CLIENT_ID: Argument = Argument::new("client-id", ArgumentKind::Integer);
const ADDRESS: Argument = Argument::new("ip:port", ArgumentKind::String);
const KILL_FILTERS: Argument = Argument::block(
    "filters",
    &[
        CLIENT_ID.token("ID").optional(),
        TYPE,
        Argument::new("username", ArgumentKind::String).token("USER").optional(),
        ADDRESS.token("ADDR").optional(),
        ADDRESS.token("LADDR").optional(),
        Argument::new("yes/no", ArgumentKind::String).token("SKIPME").optional(),
    ],
);

const PAUSE_MODE: Argument =
    Argument::one_of("mode", &[Argument::word("write", "WRITE"), Argument::word("all", "ALL")]).optional();
const REASON: Argument =
    Argument::one_of("timeout_error", &[Argument::word("timeout", "TIMEOUT"), Argument::word("error", "ERROR")])
        .optional();

pub(super) const SUBCOMMANDS: &[CommandSpec] = &[
    subcommand(CommandId::ClientCaching, "client|caching", 3, "6.0.0", "Says whether the next keys are tracked.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of("mode", &[Argument::word("yes", "YES"), Argument::word("no", "NO")])]),
    subcommand(CommandId::ClientGetRedir, "client|getredir", 2, "6.0.0", "Returns who gets the invalidations.")
        .flags(NOSCRIPT),
    subcommand(CommandId::ClientGetName, "client|getname", 2, "2.6.9", "Returns the connection's name.")
        .flags(NOSCRIPT),
    subcommand(CommandId::ClientHelp, "client|help", 2, "5.0.0", "Lists the subcommands of CLIENT.")
        .flags(Flags::LOADING.union(Flags::STALE)),
    subcommand(CommandId::ClientId, "client|id", 2, "5.0.0", "Returns the connection's number on this node.")
        .flags(NOSCRIPT),
    subcommand(CommandId::ClientInfo, "client|info", 2, "6.2.0", "Describes this connection.")
        .flags(NOSCRIPT)
        .tips(NONDETERMINISTIC),
    subcommand(CommandId::ClientKill, "client|kill", -3, "2.4.0", "Closes connections to this node.")
        .documented(Group::Connection, "2.4.0", PER_CLIENT)
        .flags(ADMIN)
        .arguments(&[Argument::one_of("filter", &[ADDRESS, KILL_FILTERS])]),
    subcommand(CommandId::ClientList, "client|list", -2, "2.4.0", "Describes the connections to this node.")
        .documented(Group::Connection, "2.4.0", PER_CLIENT)
        .flags(ADMIN)
        .tips(NONDETERMINISTIC)
        .arguments(&[TYPE, CLIENT_ID.token("ID").multiple().optional()]),
    subcommand(CommandId::ClientNoEvict, "client|no-evict", 3, "7.0.0", "Is accepted and changes nothing.")
        .flags(ADMIN)
        .arguments(&[ON_OFF]),
    subcommand(CommandId::ClientNoTouch, "client|no-touch", 3, "7.2.0", "Is accepted and changes nothing.")
        .flags(NOSCRIPT)
        .arguments(&[ON_OFF]),
    subcommand(
        CommandId::ClientPause,
        "client|pause",
        -3,
        "2.9.50",
        "Lets the clients of this node wait for some time.",
    )
    .flags(ADMIN)
    .arguments(&[Argument::new("timeout", ArgumentKind::Integer), PAUSE_MODE]),
    subcommand(CommandId::ClientReply, "client|reply", 3, "3.2.0", "Switches the connection's replies on or off.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of(
            "on_off_skip",
            &[Argument::word("on", "ON"), Argument::word("off", "OFF"), Argument::word("skip", "SKIP")],
        )]),
    subcommand(CommandId::ClientSetInfo, "client|setinfo", 4, "7.2.0", "Notes which library the client uses.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of(
            "attr",
            &[
                Argument::new("libname", ArgumentKind::String).token("LIB-NAME"),
                Argument::new("libver", ArgumentKind::String).token("LIB-VER"),
            ],
        )]),
    subcommand(CommandId::ClientSetName, "client|setname", 3, "2.6.9", "Names the connection.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::new("connection-name", ArgumentKind::String)]),
    subcommand(CommandId::ClientTracking, "client|tracking", -3, "6.0.0", "Has the client told when keys change.")
        .flags(NOSCRIPT)
        .arguments(&[
            ON_OFF,
            Argument::new("client-id", ArgumentKind::Integer).token("REDIRECT").optional(),
            Argument::new("prefix", ArgumentKind::String).token("PREFIX").optional().multiple_with_token(),
            Argument::word("bcast", "BCAST").optional(),
            Argument::word("optin", "OPTIN").optional(),
            Argument::word("optout", "OPTOUT").optional(),
            Argument::word("noloop", "NOLOOP").optional(),
        ]),
    subcommand(CommandId::ClientTrackingInfo, "client|trackinginfo", 2, "6.2.0", "Returns the options of tracking.")
        .flags(NOSCRIPT),
    subcommand(CommandId::ClientUnblock, "client|unblock", -3, "5.0.0", "Ends the wait of a blocked client.")
        .flags(ADMIN)
        .arguments(&[CLIENT_ID, REASON]),
    subcommand(CommandId::ClientUnpause, "client|unpause", 2, "6.2.0", "Ends what CLIENT PAUSE began.")
        .documented(Group::Connection, "6.2.0", PER_CLIENT)
        .flags(ADMIN),
];

const fn subcommand(
    id: CommandId,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Connection, since, "O(1)")
        .also_in(Categories::CONNECTION)
}
