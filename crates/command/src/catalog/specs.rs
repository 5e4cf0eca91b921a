//! The specifications of COMMAND and its subcommands.

use super::common::LOADING_STALE;
use super::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Group};

const COMMAND_NAMES: &[Argument] = &[Argument::string("command-name").optional().multiple()];

const UNORDERED: &[&str] = &["nondeterministic_output_order"];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[CommandSpec::new(CommandId::Command, "command", -1, "Describes all commands.")
        .documented(Group::Server, "2.8.13", "O(N), N being the number of commands")
        .flags(LOADING_STALE)
        .also_in(Categories::CONNECTION)
        .tips(UNORDERED)
        .subcommands(COMMAND)];

const COMPLETE_COMMAND: &[Argument] = &[Argument::string("command"), Argument::string("arg").multiple()];

const COMMAND: &[CommandSpec] = &[
    subcommand(CommandId::CommandCount, "command|count", 2, "Counts the commands.").documented(
        Group::Server,
        "2.8.13",
        "O(1)",
    ),
    subcommand(CommandId::CommandDocs, "command|docs", -2, "Returns what commands do and which arguments they take.")
        .documented(Group::Server, "7.0.0", "O(N), N being the number of names")
        .tips(UNORDERED)
        .arguments(COMMAND_NAMES),
    subcommand(CommandId::CommandGetKeys, "command|getkeys", -3, "Returns the keys of a complete command.")
        .documented(Group::Server, "2.8.13", "O(N), N being the number of arguments")
        .arguments(COMPLETE_COMMAND),
    subcommand(
        CommandId::CommandGetKeysAndFlags,
        "command|getkeysandflags",
        -3,
        "Returns the keys of a complete command, and how it uses each.",
    )
    .documented(Group::Server, "7.0.0", "O(N), N being the number of arguments")
    .arguments(COMPLETE_COMMAND),
    subcommand(CommandId::CommandHelp, "command|help", 2, "Lists the subcommands of COMMAND.").documented(
        Group::Server,
        "5.0.0",
        "O(1)",
    ),
    subcommand(CommandId::CommandInfo, "command|info", -2, "Returns arity, flags and key positions of commands.")
        .documented(Group::Server, "2.8.13", "O(N), N being the number of names")
        .tips(UNORDERED)
        .arguments(COMMAND_NAMES),
    subcommand(CommandId::CommandList, "command|list", -2, "Returns the names of commands, all or some.")
        .documented(Group::Server, "7.0.0", "O(N), N being the number of commands")
        .tips(UNORDERED)
        .arguments(&[Argument::one_of(
            "filterby",
            &[
                Argument::string("module-name").token("MODULE"),
                Argument::string("category").token("ACLCAT"),
                Argument::new("pattern", ArgumentKind::Pattern).token("PATTERN"),
            ],
        )
        .token("FILTERBY")
        .optional()]),
];

const fn subcommand(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).flags(LOADING_STALE).also_in(Categories::CONNECTION)
}
