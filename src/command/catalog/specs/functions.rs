//! The specifications of the subcommands of FUNCTION.

use crate::command::catalog::spec::{Categories, CommandId, CommandSpec, Flags, Group};

pub(super) const COMMANDS: &[CommandSpec] = &[CommandSpec::new(
    CommandId::Function,
    "function",
    -2,
    "Groups the commands on functions, which cannot be loaded.",
)
.documented(Group::Scripting, "7.0.0", "O(1)")
.subcommands(&[
    subcommand(CommandId::FunctionFlush, "function|flush", -2, "Deletes all functions; there are none.")
        .flags(Flags::WRITE.union(Flags::NOSCRIPT)),
    subcommand(CommandId::FunctionHelp, "function|help", 2, "Lists the subcommands.")
        .flags(Flags::LOADING.union(Flags::STALE)),
    subcommand(CommandId::FunctionList, "function|list", -2, "Lists the libraries of functions; there are none.")
        .flags(Flags::NOSCRIPT),
])];

const fn subcommand(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Scripting, "7.0.0", "O(1)")
        .also_in(Categories::SCRIPTING)
}
