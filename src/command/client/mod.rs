//! Clients and their connections: what a session remembers, and the commands about it.

pub(super) mod commands;
pub(super) mod connection;
pub(super) mod control;
mod delayed_invalidations;
pub(super) mod eviction;
mod filter;
pub(super) mod kill_token;
pub(super) mod memory;
pub(super) mod monitor;
pub(super) mod own_writes;
pub(super) mod pause;
mod paused_requests;
mod progress;
pub(super) mod redirect;
pub(super) mod registry;
pub(super) mod remote_tracking;
pub(super) mod share;
pub(super) mod specs;
pub(super) mod state;
pub(super) mod tracked_commands;
pub(super) mod tracking;
pub(super) mod tracking_options;
pub(super) mod view;
