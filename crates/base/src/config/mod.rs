//! The configuration: the settings of the cluster, which all nodes share, and those of each node's server.
//!
//! A mistake in a configuration is reported when it costs nothing: before the node has started, with the line that holds it
//! and what to write instead. Afterwards all values are legal, so nothing else in ringkv checks them again.

mod address;
mod assignment;
mod characters;
mod choices;
mod clients;
mod consistency;
mod disk;
mod error;
mod event_classes;
mod file;
mod input_limits;
mod log_filter;
mod named_files;
mod nodes;
mod numeric_setting;
mod output_limits;
mod raw;
mod save_rules;
mod secret;
mod setting;
mod settings;
#[cfg(test)]
mod tests;
mod tls;
mod users;
mod values;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::hash_tags::HashTags;
use crate::redis_version::RedisVersion;
use crate::ring::{HashRing, Layout, NodeId, NodeNumber};
use crate::util::vec_map::VecMap;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use self::{
    choices::{AclPubsubDefault, AppendFsync, ClientView, MaxmemoryPolicy, QuorumErrors, Supervised, TlsAuthClients},
    consistency::Consistency,
    disk::DiskConfig,
    error::ConfigError,
    event_classes::EventClasses,
    input_limits::MaxmemoryClients,
    log_filter::{LogLevel, is_foreign_log_filter, log_filter},
    numeric_setting::{
        HINT_TTL_MS, HTTP_CONNECTIONS_MAX, HTTP_SESSIONS_MAX, MAX_CLOCK_DRIFT_MS, NAME_BYTES_MAX, NODES_MAX,
        NumericSetting, REQUEST_TIMEOUT_MS, SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_TIME_LIMIT_MS,
        SCRIPT_TIME_LIMIT_MS_DEFAULT, SECRET_BYTES_MAX, SENTINEL_CONNECTIONS_MAX, SYNC_TIMEOUT_MS,
        TRANSACTION_BYTES_DEFAULT, TRANSACTION_KEYS_MAX, VALUE_CACHE_BYTES_DEFAULT, VIRTUAL_NODES,
    },
    output_limits::{OutputLimit, OutputLimits},
    save_rules::{SaveRule, SaveRules},
    secret::Secret,
    setting::{Row, Section},
    settings::{LoadedConfig, ServerConfig, Setting},
    tls::TlsConfig,
    users::UserConfig,
    values::{check_announced, check_name, parse_http_address, parse_memory, parse_move_rate, parse_permissions},
};
pub use assignment::Assignment;
pub(crate) use consistency::read_quorum_for;
pub use input_limits::QUERY_BUFFER_BYTES_MIN;
pub use named_files::find_file;
pub use output_limits::parse_bytes;
pub use raw::decode;
pub use setting::{Effect, Kind, Source};

