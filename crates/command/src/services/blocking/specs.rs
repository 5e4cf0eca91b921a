//! The specification of the command by which nodes keep wait queues. Blocking commands have theirs with their data
//! types.

use crate::catalog::spec::{CommandId, CommandSpec, Flags, Group};

pub(crate) const COMMANDS: &[CommandSpec] =
    &[CommandSpec::new(CommandId::RBlock, "rblock", -3, "Adds a client to a wait queue, removes it, or wakes it.")
        .documented(Group::Internal, "0.1.0", "O(1)")
        .flags(Flags::INTERNAL)];
