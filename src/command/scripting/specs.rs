//! The specifications of the commands on scripts and functions.

use crate::command::catalog::common::LOADING_STALE;
use crate::command::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Events, Flags, Group};

const RUNS: Flags = Flags::NOSCRIPT.union(Flags::STALE).union(Flags::SKIP_MONITOR).union(Flags::COUNTED_KEYS);
const SCRIPT: Argument = Argument::string("script");
const SHA1: Argument = Argument::string("sha1");
const KEY_COUNT: Argument = Argument::integer("numkeys");
const KEYS: Argument = Argument::key().optional().multiple();
const ARGS: Argument = Argument::string("arg").optional().multiple();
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
        .arguments(&[Argument::one_of(
            "flush-type",
            &[Argument::word("async", "ASYNC"), Argument::word("sync", "SYNC")],
        )
        .optional()]),
    command(CommandId::ScriptHelp, "script|help", 2, "5.0.0", "Lists the subcommands.")
        .documented(Group::Scripting, "5.0.0", "O(1)")
        .flags(LOADING_STALE),
    command(CommandId::ScriptKill, "script|kill", 2, "2.6.0", "Ends a script; here each ends by itself in a second.")
        .documented(Group::Scripting, "2.6.0", "O(1)")
        .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY)),
    command(CommandId::ScriptLoad, "script|load", 3, "2.6.0", "Makes all nodes know a script.")
        .documented(Group::Scripting, "2.6.0", "O(N), N being the length of the script")
        .flags(Flags::NOSCRIPT.union(Flags::STALE))
        .arguments(&[SCRIPT]),
];

pub(crate) const FUNCTIONS: &[CommandSpec] = &[CommandSpec::new(
    CommandId::Function,
    "function",
    -2,
    "Groups the commands on functions, which cannot be loaded.",
)
.documented(Group::Scripting, "7.0.0", "O(1)")
.subcommands(&[
    function(CommandId::FunctionFlush, "function|flush", -2, "Deletes all functions; there are none.")
        .flags(Flags::WRITE.union(Flags::NOSCRIPT))
        .events(Events::None),
    function(CommandId::FunctionHelp, "function|help", 2, "Lists the subcommands.").flags(LOADING_STALE),
    function(CommandId::FunctionList, "function|list", -2, "Lists the libraries of functions; there are none.")
        .flags(Flags::NOSCRIPT),
])];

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
        .documented(Group::Scripting, "7.0.0", "O(1)")
        .also_in(Categories::SCRIPTING)
}
