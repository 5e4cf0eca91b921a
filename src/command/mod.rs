//! Commands: from a client's request to its reply.
//!
//! A command never sees a socket. It gets a request, and either appends its reply to the [`RequestBatch`] or queues
//! operations from whose outcomes the reply is made; then it says how the session continues. A request is first
//! resolved against the [`catalog::table`], which checks name, subcommand and number of arguments. Its arguments are parsed by
//! [`integer`], [`key::expiry`] and [`crate::glob`]. Any mistake in it becomes a [`errors::CommandError`] with exactly the text of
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
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod collections;
mod context;
mod deferred;
mod dispatch;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod errors;
pub mod integer;
mod internal;
mod joined;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod key;
#[cfg(test)]
mod large_tests;
mod limits;
mod metrics;
mod named_table;
mod node_commands;
mod notifications;
mod pattern;
mod pubsub;
mod query;
mod scripting;
mod search;
mod server;
mod strict_reads;
mod string;
#[cfg(test)]
mod testing;
mod transaction;
mod updates;
mod work;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use self::{
    acl::{Users, UsersError},
    admin::report_exchange::ReportExchange,
    admin::runtime_config::RuntimeConfig,
    admin::settings_table::SettingsFileError,
    batch::RequestBatch,
    batch::quorum_errors::reply_of,
    batch::reply_writer::LargeValue,
    blocking::{BlockedClients, wake_clients},
    client::kill_token::KillToken,
    client::pause::{Pause, PauseScope},
    client::registry::{Client, ClientInfo, Clients},
    client::state::{ReplyMode, SessionState},
    internal::rejected_peers::RejectedPeers,
    metrics::{Metrics, SlowLog, Statistics},
    named_table::TableFileError,
    pubsub::subscriber::SubscriptionCounts,
    scripting::barrier::Barriers,
    scripting::functions::Libraries,
    server::{Server, ServerOptions},
    updates::{Commands, parse_update, run_in_order},
};
pub use crate::deprecated::command::*;

pub(crate) use acl::{confirm_peer, replicate_users};
pub(crate) use admin::activity::advance_activity;
pub(crate) use admin::backup_state::is_restored;
pub(crate) use admin::cluster::{hex_node_id, is_wildcard, split_address};
pub(crate) use admin::cluster_settings::{disk_settings, load_settings, replicate_settings};
pub(crate) use admin::eviction_policy::ClusterPolicy;
pub(crate) use admin::live_settings::{apply_settings, on_log_level};
pub(crate) use admin::persistence::sync::RdbStream;
pub(crate) use admin::ready::not_ready_reason;
pub(crate) use admin::slowlog::{Served, first_key, log_slow};
pub(crate) use blocking::{BlockingCommand, let_blocked_clients_go_first, may_follow_blocking, serve_blocking};
pub(crate) use capture::expire_captures;
pub(crate) use client::commands::printable;
pub(crate) use client::connection::{REDIS_VERSION, parse_protocol, write_pong};
pub(crate) use client::eviction::evict_clients;
pub(crate) use client::memory::{ClientCharge, Purpose};
pub(crate) use client::monitor::stop as stop_monitoring;
pub(crate) use client::remote_tracking::track_remote_keys;
pub(crate) use client::tracked_commands::settle_own_writes;
pub(crate) use context::{Flow, WaitRequest};
pub(crate) use deferred::{DeferredCommand, DeferredContext};
pub(crate) use dispatch::{Invocation, dispatch};
pub(crate) use joined::serve_joined;
pub(crate) use key::wait::wait;
pub(crate) use metrics::OpsPerSecond;
pub(crate) use notifications::start_notifications;
pub(crate) use pubsub::in_order::{messages_with_updates, publish_rest, run_with_messages};
pub(crate) use pubsub::output::append_messages;
pub(crate) use pubsub::subscriber::Subscriber;
pub(crate) use pubsub::unsubscribe_from_all;
pub(crate) use scripting::functions::replication::replicate_functions;
pub(crate) use search::{load_indexes, maintain_indexes};
pub(crate) use strict_reads::read_strictly;
pub(crate) use updates::{LONG_RUN, run_batch, run_chain};