/// The cluster: the tables `[cluster]` and `[[nodes]]`. Every node has the same.
#[derive(Clone, Debug)]
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub struct ClusterConfig {
    /// The cluster's name. Nodes of clusters with different names refuse each other, which keeps a staging node with a
    /// wrong address out of production. 1 to 64 bytes without spaces, commas and control characters; `ringkv` by default.
    pub name: String,
    /// N: how many nodes keep each key. More copies survive more dead nodes and cost memory and writes in proportion.
    /// 1 to the number of nodes; 3 by default, or all nodes if there are fewer.
    pub replication_factor: u16,
    /// W: how many nodes have a write before it is acknowledged. Writes go on while N - W of a key's nodes are dead.
    /// With 2 W > N, a write acknowledged later always beats one acknowledged earlier. 1 to N; by default the majority
    /// of N.
    pub write_quorum: u16,
    /// R, if the user has chosen it: how many nodes a read queries. 1 to N. [`Self::effective_read_quorum`] has the default.
    pub read_quorum: Option<u16>,
    /// How many positions each node has on the ring. No node is primary for more than 1.05 times the mean of the slots.
    /// More positions bring the least busy node closer to the mean, let less data move when a node joins, and lengthen the
    /// slot map that clients load. 1 to 4096; 256 by default.
    pub virtual_nodes: u32,
    /// After how many milliseconds a request to other nodes times out. Keep it well above the slowest round trip that is
    /// still healthy; it is the longest that clients wait. 10 to 600000; 1000 by default.
    pub request_timeout_ms: u64,
    /// How many milliseconds clocks may be apart and still form a majority, by whose time keys expire. Keep it above
    /// what time synchronisation lets happen. 1 to 86400000; 60000 by default.
    pub max_clock_drift_ms: u64,
    /// After how many milliseconds a node that cannot catch up warns again, and names the nodes that it waits for.
    /// With 0 it warns once. 0 to 86400000; 30000 by default.
    pub sync_timeout_ms: u64,
    /// For how many milliseconds a coordinator keeps a hint for a replica that missed a write. More leaves less to
    /// anti-entropy after an absence; tombstones are kept at least as long. 1000 to 86400000; 600000 by default.
    pub hint_ttl_ms: u64,
    /// With R = 1, the share of reads whose replicas are compared afterwards, in the background, and made equal. Nodes
    /// may differ in it. 0.0 to 1.0; 0.01 by default.
    pub read_repair_chance: f64,
    /// What a node must present to be accepted as a peer. Set a secret wherever clients can connect that must not be able
    /// to forge writes, at best 32 random characters. 1 to 1024 bytes; [`ServerConfig::requirepass`] by default, if there
    /// is one.
    pub secret: Option<Secret>,
    /// The nodes, 1 to 1024, sorted by id: a node's place in this list is its [`NodeNumber`].
    pub nodes: Vec<NodeConfig>,
    /// The further ports of the nodes that have any.
    pub ports: VecMap<NodeId, NodePorts>,
    /// The zone of each node, or of none. The replicas of a slot lie in as many zones as there are.
    pub zones: VecMap<NodeId, String>,
    /// The rules of `[hash_tags]`, with which the cluster begins.
    pub hash_tags: HashTags,
    /// How many bytes a node copies in a second when members change. Nodes may differ in it. 32 MiB by default.
    pub move_rate: u64,
    /// What a node does at its `maxmemory`. It is not among [`Self::peer_settings`], so it can be changed node by node.
    pub maxmemory_policy: MaxmemoryPolicy,
    /// The users of the `[[users]]` tables.
    pub users: Vec<UserConfig>,
    /// The channels of the users that this node creates.
    pub acl_pubsub_default: AclPubsubDefault,
    /// The version of Redis that a node reports. It can be changed node by node. 7.2 by default.
    pub redis_version: RedisVersion,
}

/// The ports that a node listens on beside its address.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub struct NodePorts {
    /// Its port for TLS.
    pub tls_port: Option<u16>,
    /// Its address for HTTP.
    pub http: Option<String>,
    /// Its port for the Sentinel protocol.
    pub sentinel_port: Option<u16>,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub struct NodeConfig {
    /// Its name, for as long as it lives. 1 to 64 bytes without spaces, commas and control characters.
    pub id: NodeId,
    /// What it binds, `host:port`.
    pub addr: String,
    /// Where the other nodes and the clients reach it, `host:port`, if that is not what it binds: behind a proxy, in a
    /// container, or when it binds `0.0.0.0`.
    pub announce: Option<String>,
}

impl NodeConfig {
    /// Where the other nodes and the clients reach it, `host:port`.
    #[must_use]
    pub fn announced(&self) -> &str {
        self.announce.as_deref().unwrap_or(&self.addr)
    }

    /// The port that it binds; 0 stands for a free one.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
    }

    /// The host that it binds, with another port.
    #[must_use]
    pub fn bind_address(&self, port: u16) -> String {
        format!("{}:{port}", self.addr.rsplit_once(':').map_or(self.addr.as_str(), |(host, _)| host))
    }
}

impl ClusterConfig {
    /// The cluster of one node, `node-1` on 127.0.0.1:6379, that runs when no file is given.
    #[must_use]
    pub fn single_node() -> Self {
        let node = NodeConfig { id: NodeId::from("node-1"), addr: "127.0.0.1:6379".to_owned(), announce: None };
        Self {
            name: defaults::NAME.to_owned(),
            replication_factor: 1,
            write_quorum: 1,
            read_quorum: None,
            virtual_nodes: defaults::VIRTUAL_NODES,
            request_timeout_ms: defaults::REQUEST_TIMEOUT_MS,
            max_clock_drift_ms: defaults::MAX_CLOCK_DRIFT_MS,
            sync_timeout_ms: defaults::SYNC_TIMEOUT_MS,
            hint_ttl_ms: defaults::HINT_TTL_MS,
            read_repair_chance: defaults::READ_REPAIR_CHANCE,
            secret: None,
            nodes: vec![node],
            ports: VecMap::new(),
            zones: VecMap::new(),
            hash_tags: HashTags::default(),
            move_rate: defaults::MOVE_RATE,
            maxmemory_policy: MaxmemoryPolicy::default(),
            users: Vec::new(),
            acl_pubsub_default: AclPubsubDefault::default(),
            redis_version: RedisVersion::default(),
        }
    }

