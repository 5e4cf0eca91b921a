//! Commands on sorted sets.

use crate::command::spec::CommandSpec;

pub(in crate::command) const COMMANDS: &[CommandSpec] = &[];
