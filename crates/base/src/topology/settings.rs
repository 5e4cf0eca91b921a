//! The settings that the members agree on, and what an operator may write for them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::{
    ClusterConfig, HINT_TTL_MS, MAX_CLOCK_DRIFT_MS, NumericSetting, REQUEST_TIMEOUT_MS, SYNC_TIMEOUT_MS, Secret,
    VIRTUAL_NODES, check_name, parse_move_rate,
};
use crate::hash_tags::HashTags;
use crate::ring::Overrides;

/// The times that can be set, each with its place in a configuration.
static TIMES: [(NumericSetting, TimeField); 4] = [
    (REQUEST_TIMEOUT_MS, |config| &mut config.request_timeout_ms),
    (MAX_CLOCK_DRIFT_MS, |config| &mut config.max_clock_drift_ms),
    (SYNC_TIMEOUT_MS, |config| &mut config.sync_timeout_ms),
    (HINT_TTL_MS, |config| &mut config.hint_ttl_ms),
];

type TimeField = fn(&mut ClusterConfig) -> &mut u64;

/// The N that a cluster grows to by itself if it began as one node.
const GROWN_REPLICAS: u16 = 3;

/// What comes into force with a switch, besides the members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Settings {
    /// N.
    pub replication_factor: u16,
    /// W.
    pub write_quorum: u16,
    /// R; until it is set, each node has that of its own configuration, or else the default for N and W.
    pub read_quorum: Option<u16>,
    /// The positions of each node on the ring.
    pub virtual_nodes: u32,
    /// Whether N and W grow with the members, as in a cluster that began as one node.
    pub(crate) grows: bool,
    /// N and W from before a recovery that has left too few members for them. They return with new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) full_quorum: Option<(u16, u16)>,
    /// By name, the zones of all members that keep slots, or of none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub zones: BTreeMap<String, String>,
    /// The copies that lie elsewhere than the ring says.
    #[serde(default, skip_serializing_if = "Overrides::is_empty")]
    pub overrides: Overrides,
    /// The times that outrank those of cluster.toml, by their keys there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub times: BTreeMap<String, u64>,
    /// The epoch in which the secret was asked for, unless it is that of cluster.toml.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_epoch: Option<u64>,
    /// The rules that give names a hash tag.
    #[serde(default, skip_serializing_if = "HashTags::is_empty")]
    pub hash_tags: HashTags,
    /// How often they have changed, if ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag_changes: Option<u32>,
}

/// A setting with its new value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Setting {
    /// N.
    ReplicationFactor(u16),
    /// W.
    WriteQuorum(u16),
    /// R.
    ReadQuorum(u16),
    /// The positions of each node.
    VirtualNodes(u16),
    /// A time in milliseconds, with its key in cluster.toml.
    Time(&'static str, u64),
    /// Bytes per second.
    MoveRate(u64),
    /// A member and its zone.
    Zone(String, Option<String>),
    /// The secret of the nodes.
    Secret(Secret),
}

impl Setting {
    /// Parses a setting by its key in cluster.toml or its name in CONFIG GET.
    ///
    /// # Errors
    ///
    /// What to write instead. It does not repeat the value.
    pub fn parse(name: &str, value: &str) -> Result<Self, String> {
        let count = || value.parse().map_err(|_| "write a whole number up to 65535 instead".to_owned());
        let key = name.to_ascii_lowercase().replace('-', "_");
        let setting = match key.as_str() {
            "replication_factor" => count().map(Self::ReplicationFactor),
            "write_quorum" => count().map(Self::WriteQuorum),
            "read_quorum" => count().map(Self::ReadQuorum),
            "virtual_nodes" => count().map(Self::VirtualNodes),
            "move_rate" => parse_move_rate(value).map(Self::MoveRate),
            "secret" => Secret::parse(value).map(Self::Secret),
            _ if key.starts_with("zone.") => {
                let zone = (!value.is_empty()).then(|| check_name(value).map(|()| value.to_owned()));
                zone.transpose().map(|zone| Self::Zone(name["zone.".len()..].to_owned(), zone))
            }
            _ => {
                let time = time(&key)?;
                time.parse(value).map(|millis| Self::Time(time.key, millis))
            }
        };
        setting.map_err(|advice| format!("invalid {name}: {advice}"))
    }
}

