//! The specification of the command by which nodes share `notify-keyspace-events`.

use crate::catalog::spec::{Argument, CommandId, CommandSpec, Flags, Group};

pub(crate) const COMMANDS: &[CommandSpec] =
    &[CommandSpec::new(CommandId::RNotify, "rnotify", 3, "Merges a change of notify-keyspace-events.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(Flags::INTERNAL)
        .arguments(&[Argument::integer("time"), Argument::string("classes")])];
