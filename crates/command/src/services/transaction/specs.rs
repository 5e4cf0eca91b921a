//! The specifications of the commands of transactions.

use crate::catalog::spec::{Argument, Categories, CommandId, CommandSpec, Flags, Group, KeySpec};

const ALWAYS: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);
const FAST: Flags = ALWAYS.union(Flags::FAST).union(Flags::ALLOW_BUSY);

pub(crate) const COMMANDS: &[CommandSpec] = &[
    command(CommandId::Multi, "multi", 1, "1.2.0", "Begins a transaction: commands are queued until EXEC.").flags(FAST),
    command(CommandId::Exec, "exec", 1, "1.2.0", "Carries out the queued commands, unless a watched key has changed.")
        .documented(Group::Transactions, "1.2.0", "That of the queued commands together")
        .flags(ALWAYS.union(Flags::SKIP_SLOWLOG)),
    command(CommandId::Discard, "discard", 1, "2.0.0", "Ends a transaction without carrying out its commands.")
        .documented(Group::Transactions, "2.0.0", "O(N) for N queued commands")
        .flags(FAST),
    command(
        CommandId::Watch,
        "watch",
        -2,
        "2.2.0",
        "Makes the next EXEC do nothing if one of these keys changes before.",
    )
    .documented(Group::Transactions, "2.2.0", "O(1) for each key")
    .flags(FAST)
    .keys(KeySpec::every(1, &["RO"]))
    .arguments(&[Argument::key().multiple()]),
    command(CommandId::Unwatch, "unwatch", 1, "2.2.0", "Stops watching all keys.").flags(FAST),
];

const fn command(
    id: CommandId,
    name: &'static str,
    arity: i8,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Transactions, since, "O(1)")
        .also_in(Categories::TRANSACTION)
}
