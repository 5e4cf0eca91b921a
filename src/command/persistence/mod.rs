//! Commands about the disk.

use crate::command::spec::CommandSpec;

pub(in crate::command) const COMMANDS: &[CommandSpec] = &[];
