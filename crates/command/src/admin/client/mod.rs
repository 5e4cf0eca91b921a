//! Clients and their connections: what a session remembers, and the commands about it.

pub(crate) mod commands;
pub(crate) mod connection;
pub(crate) mod control;
mod delayed_invalidations;
pub(crate) mod eviction;
mod filter;
pub(crate) mod held_values;
mod input_turns;
pub(crate) mod kill_token;
pub(crate) mod memory;
pub(crate) mod monitor;
pub(crate) mod own_writes;
pub(crate) mod pause;
mod paused_requests;
pub(crate) mod progress;
pub(crate) mod redirect;
pub(crate) mod registry;
pub(crate) mod remote_tracking;
pub(crate) mod share;
pub(in crate::admin) mod shared_pause;
pub(crate) mod specs;
pub(crate) mod state;
pub(crate) mod tracked_commands;
pub(crate) mod tracking;
pub(crate) mod tracking_options;
pub(crate) mod view;
