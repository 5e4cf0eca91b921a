//! SHUTDOWN and QUORUM.

use crate::command::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Flags, Group};

const LOADING_STALE: Flags = Flags::LOADING.union(Flags::STALE);
const NOSCRIPT: Flags = LOADING_STALE.union(Flags::NOSCRIPT);
const ADMIN: Flags = NOSCRIPT.union(Flags::ADMIN);

pub(super) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Shutdown, "shutdown", -1, "Stops this node in order; the others go on.")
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
        Argument::new("replicas", ArgumentKind::Integer).token("READ").optional(),
        Argument::new("replicas", ArgumentKind::Integer).token("WRITE").optional(),
    ]),
];
