//! Finds out whether a cluster can take a route, before anything is locked, deleted or written.
//!
//! It goes by the keys in the files, and by the settings and rules that the cluster is going to have. So it needs no figures from
//! the cluster that was backed up, and holds for the backups of all releases.

mod definitions;
mod keys;
mod permissions;

use super::arguments::Filling;
use super::position::Position;
use super::rules;
use super::settings::{self, Settings};
use crate::Failure;
use crate::transfer::backup::moments::groups::Group;
use crate::transfer::backup::moments::route::Route;
use crate::transfer::backup::setup::{Setup, rules_of};
use crate::transfer::client::{Client, Target};
use crate::transfer::failure;
use crate::transfer::index_size::IndexSize;
use crate::transfer::loader::Limits;
use crate::transfer::nodes::NodeInfo;
use crate::transfer::progress::Warnings;
use crate::transfer::room::{Forecast, PresentKeys};
pub(super) use definitions::require_none_is_lost;
use ringkv_base::config::{LoadedConfig, Setting, Source};
use ringkv_command::use_encodings;

use keys::Keys;
use permissions::{CLUSTER_SET, CONFIG_SET, KeyPermissions};

/// The checks of one command. A standby has many routes.
pub(super) struct Check<'a> {
    /// It has the addresses of all members.
    target: Target,
    filling: Filling,
    warnings: &'a Warnings,
    /// What is known of the user since the last failure.
    permissions: Option<KeyPermissions>,
}

impl<'a> Check<'a> {
    pub(super) fn new(target: &Target, filling: Filling, warnings: &'a Warnings) -> Result<Self, Failure> {
        Ok(Self { target: target.with_members()?, filling, warnings, permissions: None })
    }

    /// Fails with the reason if the cluster cannot take `route` from its `position`.
    pub(super) fn run(&mut self, cluster: &mut Client, route: &Route, position: &Position) -> Result<(), Failure> {
        let mut permissions = self.permissions.take().map_or_else(|| KeyPermissions::of(cluster), Ok)?;
        let nodes = NodeInfo::of_all(&self.target)?;
        let planned = match self.setup_of(route) {
            Some(setup) => planned_settings(cluster, setup, position)?,
            None => Settings::new(),
        };
        let config = config_with(&nodes, &planned);
        // The files are decoded as the nodes are going to keep their values.
        use_encodings(config.server.clone());
        let limits = limits_with(cluster, &config, &planned)?;
        definitions::check(cluster, route, (&permissions, limits))?;
        let cold_bytes_max = planned.contains_key("cold_bytes_max").then_some(config.server.cold_bytes_max);
        let forecast = self.empty_forecast(cluster, (route, position), &nodes, cold_bytes_max)?;
        let adds_databases = planned.contains_key("databases");
        let keys = Keys { cluster, limits, adds_databases, permissions: &mut permissions };
        let shortages = keys.check(Group::whole(route), forecast.as_ref())?;
        self.permissions = Some(permissions);
        self.require_room(&shortages)
    }

    /// The users, settings and rules that a route brings.
    fn setup_of<'r>(&self, route: &'r Route) -> Option<&'r Setup> {
        if self.filling.with_setup { route.definitions.as_ref()?.setup.as_ref() } else { None }
    }

    /// The nodes as they are going to be when the first key is written. `None` if their room is not checked.
    fn empty_forecast(
        &self,
        cluster: &mut Client,
        (route, position): (&Route, &Position),
        nodes: &[NodeInfo],
        cold_bytes_max: Option<u64>,
    ) -> Result<Option<Forecast>, Failure> {
        let forecast = match route.base.as_ref().and(route.definitions.as_ref()) {
            Some(definitions) => {
                let wanted = self.setup_of(route).and_then(|setup| setup.hash_tags.as_ref());
                let rules = rules::expected(cluster, wanted, position.own_tags.clone())?;
                let indexes = IndexSize::of_all(&definitions.indexes);
                Forecast::new(nodes, PresentKeys::AreIgnored, (rules, cold_bytes_max), indexes)
            }
            // A full cache is always at its limit, and so is its standby. That reports what it evicts.
            None if nodes.iter().any(NodeInfo::evicts) => return Ok(None),
            None => {
                // Without the lock, it cannot be asked which of its keys are replaced.
                let present = if cluster.has_restore_token() { PresentKeys::Stay } else { PresentKeys::AreIgnored };
                Forecast::new(nodes, present, (rules_of(cluster)?, cold_bytes_max), Vec::new())
            }
        };
        if forecast.is_none() {
            self.warnings.add(
                "it is unknown whether the backup fits, since the nodes have not told their ring and their memory",
            );
        }
        Ok(forecast)
    }

    fn require_room(&self, shortages: &[String]) -> Result<(), Failure> {
        if shortages.is_empty() {
            return Ok(());
        } else if self.filling.ignores_room {
            self.warnings.add("the backup does not fit into the cluster, so keys may be refused or evicted");
            return Ok(());
        }
        Err(failure(format!(
            "the backup does not fit into the cluster:\n  {}\nRaise maxmemory or cold_bytes_max with `ringkv set`, or use more or larger nodes. To try nevertheless, add --anyway.",
            shortages.join("\n  ")
        )))
    }
}

/// The settings of a backup that the cluster is going to get before the keys, with their values.
fn planned_settings(cluster: &mut Client, backup: &Setup, position: &Position) -> Result<Settings, Failure> {
    let planned = settings::before_keys(cluster, backup, position.own.as_ref())?;
    let may_set = planned.is_empty() || permissions::lacking(cluster, &[CLUSTER_SET, CONFIG_SET])?.is_empty();
    Ok(if may_set { planned } else { Settings::new() })
}

/// The settings of the first of these nodes after the `planned` changes. Those that it does not tell have their defaults.
fn config_with(nodes: &[NodeInfo], planned: &Settings) -> LoadedConfig {
    let mut config = LoadedConfig::default();
    for setting in Setting::all().filter(|setting| setting.is_mutable()) {
        let present = nodes.first().and_then(|node| node.report.settings.value(setting.key));
        let next = planned.get(setting.key).map(String::as_str);
        for value in present.into_iter().chain(next) {
            let mut changed = config.clone();
            // The nodes refuse a value that is not legal, too, and keep the one that they have.
            if setting.set(&mut changed, value.as_bytes(), Source::Command).is_ok() {
                config = changed;
            }
        }
    }
    config
}

/// The limits that the cluster is going to have while it gets the keys.
fn limits_with(cluster: &mut Client, config: &LoadedConfig, planned: &Settings) -> Result<Limits, Failure> {
    let mut limits = Limits::of(cluster)?;
    if planned.contains_key("databases") {
        limits.databases = config.server.databases.into();
    }
    if planned.contains_key("max_value_bytes") {
        limits.value_bytes_max = config.server.max_value_bytes;
    }
    let request_bytes_max = usize::try_from(config.server.client_query_buffer_limit).unwrap_or(usize::MAX);
    limits.value_bytes_max = limits.value_bytes_max.min(request_bytes_max);
    Ok(limits)
}
