//! Commands: from a client's request to its reply.
//!
//! A command never sees a socket. It gets a request, and either appends its reply to the [`RequestBatch`] or queues
//! operations from whose outcomes the reply is made; then it says how the session continues. A request is first
//! resolved against the [`catalog::table`], which checks name, subcommand and number of arguments. Its arguments are parsed by
//! [`integer`], [`key::expiry`] and [`crate::util::glob`]. Any mistake in it becomes a [`errors::CommandError`] with exactly the text of
//! Redis, since client libraries match on it. COMMAND and HELP are served from the same table by [`catalog::introspect`] and
//! [`catalog::help`], so they cannot disagree with the commands that exist.
//!
//! Each family of commands has a folder with its specifications (`specs.rs`) and the code that serves it. A
//! specification names at most a handler, a plain function of values. Whatever needs the node or the connection has an
//! arm in `dispatch.rs`, so the table depends on none of that code, and all of it may use the table.

mod acl;
mod admin;
mod admission;
mod batch;
mod blocking;
mod capture;
pub mod catalog;
mod client;
pub mod collections;
mod context;
mod deferred;
mod dispatch;
pub mod errors;
pub mod integer;
mod internal;
pub mod key;
#[cfg(test)]
mod large_tests;
mod limits;
mod metrics;
mod node_commands;
mod notifications;
mod pattern;
mod pubsub;
mod query;
mod scripting;
mod server;
mod strict_reads;
mod string;
#[cfg(test)]
mod testing;
mod transaction;
mod updates;
mod work;

pub use crate::deprecated::command::*;
pub use acl::{Users, UsersError};
pub use admin::report_exchange::ReportExchange;
pub use admin::runtime_config::RuntimeConfig;
pub use admin::settings_table::SettingsFileError;
pub use batch::RequestBatch;
pub use batch::reply_writer::LargeValue;
pub use blocking::{BlockedClients, wake_clients};
pub use client::kill_token::KillToken;
pub use client::pause::{Pause, PauseScope};
pub use client::registry::{Client, ClientInfo, Clients};
pub use client::state::{ReplyMode, SessionState};
pub use internal::rejected_peers::RejectedPeers;
pub use metrics::{Metrics, SlowLog, Statistics};
pub use pubsub::subscriber::SubscriptionCounts;
pub use scripting::barrier::Barriers;
pub use scripting::functions::{Libraries, LibrariesError};
pub use server::{Server, ServerOptions};
pub use updates::{Commands, parse_update, reply_of, run_in_order};

pub(crate) use acl::{confirm_peer, replicate_users};
pub(crate) use admin::cluster::{hex_node_id, is_wildcard, split_address};
pub(crate) use admin::cluster_settings::{disk_settings, load_settings, replicate_settings};
pub(crate) use admin::live_settings::{apply_settings, on_log_level};
pub(crate) use admin::persistence::sync::RdbStream;
pub(crate) use admin::ready::not_ready_reason;
pub(crate) use admin::slowlog::log_if_slow;
pub(crate) use blocking::{BlockingCommand, serve_blocking};
pub(crate) use capture::expire_captures;
pub(crate) use client::commands::printable;
pub(crate) use client::connection::{REDIS_VERSION, parse_protocol, write_pong};
pub(crate) use client::eviction::evict_clients;
pub(crate) use client::memory::ClientCharge;
pub(crate) use client::monitor::stop as stop_monitoring;
pub(crate) use client::remote_tracking::track_remote_keys;
pub(crate) use client::tracked_commands::settle_own_writes;
pub(crate) use context::{Flow, WaitRequest};
pub(crate) use deferred::{DeferredCommand, DeferredContext};
pub(crate) use dispatch::{Invocation, dispatch};
pub(crate) use key::wait::wait;
pub(crate) use metrics::OpsPerSecond;
pub(crate) use notifications::start_notifications;
pub(crate) use pubsub::output::append_messages;
pub(crate) use pubsub::subscriber::Subscriber;
pub(crate) use pubsub::unsubscribe_from_all;
pub(crate) use scripting::functions::replication::replicate_functions;
pub(crate) use strict_reads::read_strictly;
pub(crate) use updates::{LONG_RUN, run_batch};
