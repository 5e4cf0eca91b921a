//! Users and their permissions, with the rules of Redis' access control lists.
//!
//! A [`User`](user::User) is an immutable value. [`Users`] holds the current ones, and `replication.rs` keeps them equal
//! on all nodes. A connection keeps its user in a [`Login`], and its session compares one number per batch to see whether
//! that is still current. The commands of a user who may do everything are not checked at all.

mod change;
mod command_rules;
pub(crate) mod commands;
pub(crate) mod edits;
mod file;
mod former_password;
mod log;
mod login;
mod peers;
mod permissions;
mod replication;
mod rule;
mod selector;
mod session;
mod shortcuts;
pub(crate) mod specs;
#[cfg(test)]
mod tests;
mod user;
mod users;

pub(crate) use login::Login;
pub(crate) use peers::PeerClaim;
pub use peers::confirm_peer;
pub(crate) use peers::{check_claim, needs_dialback};
pub(crate) use permissions::Permissions;
pub use replication::replicate_users;
pub(crate) use replication::{ask_for_users, serve_peer, show_to_peer};
pub(crate) use session::{accepts_password, allows, authenticate, check, check_again, check_index, log_out, require};
pub use users::{Users, UsersError};

/// The user of a connection that has not named another one.
pub(crate) const DEFAULT_USER: &[u8] = b"default";
