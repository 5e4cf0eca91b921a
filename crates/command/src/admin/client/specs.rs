//! The specifications of the commands on connections, and of SHUTDOWN.

use crate::catalog::common::{LOADING_STALE, NONDETERMINISTIC};
use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Flags, Group};

const FAST: Flags = Flags::FAST.union(Flags::LOADING).union(Flags::STALE);
/// For commands that are allowed before authentication.
const PREAUTH: Flags = FAST.union(Flags::NOSCRIPT).union(Flags::NO_AUTH).union(Flags::ALLOW_BUSY);
const MESSAGE: Argument = Argument::string("message");
const USERNAME: Argument = Argument::string("username");
const PASSWORD: Argument = Argument::string("password");

pub(crate) const CONNECTION: &[CommandSpec] = &[
    command(CommandId::Ping, "ping", -1, "1.0.0", "Answers PONG, or the message if one is given.")
        .flags(Flags::FAST)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .arguments(&[MESSAGE.optional()]),
    command(CommandId::Echo, "echo", 2, "1.0.0", "Answers the message.").flags(FAST).arguments(&[MESSAGE]),
    command(
        CommandId::Hello,
        "hello",
        -1,
        "6.0.0",
        "Chooses the protocol version, and may also log in and set a name.",
    )
    .flags(PREAUTH)
    .arguments(&[Argument::block(
        "arguments",
        &[
            Argument::integer("protover"),
            Argument::block("username_password", &[USERNAME, PASSWORD]).token("AUTH").optional(),
            Argument::string("clientname").token("SETNAME").optional(),
        ],
    )
    .optional()]),
    command(CommandId::Auth, "auth", -2, "1.0.0", "Authenticates the connection.")
        .flags(PREAUTH)
        .arguments(&[USERNAME.optional(), PASSWORD]),
    command(CommandId::Select, "select", 2, "1.0.0", "Chooses the database of the connection.")
        .flags(FAST)
        .arguments(&[Argument::integer("index")]),
    command(CommandId::Quit, "quit", -1, "1.0.0", "Answers OK and closes the connection.").flags(PREAUTH),
    command(CommandId::Reset, "reset", 1, "6.2.0", "Puts the connection into the state of a new one.").flags(PREAUTH),
    CommandSpec::new(CommandId::Client, "client", -2, "Groups the commands on client connections.")
        .documented(Group::Connection, "2.4.0", "That of the subcommand")
        .subcommands(CLIENT),
];

const NOSCRIPT: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);
const ADMIN: Flags = NOSCRIPT.union(Flags::ADMIN);
const PER_CLIENT: &str = "O(N), N being the number of connections";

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
const CLIENT_ID: Argument = Argument::integer("client-id");
const ADDRESS: Argument = Argument::string("ip:port");
const FILTERS: Argument = Argument::block(
    "filters",
    &[
        CLIENT_ID.token("ID").multiple().optional(),
        TYPE,
        Argument::string("username").token("USER").optional(),
        ADDRESS.token("ADDR").optional(),
        ADDRESS.token("LADDR").optional(),
        Argument::string("yes/no").token("SKIPME").optional(),
        Argument::integer("maxage").token("MAXAGE").optional(),
        Argument::integer("idle").token("IDLE").optional(),
        Argument::integer("db").token("DB").optional(),
        Argument::string("name").token("NAME").optional(),
        Argument::string("flags").token("FLAGS").optional(),
        Argument::string("lib-name").token("LIB-NAME").optional(),
        Argument::string("lib-ver").token("LIB-VER").optional(),
        Argument::string("capa").token("CAPA").optional(),
        Argument::string("ip").token("IP").optional(),
    ],
);

const PAUSE_MODE: Argument =
    Argument::one_of("mode", &[Argument::word("write", "WRITE"), Argument::word("all", "ALL")]).optional();
const REASON: Argument =
    Argument::one_of("timeout_error", &[Argument::word("timeout", "TIMEOUT"), Argument::word("error", "ERROR")])
        .optional();

