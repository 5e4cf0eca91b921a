//! Clients and their connections: what a session remembers, and the commands about it.

pub(in crate::command) mod commands;
pub(in crate::command) mod connection;
pub(in crate::command) mod control;
mod delayed_invalidations;
pub(in crate::command) mod eviction;
mod filter;
mod input_turns;
pub(in crate::command) mod kill_token;
pub(in crate::command) mod memory;
pub(in crate::command) mod monitor;
pub(in crate::command) mod own_writes;
pub(in crate::command) mod pause;
mod paused_requests;
pub(in crate::command) mod progress;
pub(in crate::command) mod redirect;
pub(in crate::command) mod registry;
pub(in crate::command) mod remote_tracking;
pub(in crate::command) mod share;
pub(in crate::command) mod specs;
pub(in crate::command) mod state;
pub(in crate::command) mod tracked_commands;
pub(in crate::command) mod tracking;
pub(in crate::command) mod tracking_options;
pub(in crate::command) mod view;
