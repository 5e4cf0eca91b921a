//! Clients and their connections: what a session remembers, and the commands about it.

pub(super) mod client_commands;
pub(super) mod client_registry;
pub(super) mod connection;
pub(super) mod control;
pub(super) mod kill_token;
pub(super) mod monitor;
pub(super) mod pause;
pub(super) mod specs;
pub(super) mod state;
pub(super) mod tracking;
pub(super) mod tracking_options;