const CLIENT: &[CommandSpec] = &[
    command(CommandId::ClientCaching, "client|caching", 3, "6.0.0", "Says whether the next keys are tracked.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of("mode", &[Argument::word("yes", "YES"), Argument::word("no", "NO")])]),
    command(CommandId::ClientGetRedir, "client|getredir", 2, "6.0.0", "Returns who gets the invalidations.")
        .flags(NOSCRIPT),
    command(CommandId::ClientGetName, "client|getname", 2, "2.6.9", "Returns the connection's name.").flags(NOSCRIPT),
    command(CommandId::ClientHelp, "client|help", 2, "5.0.0", "Lists the subcommands of CLIENT.").flags(LOADING_STALE),
    command(CommandId::ClientId, "client|id", 2, "5.0.0", "Returns the connection's number in the cluster.")
        .flags(NOSCRIPT),
    command(CommandId::ClientInfo, "client|info", 2, "6.2.0", "Describes this connection.")
        .flags(NOSCRIPT)
        .tips(NONDETERMINISTIC),
    command(CommandId::ClientKill, "client|kill", -3, "2.4.0", "Closes connections to this node.")
        .documented(Group::Connection, "2.4.0", PER_CLIENT)
        .flags(ADMIN)
        .arguments(&[Argument::one_of("filter", &[ADDRESS, FILTERS])]),
    command(CommandId::ClientList, "client|list", -2, "2.4.0", "Describes the connections to this node.")
        .documented(Group::Connection, "2.4.0", PER_CLIENT)
        .flags(ADMIN)
        .tips(NONDETERMINISTIC)
        .arguments(&[FILTERS]),
    command(CommandId::ClientNoEvict, "client|no-evict", 3, "7.0.0", "Exempts this client from eviction.")
        .flags(ADMIN)
        .arguments(&[ON_OFF]),
    command(CommandId::ClientNoTouch, "client|no-touch", 3, "7.2.0", "Is accepted and changes nothing.")
        .flags(NOSCRIPT)
        .arguments(&[ON_OFF]),
    command(CommandId::ClientPause, "client|pause", -3, "2.9.50", "Lets the clients of all nodes wait for some time.")
        .flags(ADMIN)
        .arguments(&[Argument::integer("timeout"), PAUSE_MODE]),
    command(CommandId::ClientReply, "client|reply", 3, "3.2.0", "Switches the connection's replies on or off.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of(
            "on_off_skip",
            &[Argument::word("on", "ON"), Argument::word("off", "OFF"), Argument::word("skip", "SKIP")],
        )]),
    command(CommandId::ClientSetInfo, "client|setinfo", 4, "7.2.0", "Notes which library the client uses.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::one_of(
            "attr",
            &[Argument::string("libname").token("LIB-NAME"), Argument::string("libver").token("LIB-VER")],
        )]),
    command(CommandId::ClientSetName, "client|setname", 3, "2.6.9", "Names the connection.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::string("connection-name")]),
    // It needs no permission, so that no tool takes a share of the keys for all of them.
    command(
        CommandId::ClientView,
        "client|view",
        -2,
        "0.2.0",
        "Shows or chooses what the cluster looks like to the connection.",
    )
    .flags(NOSCRIPT.union(Flags::NO_AUTH))
    .arguments(&[Argument::string("view").optional()]),
    command(CommandId::ClientTracking, "client|tracking", -3, "6.0.0", "Notifies the client when keys change.")
        .flags(NOSCRIPT)
        .arguments(&[
            ON_OFF,
            Argument::integer("client-id").token("REDIRECT").optional(),
            Argument::string("prefix").token("PREFIX").optional().multiple_with_token(),
            Argument::word("bcast", "BCAST").optional(),
            Argument::word("optin", "OPTIN").optional(),
            Argument::word("optout", "OPTOUT").optional(),
            Argument::word("noloop", "NOLOOP").optional(),
        ]),
    command(CommandId::ClientTrackingInfo, "client|trackinginfo", 2, "6.2.0", "Returns the options of tracking.")
        .flags(NOSCRIPT),
    command(CommandId::ClientUnblock, "client|unblock", -3, "5.0.0", "Ends the wait of a blocked client.")
        .flags(ADMIN)
        .arguments(&[CLIENT_ID, REASON]),
    command(CommandId::ClientUnpause, "client|unpause", 2, "6.2.0", "Ends what CLIENT PAUSE began.")
        .documented(Group::Connection, "6.2.0", PER_CLIENT)
        .flags(ADMIN),
];

pub(crate) const CONTROL: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Shutdown, "shutdown", -1, "Shuts this node down gracefully; the others go on.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(ADMIN.union(Flags::ALLOW_BUSY).union(Flags::NO_MULTI))
        .arguments(&[
            Argument::one_of("nosave_save", &[Argument::word("nosave", "NOSAVE"), Argument::word("save", "SAVE")])
                .optional(),
            Argument::word("now", "NOW").optional(),
            Argument::word("force", "FORCE").optional(),
            Argument::word("abort", "ABORT").optional(),
        ]),
    CommandSpec::new(
        CommandId::Quorum,
        "quorum",
        -1,
        "Shows or chooses how many replicas this connection reads and writes.",
    )
    .documented(Group::Connection, "0.2.0", "O(1)")
    .flags(NOSCRIPT.union(Flags::FAST))
    .also_in(Categories::CONNECTION)
    .arguments(&[
        Argument::integer("replicas").token("READ").optional(),
        Argument::integer("replicas").token("WRITE").optional(),
        Argument::string("mode").token("ERRORS").optional(),
    ]),
];

const fn command(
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
