//! Commands that nodes send to each other.

pub(super) mod needed_values;
pub(in crate::command) mod peer_commands;
pub(in crate::command) mod rejected_peers;
mod slow_deltas;
pub(in crate::command) mod specs;
pub(in crate::command) mod value_transfer;
