//! Commands on the order of elements: SORT.

use crate::command::spec::CommandSpec;

pub(in crate::command) const COMMANDS: &[CommandSpec] = &[];
