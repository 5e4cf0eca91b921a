//! What a node must know to be a member of a cluster that has changed. A node that joins is told it, and every node
//! keeps it in its directory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{ClusterState, Settings};
use crate::config::{ClusterConfig, NODES_MAX, NodeConfig, Secret};
use crate::hash_tags::HashTags;
use crate::ring::NodeNumber;
use crate::util::checksum;
use crate::util::fsync::SmallFiles;
use crate::util::vec_map::VecMap;

/// The name of the file in a node's directory.
const FILE: &str = "topology.json";
/// The checksum of a JSON file is its first field.
const CHECKSUM_LABEL: &[u8] = b"{\n  \"crc32c\": \"";

/// A node's place in its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopologyFile {
    node: u16,
    initial: InitialCluster,
    /// The latest epoch that the node knows.
    pub state: ClusterState,
    /// The secret in force, if one was set or is being set. It outranks that of cluster.toml, and no client is told it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// What cluster.toml said. Handshakes compare it for as long as the cluster lives.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct InitialCluster {
    name: String,
    nodes: Vec<String>,
    replication_factor: u16,
    write_quorum: u16,
    /// R if it was chosen, and otherwise 1.
    read_quorum: u16,
    /// Whether an R of 1 was chosen. The files of 0.6.0 do not tell, so their nodes become strict.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    reads_one_copy: bool,
    virtual_nodes: u32,
    request_timeout_ms: u64,
    max_clock_drift_ms: u64,
    sync_timeout_ms: u64,
    hint_ttl_ms: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    zones: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "HashTags::is_empty")]
    hash_tags: HashTags,
}

impl TopologyFile {
    /// The file of `node` in the cluster that began as `config`.
    #[must_use]
    pub fn new(config: &ClusterConfig, node: NodeNumber, state: ClusterState) -> Self {
        let initial = InitialCluster {
            name: config.name.clone(),
            nodes: config.nodes.iter().map(|node| node.id.to_string()).collect(),
            replication_factor: config.replication_factor,
            write_quorum: config.write_quorum,
            read_quorum: config.read_quorum.unwrap_or(1),
            reads_one_copy: config.read_quorum == Some(1),
            virtual_nodes: config.virtual_nodes,
            request_timeout_ms: config.request_timeout_ms,
            max_clock_drift_ms: config.max_clock_drift_ms,
            sync_timeout_ms: config.sync_timeout_ms,
            hint_ttl_ms: config.hint_ttl_ms,
            zones: Settings::of(config).zones,
            hash_tags: config.hash_tags.clone(),
        };
        Self { node: node.0, initial, state, secret: None }
    }

    /// The same with the secret in force, for the node's own directory.
    #[must_use]
    pub fn with_secret(self, secret: Option<Secret>) -> Self {
        Self { secret: secret.filter(|_| self.state.next_settings().secret_epoch.is_some()), ..self }
    }

    /// The node that it belongs to.
    #[must_use]
    pub fn node(&self) -> NodeNumber {
        NodeNumber(self.node)
    }

    /// Whether it belongs to this node of the cluster that began as `config`.
    #[must_use]
    pub fn is_of(&self, config: &ClusterConfig, node: NodeNumber) -> bool {
        let names = config.nodes.iter().map(|node| node.id.as_str());
        self.node() == node && self.initial.name == config.name && names.eq(&self.initial.nodes)
    }

    /// The configuration that the cluster began with. What nodes do not tell each other is taken from `own`.
    ///
    /// Nodes may differ in R. If both have chosen it, the higher one counts.
    #[must_use]
    pub fn config(&self, own: ClusterConfig) -> ClusterConfig {
        let initial = &self.initial;
        let chosen_read = (initial.read_quorum > 1 || initial.reads_one_copy).then_some(initial.read_quorum);
        let node = |(name, number): (&String, u16)| {
            let addr = self.state.member(NodeNumber(number)).map(|member| member.address.clone());
            NodeConfig { id: name.as_str().into(), addr: addr.unwrap_or_default(), announce: None }
        };
        ClusterConfig {
            name: initial.name.clone(),
            nodes: initial.nodes.iter().zip(0..).map(node).collect(),
            ports: VecMap::new(),
            replication_factor: initial.replication_factor,
            write_quorum: initial.write_quorum,
            read_quorum: chosen_read.max(own.read_quorum),
            virtual_nodes: initial.virtual_nodes,
            request_timeout_ms: initial.request_timeout_ms,
            max_clock_drift_ms: initial.max_clock_drift_ms,
            sync_timeout_ms: initial.sync_timeout_ms,
            hint_ttl_ms: initial.hint_ttl_ms,
            zones: initial.zones.iter().map(|(name, zone)| (name.as_str().into(), zone.clone())).collect(),
            hash_tags: initial.hash_tags.clone(),
            ..own
        }
    }

    /// Reads its JSON.
    ///
    /// # Errors
    ///
    /// Why it is invalid.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let file: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        if file.initial.nodes.len() > NODES_MAX || file.node >= file.state.next_number {
            return Err("the numbers of the members are invalid".to_owned());
        }
        ClusterState::initial(&file.config(ClusterConfig::single_node())).check()?;
        file.state.check().map(|()| file)
    }

    /// Whether `directory` has such a file.
    #[must_use]
    pub fn is_in(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// Reads the file in `directory`, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or its node is no member any more.
    pub fn load(directory: &dyn SmallFiles) -> Result<Option<Self>, String> {
        let Some(file) = Self::read(directory)? else { return Ok(None) };
        match file.state.has_left(file.node()) {
            true => Err(format!(
                "the node of {} has left its cluster; use `ringkv join` with an empty directory",
                directory.path().display()
            )),
            false => Ok(Some(file)),
        }
    }

    /// As [`Self::load`], but also the file of a node that has left.
    ///
    /// # Errors
    ///
    /// The file cannot be read or is damaged. The message says how to recover.
    pub fn read(directory: &dyn SmallFiles) -> Result<Option<Self>, String> {
        let advice = "restore it, or let the node join again with an empty directory";
        read_file(directory, FILE, Self::parse).map_err(|error| format!("{error}; {advice}"))
    }

    /// Replaces the file in `directory`, durably. It blocks.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub fn save(&self, directory: &dyn SmallFiles) -> io::Result<()> {
        replace_file(directory, FILE, self)
    }
}

/// What `parse` makes of the file `name`, if there is one.
pub(super) fn read_file<T>(
    directory: &dyn SmallFiles,
    name: &str,
    parse: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let unusable = |reason: String| format!("cannot read {}: {reason}", directory.path().join(name).display());
    let Some(json) = directory.read_file(name).map_err(|error| unusable(error.to_string()))? else { return Ok(None) };
    checksum::verify(CHECKSUM_LABEL, &json).map_err(|error| unusable(error.to_string()))?;
    parse(&json).map(Some).map_err(unusable)
}

/// Replaces a file by the JSON of the struct `content` with a checksum, durably, and so that only its owner can read it.
pub(super) fn replace_file(directory: &dyn SmallFiles, name: &str, content: &impl Serialize) -> io::Result<()> {
    // The label has the opening brace, and leaves its string open.
    let fields = serde_json::to_string_pretty(content)?.replacen('{', "\",", 1);
    directory.replace_file(name, &checksum::prepend(CHECKSUM_LABEL, fields.as_bytes()))
}
