//! The path of every request: its admission, its dispatch, its batch, and its route as a query or an update.

pub(super) mod admission;
pub(super) mod batch;
mod cold_admission;
pub(super) mod cold_values;
pub(super) mod context;
pub(super) mod deferred;
pub(super) mod dispatch;
pub(super) mod internal;
pub(super) mod joined;
#[cfg(test)]
mod large_tests;
pub(super) mod node_commands;
pub(super) mod query;
pub(crate) mod reserve;
pub(super) mod stages;
pub(crate) mod streaming;
pub(super) mod strict_reads;
pub(super) mod updates;
pub(super) mod work;