fn time(key: &str) -> Result<&'static NumericSetting, String> {
    TIMES.iter().map(|(time, _)| time).find(|time| time.key == key).ok_or_else(|| {
        let times = TIMES.each_ref().map(|(time, _)| time.key).join(", ");
        format!(
            "{key} cannot be set; write replication_factor, write_quorum, read_quorum, virtual_nodes, {times}, move_rate, \
             secret, zone.MEMBER, or a setting that CONFIG SET can change"
        )
    })
}

impl Settings {
    /// The settings of cluster.toml.
    pub(super) fn of(config: &ClusterConfig) -> Self {
        let ClusterConfig { replication_factor, write_quorum, virtual_nodes, .. } = *config;
        let zones = config.zones.iter().map(|(id, zone)| (id.to_string(), zone.clone())).collect();
        Self {
            replication_factor,
            write_quorum,
            virtual_nodes,
            grows: config.nodes.len() == 1,
            zones,
            hash_tags: config.hash_tags.clone(),
            ..Self::default()
        }
    }

    /// Enters the times that were set into `config`.
    pub fn apply_times(&self, config: &mut ClusterConfig) {
        for (time, field) in &TIMES {
            if let Some(&millis) = self.times.get(time.key) {
                *field(config) = millis;
            }
        }
    }

    /// Checks the settings for the nodes with these names, which keep slots.
    pub(super) fn check(&self, nodes: &[&str]) -> Result<(), String> {
        let (replicas, count) = (self.replication_factor, nodes.len());
        if !(1..=count).contains(&replicas.into()) {
            return Err(format!(
                "replication_factor would be {replicas}, but must be from 1 to the {count} nodes that stay"
            ));
        }
        let readers_max = self.full_quorum.map_or(replicas, |(replicas, _)| replicas);
        for (name, quorum, max) in
            [("write_quorum", self.write_quorum, replicas), ("read_quorum", self.read_quorum.unwrap_or(1), readers_max)]
        {
            if !(1..=max).contains(&quorum) {
                return Err(format!("{name} would be {quorum}, but must be from 1 to replication_factor, {max}"));
            }
        }
        if let Some(name) = nodes.iter().find(|&&name| !self.zones.is_empty() && !self.zones.contains_key(name)) {
            return Err(format!(
                "{name} would have no zone, but others would; start a new node with --zone, and give all members theirs \
                 at once with `ringkv set zone.MEMBER=ZONE ...`"
            ));
        }
        check_range(&VIRTUAL_NODES, self.virtual_nodes.into())?;
        self.times.iter().try_for_each(|(key, &millis)| check_range(time(key)?, millis))
    }

    /// Sets N. If that changes it, W becomes its majority.
    pub(super) fn set_replicas(&mut self, replicas: u16) {
        if replicas != self.replication_factor {
            (self.replication_factor, self.write_quorum) = (replicas, replicas / 2 + 1);
        }
    }

    /// Lets N and W follow the number of nodes that stay, unless they were set. N stays `at_least` so large.
    pub(super) fn fit(&mut self, nodes: u16, at_least: u16) {
        if let Some(full) = self.full_quorum.take_if(|(replicas, _)| *replicas <= nodes) {
            (self.replication_factor, self.write_quorum) = full;
        }
        if self.grows {
            self.set_replicas(nodes.min(GROWN_REPLICAS).max(at_least));
        } else if self.full_quorum.is_some() {
            self.set_replicas(nodes.max(at_least));
        }
    }
}

fn check_range(setting: &NumericSetting, value: u64) -> Result<(), String> {
    match setting.range().contains(&value) {
        true => Ok(()),
        false => Err(format!("{} must be from {} to {}", setting.key, setting.min, setting.max)),
    }
}
