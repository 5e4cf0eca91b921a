//! The settings of a running node and of its cluster, and the commands that change them.

pub(in crate::command) mod cluster_settings;
pub(in crate::command) mod config_get;
pub(in crate::command) mod config_set;
pub(in crate::command) mod eviction_policy;
pub(in crate::command) mod live_settings;
pub(in crate::command) mod runtime_config;
mod safeguards;
mod settings_change;
mod settings_loss;
pub(in crate::command) mod settings_table;
pub(super) mod settings_trial;
