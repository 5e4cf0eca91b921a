//! Commands that nodes send to each other.

pub(super) mod needed_values;
pub(crate) mod peer_commands;
pub(crate) mod rejected_peers;
mod slow_deltas;
pub(crate) mod specs;
pub(crate) mod value_transfer;
