//! Commands: from a client's request to its reply.
//!
//! A command never sees a socket. It gets a request, and either appends its reply to the [`RequestBatch`] or queues
//! operations from whose outcomes the reply is made; then it says how the session continues. A request is first
//! resolved against the [`table`], which checks name, subcommand and number of arguments. Its arguments are parsed by
//! [`integer`], [`expiry`] and [`glob`]. Any mistake in it becomes a [`errors::CommandError`] with exactly the text of
//! Redis, since client libraries match on it. COMMAND and HELP are served from the same table by [`introspect`] and
//! [`help`], so they cannot disagree with the commands that exist.

mod acl;
mod argument;
mod batch;
mod bitfield;
mod bits;
mod blocking;
mod client_commands;
mod client_registry;
mod cluster;
pub mod collections;
mod command_docs;
mod config_get;
mod config_set;
mod connection;
mod control;
mod cursor;
mod databases;
mod deferred;
mod dispatch;
pub mod errors;
pub mod expiry;
mod frame;
pub mod help;
mod info;
pub mod integer;
pub mod introspect;
mod keyspace;
mod kill_token;
#[cfg(test)]
mod large_tests;
mod latency;
mod lcs;
mod long_double;
mod membership;
mod metrics;
mod monitor;
mod notifications;
mod objects;
mod pause;
mod peer_commands;
mod persistence;
mod pubsub;
mod query;
mod read_query;
mod read_window;
mod read_your_writes;
mod ready;
mod recent_updates;
mod rejected_peers;
mod rename;
mod reply_writer;
mod runtime_config;
mod scan;
mod scripting;
mod server;
mod slowlog;
pub mod spec;
mod specs;
pub mod table;
#[cfg(test)]
mod testing;
mod tls_settings;
mod tracking;
mod transaction;
mod unsupported;
mod updates;
mod value_query;
mod value_transfer;
mod wait;

use crate::glob;

pub use acl::{Users, UsersError};
pub use batch::RequestBatch;
pub use blocking::{Blocked, wake_clients};
pub use client_registry::{Client, ClientInfo, Clients};
pub use connection::SessionState;
pub use control::ReplyMode;
pub use kill_token::KillToken;
pub use metrics::{Metrics, SlowLog};
pub use pause::{Pause, PauseScope};
pub use pubsub::SubscriptionCounts;
pub use rejected_peers::RejectedPeers;
pub use reply_writer::LargeValue;
pub use runtime_config::RuntimeConfig;
pub use server::{Server, Statistics};
pub use updates::parse_update;

pub(crate) use acl::replicate_users;
pub(crate) use blocking::{BlockingCommand, serve_blocking};
pub(crate) use deferred::{DeferredCommand, run_deferred};
pub(crate) use dispatch::{Flow, Invocation, dispatch};
pub(crate) use metrics::OpsPerSecond;
pub(crate) use monitor::stop as stop_monitoring;
pub(crate) use notifications::start_notifications;
pub(crate) use pubsub::unsubscribe_from_all;
pub(crate) use ready::not_ready_reason;
pub(crate) use slowlog::log_if_slow;
pub(crate) use wait::{WaitRequest, wait};
