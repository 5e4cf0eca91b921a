//! Commands that nodes send to each other.

pub(super) mod peer_commands;
pub(super) mod rejected_peers;
mod slow_deltas;
pub(super) mod specs;
pub(super) mod value_transfer;
