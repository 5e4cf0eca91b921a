//! How two nodes begin to talk: who they are, what they support, and whether they belong together.

pub(super) mod announcement;
pub(super) mod dialback;
pub(super) mod handshake;
pub(super) mod hello;
pub(super) mod hello_reply;
pub(super) mod history;
pub(super) mod horizons;
pub(super) mod secret_proof;
