//! Commands for operators: the state of the node and of the cluster, their settings, users, clients and metrics.

pub(super) mod acl;
pub(super) mod activity;
pub(super) mod audit;
pub(super) mod backup_state;
pub(super) mod client;
pub(super) mod cluster;
pub(super) mod config;
pub(super) mod info;
pub(super) mod latency;
mod lock_keeper;
pub(super) mod membership;
pub(super) mod metrics;
pub(super) mod persistence;
mod process;
pub(super) mod ready;
pub(super) mod report_exchange;
mod restore_lock;
pub(super) mod sentinel;
mod shared_tables;
pub(super) mod slowlog;
pub(super) mod specs;
pub(crate) mod standby;