    /// The node named `id`.
    ///
    /// # Errors
    /// If there is none; the error names those that exist.
    pub fn node(&self, id: &str) -> Result<NodeNumber, ConfigError> {
        self.node_numbers()
            .zip(&self.nodes)
            .find(|(_, node)| node.id.as_str() == id)
            .map(|(index, _)| index)
            .ok_or_else(|| {
                ConfigError::without_file(format!(
                    "no node is named `{id}`; write one of {} instead",
                    self.id_list(", ")
                ))
            })
    }

    /// The indices of all nodes, in order.
    pub fn node_numbers(&self) -> impl Iterator<Item = NodeNumber> + use<> {
        (0..).map(NodeNumber).take(self.nodes.len())
    }

    /// The ring of these nodes.
    #[must_use]
    pub fn ring(&self) -> HashRing {
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| node.id.clone()).collect();
        let mut layout = Layout::new(&ids, self.virtual_nodes, self.replication_factor);
        for (node, id) in layout.nodes.iter_mut().zip(&ids) {
            node.zone = self.zones.get(id).cloned();
        }
        HashRing::of(&layout)
    }

    /// The settings, by key, that two nodes must share before they exchange data: with different ones they would place
    /// keys, count acknowledgements, commit writes or drop tombstones differently. (Names are compared before.)
    #[must_use]
    pub fn peer_settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("replication_factor", self.replication_factor.to_string()),
            ("write_quorum", self.write_quorum.to_string()),
            ("virtual_nodes", self.virtual_nodes.to_string()),
            ("request_timeout_ms", self.request_timeout_ms.to_string()),
            ("hint_ttl_ms", self.hint_ttl_ms.to_string()),
            ("max_clock_drift_ms", self.max_clock_drift_ms.to_string()),
            ("nodes", self.id_list(",")),
        ];
        // Which node is in which zone shows in the fingerprint of the ring.
        let zones = self.zones.values().collect::<BTreeSet<_>>().len();
        settings.extend((zones > 0).then(|| ("zones", zones.to_string())));
        settings.extend((!self.hash_tags.is_empty()).then(|| ("hash_tags", self.hash_tags.to_string())));
        settings
    }

    /// [`Self::request_timeout_ms`] as a duration.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms)
    }

    /// [`Self::max_clock_drift_ms`] as a duration.
    #[must_use]
    pub fn max_clock_drift(&self) -> Duration {
        Duration::from_millis(self.max_clock_drift_ms)
    }

    /// For how long a missing key can be watched through other nodes. The proof by digests drops no tombstone that is younger.
    #[must_use]
    pub fn watch_time_max(&self) -> Duration {
        Duration::from_millis(self.hint_ttl_ms) + self.max_clock_drift()
    }

    /// [`Self::sync_timeout_ms`] as a duration; `None` for 0.
    #[must_use]
    pub fn sync_timeout(&self) -> Option<Duration> {
        (self.sync_timeout_ms > 0).then(|| Duration::from_millis(self.sync_timeout_ms))
    }

    fn id_list(&self, separator: &str) -> String {
        let ids: Vec<&str> = self.nodes.iter().map(|node| node.id.as_str()).collect();
        ids.join(separator)
    }
}

/// The values of settings that the file leaves out.
mod defaults {
    pub(super) const NAME: &str = "ringkv";
    pub(super) const REPLICATION_FACTOR: u16 = 3;
    pub(super) const VIRTUAL_NODES: u32 = 256;
    pub(super) const REQUEST_TIMEOUT_MS: u64 = 1000;
    pub(super) const MAX_CLOCK_DRIFT_MS: u64 = 60_000;
    pub(super) const SYNC_TIMEOUT_MS: u64 = 30_000;
    pub(super) const HINT_TTL_MS: u64 = 600_000;
    pub(super) const MOVE_RATE: u64 = 32 << 20;
    pub(super) const READ_REPAIR_CHANCE: f64 = 0.01;

    /// The smallest quorum that overlaps every other of its kind.
    pub(super) fn write_quorum(replication_factor: u16) -> u16 {
        replication_factor / 2 + 1
    }
}
