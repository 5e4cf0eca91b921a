//! Commands: from a client's request to its reply.
//!
//! A command never sees a socket. It gets a request, and either appends its reply to the [`RequestBatch`] or queues
//! operations from whose outcomes the reply is made; then it says how the session continues. A request is first
//! resolved against the [`catalog::table`], which checks name, subcommand and number of arguments. Its arguments are parsed by
//! [`integer`], [`data::key::expiry`] and [`glob`](crate::util::glob). Any mistake in it becomes a [`errors::CommandError`] with exactly the text of
//! Redis, since client libraries match on it. COMMAND and HELP are served from the same table by [`catalog::introspect`] and
//! [`catalog::help`], so they cannot disagree with the commands that exist.
//!
//! Each family of commands has a folder with its specifications (`specs.rs`) and the code that serves it. A
//! specification names at most a handler, a plain function of values. Whatever needs the node or the connection has an
//! arm in `request/dispatch.rs`, so the table depends on none of that code, and all of it may use the table.

mod admin;
pub mod catalog;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod data;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod errors;
pub mod integer;
mod limits;
mod pattern;
mod request;
mod server;
mod services;
#[cfg(test)]
mod testing;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use self::{
    admin::acl::{Users, UsersError},
    admin::client::kill_token::KillToken,
    admin::client::pause::{Pause, PauseScope},
    admin::client::registry::{Client, ClientInfo, Clients},
    admin::client::state::{ReplyMode, SessionState},
    admin::config::runtime_config::RuntimeConfig,
    admin::config::settings_table::SettingsFileError,
    admin::metrics::{Metrics, SlowLog, Statistics},
    admin::report_exchange::ReportExchange,
    data::{collections, key},
    request::batch::RequestBatch,
    request::batch::quorum_errors::reply_of,
    request::batch::reply_writer::LargeValue,
    request::internal::rejected_peers::RejectedPeers,
    request::updates::{Commands, parse_update, run_in_order},
    server::{Server, ServerOptions},
    services::blocking::{BlockedClients, wake_clients},
    services::named_table::TableFileError,
    services::pubsub::subscriber::SubscriptionCounts,
    services::scripting::barrier::Barriers,
    services::scripting::functions::Libraries,
};

pub(crate) use admin::acl::{confirm_peer, replicate_users};
pub(crate) use admin::activity::advance_activity;
pub(crate) use admin::backup_state::is_restored;
pub(crate) use admin::client::commands::printable;
pub(crate) use admin::client::connection::{REDIS_VERSION, parse_protocol, write_pong};
pub(crate) use admin::client::eviction::evict_clients;
pub(crate) use admin::client::memory::{ClientCharge, Purpose};
pub(crate) use admin::client::monitor::stop as stop_monitoring;
pub(crate) use admin::client::remote_tracking::track_remote_keys;
pub(crate) use admin::client::tracked_commands::settle_own_writes;
pub(crate) use admin::cluster::{hex_node_id, is_wildcard, split_address};
pub(crate) use admin::config::cluster_settings::{load_settings, replicate_settings, storage_settings};
pub(crate) use admin::config::eviction_policy::ClusterPolicy;
pub(crate) use admin::config::live_settings::{apply_settings, on_log_level, use_encodings};
pub(crate) use admin::metrics::OpsPerSecond;
pub(crate) use admin::metrics::Pressure;
pub(crate) use admin::metrics::error_code;
pub(crate) use admin::persistence::sync::RdbStream;
pub(crate) use admin::ready::{not_preferred_reason, not_ready_reason};
pub(crate) use admin::slowlog::{Served, first_key, log_slow};
pub(crate) use data::key::wait::wait;
pub(crate) use request::context::{Flow, WaitRequest};
pub(crate) use request::deferred::{DeferredCommand, DeferredContext};
pub(crate) use request::dispatch::{Invocation, dispatch};
pub(crate) use request::joined::{serve_joined, serve_searches};
pub(crate) use request::strict_reads::read_strictly;
pub(crate) use request::updates::{LONG_RUN, run_batch, run_chain};
pub(crate) use services::blocking::{
    BlockingCommand, let_blocked_clients_go_first, may_follow_blocking, serve_blocking,
};
pub(crate) use services::capture::expire_captures;
pub(crate) use services::notifications::start_notifications;
pub(crate) use services::pubsub::in_order::{messages_with_updates, publish_rest, run_with_messages};
pub(crate) use services::pubsub::output::append_messages;
pub(crate) use services::pubsub::subscriber::Subscriber;
pub(crate) use services::pubsub::unsubscribe_from_all;
pub(crate) use services::scripting::functions::replication::replicate_functions;
pub(crate) use services::search::{load_indexes, maintain_indexes};
pub(crate) use services::tags::{follow_rules, holding};

/// Deprecated: use `ringkv::glob`.
#[deprecated = "use `ringkv::glob`"]
pub mod glob {
    pub use crate::util::glob::*;
}

/// Deprecated: use [`crate::command::catalog::table`].
#[deprecated = "use `ringkv::command::catalog::table`"]
pub mod table {
    pub use crate::command::catalog::table::*;
}
