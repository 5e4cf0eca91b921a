//! The specifications of the commands on scripts and functions.

use crate::catalog::common::LOADING_STALE;
use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Events, Flags, Group};

const RUNS: Flags = Flags::NOSCRIPT.union(Flags::STALE).union(Flags::SKIP_MONITOR).union(Flags::COUNTED_KEYS);
const CHANGES: Flags = Flags::NOSCRIPT.union(Flags::WRITE);
const FUNCTION: Argument = Argument::string("function");
const SCRIPT: Argument = Argument::string("script");
const SHA1: Argument = Argument::string("sha1");
const KEY_COUNT: Argument = Argument::integer("numkeys");
const KEYS: Argument = Argument::key().optional().multiple();
const ARGS: Argument = Argument::string("arg").optional().multiple();
const FLUSH_MODE: Argument =
    Argument::one_of("flush-type", &[Argument::word("async", "ASYNC"), Argument::word("sync", "SYNC")]).optional();
const OF_THE_SCRIPT: &str = "That of the script";

pub(crate) const SCRIPTS: &[CommandSpec] = &[
    command(CommandId::Eval, "eval", -3, "2.6.0", "Runs a Lua script.")
        .flags(RUNS)
        .arguments(&[SCRIPT, KEY_COUNT, KEYS, ARGS]),
    command(CommandId::EvalSha, "evalsha", -3, "2.6.0", "Runs a Lua script that the node knows, by its SHA1.")
        .flags(RUNS)
        .arguments(&[SHA1, KEY_COUNT, KEYS, ARGS]),
    command(CommandId::EvalRo, "eval_ro", -3, "7.0.0", "Runs a Lua script that only reads.")
        .flags(RUNS.union(Flags::READONLY))
        .arguments(&[SCRIPT, KEY_COUNT, KEYS, ARGS]),
    command(CommandId::EvalShaRo, "evalsha_ro", -3, "7.0.0", "Runs a Lua script that only reads, by its SHA1.")
        .flags(RUNS.union(Flags::READONLY))
        .arguments(&[SHA1, KEY_COUNT, KEYS, ARGS]),
    CommandSpec::new(CommandId::Script, "script", -2, "Groups the commands on the scripts that nodes know.")
        .documented(Group::Scripting, "2.6.0", "That of the subcommand")
        .subcommands(SUBCOMMANDS),
];

const SUBCOMMANDS: &[CommandSpec] = &[
    command(CommandId::ScriptExists, "script|exists", -3, "2.6.0", "Tells which scripts the node knows.")
        .documented(Group::Scripting, "2.6.0", "O(N), N being the number of scripts")
        .flags(Flags::NOSCRIPT)
        .arguments(&[SHA1.multiple()]),
    command(CommandId::ScriptFlush, "script|flush", -2, "2.6.0", "Makes all nodes forget their scripts.")
        .documented(Group::Scripting, "2.6.0", "O(N), N being the number of scripts")
        .flags(Flags::NOSCRIPT)
        .arguments(&[FLUSH_MODE]),
    command(CommandId::ScriptHelp, "script|help", 2, "5.0.0", "Lists the subcommands.")
        .documented(Group::Scripting, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    command(
        CommandId::ScriptKill,
        "script|kill",
        2,
        "2.6.0",
        "Ends long-running scripts at all nodes, and discards their writes.",
    )
    .documented(Group::Scripting, "2.6.0", "O(1)")
    .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY)),
    command(CommandId::ScriptLoad, "script|load", 3, "2.6.0", "Makes all nodes know a script.")
        .documented(Group::Scripting, "2.6.0", "O(N), N being the length of the script")
        .flags(Flags::NOSCRIPT.union(Flags::STALE))
        .arguments(&[SCRIPT]),
    command(CommandId::ScriptShow, "script|show", 3, "8.0.0", "Returns the text of a script, by its SHA1.")
        .documented(Group::Scripting, "8.0.0", "O(N), N being the length of the script")
        .flags(Flags::NOSCRIPT.union(Flags::STALE))
        .arguments(&[SHA1]),
];

pub(crate) const FUNCTIONS: &[CommandSpec] = &[
    command(CommandId::FCall, "fcall", -3, "7.0.0", "Calls a function.")
        .flags(RUNS)
        .arguments(&[FUNCTION, KEY_COUNT, KEYS, ARGS]),
    command(CommandId::FCallRo, "fcall_ro", -3, "7.0.0", "Calls a function that only reads.")
        .flags(RUNS.union(Flags::READONLY))
        .arguments(&[FUNCTION, KEY_COUNT, KEYS, ARGS]),
    CommandSpec::new(CommandId::Function, "function", -2, "Groups the commands on libraries of functions.")
        .documented(Group::Scripting, "7.0.0", "That of the subcommand")
        .subcommands(FUNCTION_SUBCOMMANDS),
];

const FUNCTION_SUBCOMMANDS: &[CommandSpec] = &[
    change(CommandId::FunctionDelete, "function|delete", 3, "Deletes a library on all nodes.")
        .arguments(&[Argument::string("library-name")]),
    function(CommandId::FunctionDump, "function|dump", 2, "Returns all libraries as a payload for FUNCTION RESTORE."),
    change(CommandId::FunctionFlush, "function|flush", -2, "Deletes all libraries on all nodes.")
        .arguments(&[FLUSH_MODE]),
    function(CommandId::FunctionHelp, "function|help", 2, "Lists the subcommands.").flags(LOADING_STALE),
    function(CommandId::FunctionKill, "function|kill", 2, "Ends a function, as SCRIPT KILL ends a script.")
        .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY)),
    function(CommandId::FunctionList, "function|list", -2, "Lists the libraries with their functions.").arguments(&[
        Argument::string("library-name-pattern").token("LIBRARYNAME").optional(),
        Argument::word("withcode", "WITHCODE").optional(),
    ]),
    change(CommandId::FunctionLoad, "function|load", -3, "Creates or replaces a library on all nodes.")
        .flags(CHANGES.union(Flags::DENYOOM))
        .arguments(&[Argument::word("replace", "REPLACE").optional(), Argument::string("function-code")]),
    change(CommandId::FunctionRestore, "function|restore", -3, "Loads the libraries of a payload of FUNCTION DUMP.")
        .flags(CHANGES.union(Flags::DENYOOM))
        .arguments(&[
            Argument::string("serialized-value"),
            Argument::one_of(
                "policy",
                &[
                    Argument::word("flush", "FLUSH"),
                    Argument::word("append", "APPEND"),
                    Argument::word("replace", "REPLACE"),
                ],
            )
            .optional(),
        ]),
    function(CommandId::FunctionStats, "function|stats", 2, "Shows a running function, and counts the libraries.")
        .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY)),
];

const fn command(
    id: CommandId,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Scripting, since, OF_THE_SCRIPT)
        .also_in(Categories::SCRIPTING)
}

const fn function(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Scripting, "7.0.0", "At most O(N), N being the size of all libraries")
        .flags(Flags::NOSCRIPT)
        .also_in(Categories::SCRIPTING)
}

const fn change(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    function(id, name, arity, summary).flags(CHANGES).events(Events::None)
}
