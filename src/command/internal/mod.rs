//! Commands that nodes send to each other.

pub(super) mod peer_commands;
pub(super) mod rejected_peers;
pub(super) mod specs;
pub(super) mod value_transfer;
