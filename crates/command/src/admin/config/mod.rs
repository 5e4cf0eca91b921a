//! The settings of a running node and of its cluster, and the commands that change them.

pub(crate) mod cluster_settings;
pub(crate) mod config_get;
pub(crate) mod config_set;
pub(crate) mod eviction_policy;
pub(crate) mod live_settings;
pub(crate) mod runtime_config;
mod safeguards;
mod settings_change;
mod settings_loss;
pub(crate) mod settings_table;
pub(super) mod settings_trial;
