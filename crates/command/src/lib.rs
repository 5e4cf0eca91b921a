//! Commands: from a client's request to its reply.
//!
//! A command never sees a socket. It gets a request, and either appends its reply to the [`RequestBatch`] or queues
//! operations from whose outcomes the reply is made; then it says how the session continues. A request is first
//! resolved against the [`catalog::table`], which checks name, subcommand and number of arguments. Its arguments are parsed by
//! [`integer`], `data::key::expiry` and [`glob`](ringkv_base::util::glob). Any mistake in it becomes a [`errors::CommandError`] with exactly the text of
//! Redis, since client libraries match on it. COMMAND and HELP are served from the same table by [`catalog::introspect`] and
//! [`catalog::help`], so they cannot disagree with the commands that exist.
//!
//! Each family of commands has a folder with its specifications (`specs.rs`) and the code that serves it. A
//! specification names at most a handler, a plain function of values. Whatever needs the node or the connection has an
//! arm in `request/dispatch.rs`, so the table depends on none of that code, and all of it may use the table.
//!
//! # Boundaries
//!
//! This crate knows the syntax, permissions and replies of each command, and the state that commands leave in a
//! connection. It must not know sockets, HTTP or the command line. It leaves quorums to the coordinator.
//!
//! # Invariants
//!
//! * The replies of a connection are in the order of its requests.
//! * A handler changes nothing but its own result, so the coordinator may run it again after a conflict.
//! * Passwords and the secret are shown to no client and in no log.

mod admin;
pub mod catalog;
pub mod data;
pub mod errors;
pub mod integer;
mod limits;
mod pattern;
mod request;
mod server;
mod services;
#[cfg(test)]
mod testing;

pub use admin::acl::{Users, UsersError, confirm_peer, replicate_users};
pub use admin::activity::advance_activity;
pub use admin::backup_state::is_restored;
pub use admin::client::commands::printable;
pub use admin::client::connection::{parse_protocol, write_pong};
pub use admin::client::eviction::evict_clients;
pub use admin::client::held_values::ValueHold;
pub use admin::client::kill_token::KillToken;
pub use admin::client::memory::{ClientCharge, Purpose};
pub use admin::client::monitor::stop as stop_monitoring;
pub use admin::client::pause::PauseScope;
pub use admin::client::registry::{Client, ClientInfo};
pub use admin::client::remote_tracking::track_remote_keys;
pub use admin::client::state::{ReplyMode, SessionState, SyncOptions};
pub use admin::client::tracked_commands::settle_own_writes;
pub use admin::cluster::{hex_node_id, is_wildcard, split_address};
pub use admin::config::cluster_settings::{load_settings, replicate_settings, storage_settings};
pub use admin::config::eviction_policy::ClusterPolicy;
pub use admin::config::live_settings::{apply_settings, on_log_level, use_encodings};
pub use admin::config::runtime_config::RuntimeConfig;
pub use admin::config::settings_table::SettingsFileError;
pub use admin::metrics::OpsPerSecond;
pub use admin::metrics::Pressure;
pub use admin::metrics::Statistics;
pub use admin::metrics::error_code;
pub use admin::persistence::sync::RdbStream;
pub use admin::ready::{not_preferred_reason, not_ready_reason};
pub use admin::report_exchange::ReportExchange;
pub use admin::slowlog::{Served, first_key, log_slow};
pub use data::key::wait::wait;
pub use request::batch::RequestBatch;
pub use request::batch::large_values::{LargeContent, LargeValue, Pieces};
pub use request::batch::plan::{Plan, Stages};
pub use request::batch::quorum_errors::reply_of;
pub use request::context::{Flow, Obstacle, WaitRequest};
pub use request::deferred::{DeferredCommand, DeferredContext};
pub use request::dispatch::{Invocation, dispatch};
pub use request::joined::{serve_joined, serve_searches};
pub use request::stages::{Caller, StageResults, Start};
pub use request::strict_reads::read_strictly;
pub use request::updates::{Commands, parse_update, run_in_order};
pub use server::{Server, ServerOptions};
pub use services::blocking::wake_clients;
pub use services::blocking::{BlockingCommand, ServedKeys, await_blocked_clients, may_follow_blocking, serve_blocking};
pub use services::capture::expire_captures;
pub use services::named_table::TableFileError;
pub use services::notifications::{NamedKeys, start_notifications};
pub use services::pubsub::output::append_messages;
pub use services::pubsub::subscriber::Subscriber;
pub use services::pubsub::unsubscribe_from_all;
pub use services::scripting::functions::Libraries;
pub use services::scripting::functions::replication::replicate_functions;
pub use services::search::{load_indexes, maintain_indexes};
pub use services::tags::{follow_rules, holding};
