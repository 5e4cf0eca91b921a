//! Commands for operators: the state of the node and of the cluster, and their settings.

pub(super) mod activity;
pub(super) mod audit;
pub(super) mod backup_state;
pub(super) mod cluster;
pub(super) mod cluster_settings;
pub(super) mod config_get;
pub(super) mod config_set;
pub(super) mod eviction_policy;
pub(super) mod info;
pub(super) mod latency;
pub(super) mod live_settings;
pub(super) mod membership;
pub(super) mod persistence;
mod process;
pub(super) mod ready;
pub(super) mod report_exchange;
pub(super) mod runtime_config;
pub(super) mod sentinel;
mod settings_change;
mod settings_loss;
pub(super) mod settings_table;
mod settings_trial;
pub(super) mod slowlog;
pub(super) mod specs;
