//! Parses cluster.toml into a configuration, or reports the first mistake in it.

mod warnings;

use std::borrow::Cow;
use std::fs;
use std::path::{Path, PathBuf};

use toml::{Spanned, Value};

use super::nodes::NodeTables;
use super::numeric_setting::{
    ANTI_ENTROPY_INTERVAL_MS, DATABASES, HINT_BYTES_MAX, HINT_TTL_MS, MAX_CLIENTS, MAX_CLOCK_DRIFT_MS, MAX_VALUE_BYTES,
    NAME_BYTES_MAX, NumericSetting, REQUEST_TIMEOUT_MS, SCRIPT_MEMORY_BYTES_MAX, SCRIPT_TIME_LIMIT_MS,
    SECRET_BYTES_MAX, SENTINEL_PORT, SYNC_TIMEOUT_MS, TCP_KEEPALIVE, TIMEOUT, TLS_PORT, TRANSACTION_KEYS_MAX,
    VALUE_CACHE_BYTES_MAX, VIRTUAL_NODES, WORKER_THREADS,
};
use super::raw::{Document, Entry, RawCluster, RawServer, Table, decode, line_number_at};
use super::values::{parse_http_address, parse_memory, parse_move_rate, parse_path, parse_switch};
use super::{AclPubsubDefault, ClusterConfig, ConfigError, OutputLimits, Secret, ServerConfig, UserConfig, defaults};
use crate::ring::NodeNumber;

/// The content of one file: the cluster, which is the same on every node, and the server.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The cluster.
    pub cluster: ClusterConfig,
    /// The server.
    pub server: ServerConfig,
}

impl LoadedConfig {
    /// Makes the settings of a file those of `node`: it has a directory of its own, and its `[[nodes]]` table outranks
    /// `[server]`.
    pub fn select_node(&mut self, node: NodeNumber) {
        self.apply_default_tls_port();
        let (id, server) = (&self.cluster.nodes[node.as_usize()].id, &mut self.server);
        if let Some(dir) = &mut server.dir {
            dir.push(directory_name(id.as_str()));
        }
        if let Some(ports) = self.cluster.ports.get(id) {
            server.tls_port = ports.tls_port;
            server.http = ports.http.clone().or(server.http.take());
            server.sentinel_port = ports.sentinel_port.or(server.sentinel_port);
        }
    }

    /// Gives `node` the TLS port `port`, 0 for none, and assumes the same for the nodes whose port is unknown.
    pub fn set_tls_port(&mut self, node: NodeNumber, port: u16) {
        self.server.tls_port = (port > 0).then_some(port);
        let id = self.cluster.nodes[node.as_usize()].id.clone();
        self.cluster.ports.get_or_insert_default(id).tls_port = self.server.tls_port;
        self.apply_default_tls_port();
    }

    fn apply_default_tls_port(&mut self) {
        let Some(port) = self.server.tls_port else { return };
        for node in &self.cluster.nodes {
            self.cluster.ports.get_or_insert_default(node.id.clone()).tls_port.get_or_insert(port);
        }
    }

    /// Checks the final settings of `node`, which may come from several sources, against each other.
    ///
    /// # Errors
    /// If a setting needs another one that is missing.
    pub fn check(&self, node: NodeNumber) -> Result<(), ConfigError> {
        let node = &self.cluster.nodes[node.as_usize()];
        let checked = self.server.check_disk().and_then(|()| self.check_tls(node));
        checked.and_then(|()| self.server.check_clients(node)).map_err(ConfigError::without_file)
    }

    /// Makes the clients' password the cluster's secret, if the cluster has none: nodes need no password, so any client
    /// could connect as a node. Call this once the password is final.
    pub fn apply_default_secret(&mut self) {
        if self.cluster.secret.is_none() {
            self.cluster.secret.clone_from(&self.server.requirepass);
        }
    }
}

impl ClusterConfig {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read, and for the first mistake in it.
    pub fn load(path: impl AsRef<Path>) -> Result<LoadedConfig, ConfigError> {
        let file = path.as_ref().to_string_lossy();
        Self::parse(&read(path.as_ref(), &file)?, &file)
    }

    /// Reads `text`, naming it `file_name` in errors.
    ///
    /// # Errors
    /// For the first mistake in it.
    pub fn parse(text: &str, file_name: &str) -> Result<LoadedConfig, ConfigError> {
        let document = Document { file: file_name, text };
        let raw = document.read()?;
        let server = document.server(table_or_default(raw.server))?;
        let nodes = document.nodes(raw.nodes)?;
        let users = document.users(raw.users.unwrap_or_default())?;
        let mut config =
            LoadedConfig { cluster: document.cluster(table_or_default(raw.cluster), nodes, users)?, server };
        config.apply_default_secret();
        Ok(config)
    }
}

/// A node's id as one component of a path, different for each id.
fn directory_name(id: &str) -> String {
    match id {
        "." | ".." => id.replace('.', "%2E"),
        _ => id.replace('%', "%25").replace('/', "%2F"),
    }
}

/// The text of the file at `path`, whose name in errors is `file`.
fn read(path: &Path, file: &str) -> Result<String, ConfigError> {
    let bytes = fs::read(path).map_err(|error| {
        ConfigError::of_file(file, format!("cannot be read: {error}; write the path of a readable file instead"))
    })?;
    decode(&bytes).map(Cow::into_owned).ok_or_else(|| {
        let valid = str::from_utf8(&bytes).map_or_else(|error| error.valid_up_to(), |_| 0);
        let message = "the text is in another encoding than UTF-8; write (save) the file as UTF-8 instead";
        ConfigError::at(file, line_number_at(&bytes, valid), message.to_owned())
    })
}

impl Document<'_> {
    fn cluster(
        self,
        raw: RawCluster,
        NodeTables { nodes, ports, zones }: NodeTables,
        users: Vec<UserConfig>,
    ) -> Result<ClusterConfig, ConfigError> {
        let node_count = u16::try_from(nodes.len()).expect("at most NODES_MAX nodes");

        let setting = NumericSetting::node_count("replication_factor", node_count, "the number of nodes");
        let replication_factor =
            self.number(raw.replication_factor, &setting, defaults::REPLICATION_FACTOR.min(node_count))?;
        let quorum = |key| NumericSetting::node_count(key, replication_factor, "the replication factor");
        let write_default = defaults::write_quorum(replication_factor);
        Ok(ClusterConfig {
            name: raw.name.map_or_else(|| Ok(defaults::NAME.to_owned()), |entry| self.name("name", entry, "ringkv"))?,
            replication_factor,
            write_quorum: self.number(raw.write_quorum, &quorum("write_quorum"), write_default)?,
            read_quorum: self.number(raw.read_quorum, &quorum("read_quorum"), defaults::READ_QUORUM)?,
            virtual_nodes: self.number(raw.virtual_nodes, &VIRTUAL_NODES, defaults::VIRTUAL_NODES)?,
            request_timeout_ms: self.number(
                raw.request_timeout_ms,
                &REQUEST_TIMEOUT_MS,
                defaults::REQUEST_TIMEOUT_MS,
            )?,
            max_clock_drift_ms: self.number(
                raw.max_clock_drift_ms,
                &MAX_CLOCK_DRIFT_MS,
                defaults::MAX_CLOCK_DRIFT_MS,
            )?,
            sync_timeout_ms: self.number(raw.sync_timeout_ms, &SYNC_TIMEOUT_MS, defaults::SYNC_TIMEOUT_MS)?,
            hint_ttl_ms: self.number(raw.hint_ttl_ms, &HINT_TTL_MS, defaults::HINT_TTL_MS)?,
            read_repair_chance: self.chance(
                "read_repair_chance",
                raw.read_repair_chance,
                defaults::READ_REPAIR_CHANCE,
            )?,
            secret: self.secret("secret", raw.secret)?,
            nodes,
            ports,
            zones,
            move_rate: self.parsed("move_rate", raw.move_rate, parse_move_rate)?.unwrap_or(defaults::MOVE_RATE),
            maxmemory_policy: self.parsed("maxmemory_policy", raw.maxmemory_policy, str::parse)?.unwrap_or_default(),
            users,
            acl_pubsub_default: AclPubsubDefault::default(),
        })
    }

    fn server(self, raw: RawServer) -> Result<ServerConfig, ConfigError> {
        let default = ServerConfig::default();
        Ok(ServerConfig {
            worker_threads: self.number(raw.worker_threads, &WORKER_THREADS, default.worker_threads)?,
            max_clients: self.number(raw.max_clients, &MAX_CLIENTS, default.max_clients)?,
            max_value_bytes: self.number(raw.max_value_bytes, &MAX_VALUE_BYTES, default.max_value_bytes)?,
            hint_bytes_max: self.number(raw.hint_bytes_max, &HINT_BYTES_MAX, default.hint_bytes_max)?,
            transaction_keys_max: self.number(
                raw.transaction_keys_max,
                &TRANSACTION_KEYS_MAX,
                default.transaction_keys_max,
            )?,
            script_time_limit_ms: self.number(
                raw.script_time_limit_ms,
                &SCRIPT_TIME_LIMIT_MS,
                default.script_time_limit_ms,
            )?,
            script_memory_bytes_max: self.number(
                raw.script_memory_bytes_max,
                &SCRIPT_MEMORY_BYTES_MAX,
                default.script_memory_bytes_max,
            )?,
            value_cache_bytes_max: self.number(
                raw.value_cache_bytes_max,
                &VALUE_CACHE_BYTES_MAX,
                default.value_cache_bytes_max,
            )?,
            anti_entropy_interval_ms: self.number(
                raw.anti_entropy_interval_ms,
                &ANTI_ENTROPY_INTERVAL_MS,
                default.anti_entropy_interval_ms,
            )?,
            requirepass: self.secret("requirepass", raw.requirepass)?,
            protected_mode: self.switch("protected_mode", raw.protected_mode, default.protected_mode)?,
            timeout: self.number(raw.timeout, &TIMEOUT, default.timeout)?,
            tcp_keepalive: self.number(raw.tcp_keepalive, &TCP_KEEPALIVE, default.tcp_keepalive)?,
            client_output_buffer_limit: self.output_limits(raw.client_output_buffer_limit)?,
            client_query_buffer_limit: self
                .parsed("client_query_buffer_limit", raw.client_query_buffer_limit, super::parse_query_buffer_limit)?
                .unwrap_or(default.client_query_buffer_limit),
            maxmemory_clients: self
                .parsed("maxmemory_clients", raw.maxmemory_clients, str::parse)?
                .unwrap_or(default.maxmemory_clients),
            databases: self.number(raw.databases, &DATABASES, default.databases)?,
            notify_keyspace_events: self
                .parsed("notify_keyspace_events", raw.notify_keyspace_events, str::parse)?
                .unwrap_or_default(),
            cluster_enabled: self.switch("cluster_enabled", raw.cluster_enabled, default.cluster_enabled)?,
            client_view: self.parsed("client_view", raw.client_view, str::parse)?.unwrap_or_default(),
            maxmemory: self.parsed("maxmemory", raw.maxmemory, parse_memory)?.unwrap_or_default(),
            dir: self.path("dir", raw.dir)?,
            appendonly: self.parsed("appendonly", raw.appendonly, parse_switch)?,
            appendfsync: self.parsed("appendfsync", raw.appendfsync, str::parse)?.unwrap_or_default(),
            save: self.parsed("save", raw.save, str::parse)?,
            tls_port: self.port(raw.tls_port, &TLS_PORT)?,
            tls_cert_file: self.path("tls_cert_file", raw.tls_cert_file)?,
            tls_key_file: self.path("tls_key_file", raw.tls_key_file)?,
            tls_ca_cert_file: self.path("tls_ca_cert_file", raw.tls_ca_cert_file)?,
            tls_auth_clients: self.parsed("tls_auth_clients", raw.tls_auth_clients, str::parse)?.unwrap_or_default(),
            tls_replication: self.parsed("tls_replication", raw.tls_replication, parse_switch)?.unwrap_or_default(),
            http: self.parsed("http", raw.http, parse_http_address)?,
            sentinel_port: self.port(raw.sentinel_port, &SENTINEL_PORT)?,
            sentinel_master_name: match raw.sentinel_master_name {
                Some(entry) => self.name("sentinel_master_name", entry, "mymaster")?,
                None => default.sentinel_master_name,
            },
            sentinel_requirepass: self.secret("sentinel_requirepass", raw.sentinel_requirepass)?,
            ..default
        })
    }

    /// The whole number in `entry`, or `default`.
    fn number<T: TryFrom<u64>>(self, entry: Entry, setting: &NumericSetting, default: T) -> Result<T, ConfigError> {
        let Some(entry) = entry else { return Ok(default) };
        let written = match entry.get_ref() {
            Value::Integer(number) => number.to_string(),
            other => kind(other).to_owned(),
        };
        let number = entry.get_ref().as_integer().and_then(|number| u64::try_from(number).ok());
        let legal =
            number.filter(|number| setting.range().contains(number)).and_then(|number| T::try_from(number).ok());
        legal
            .ok_or_else(|| self.error_at(entry.span(), format!("`{}` is {written}; {}", setting.key, setting.advice())))
    }

    /// The port in `entry`, unless it is 0.
    pub(super) fn port(self, entry: Entry, setting: &NumericSetting) -> Result<Option<u16>, ConfigError> {
        Ok(Some(self.number(entry, setting, 0)?).filter(|&port| port > 0))
    }

    /// The path in `entry`.
    fn path(self, key: &str, entry: Entry) -> Result<Option<PathBuf>, ConfigError> {
        entry.clone().map(|entry| self.text(key, entry, "/path")).transpose()?;
        self.parsed(key, entry, parse_path)
    }

    /// The value in `entry`, parsed as on the command line, where true and false are `yes` and `no`.
    pub(super) fn parsed<T>(
        self,
        key: &str,
        entry: Entry,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(entry) = entry else { return Ok(None) };
        let (written, value) = match entry.get_ref() {
            Value::String(text) => (format!("{text:?}"), parse(text)),
            Value::Integer(number) => (number.to_string(), parse(&number.to_string())),
            Value::Boolean(on) => (on.to_string(), parse(if *on { "yes" } else { "no" })),
            other => (kind(other).to_owned(), Err("write text in quotes instead".to_owned())),
        };
        value.map(Some).map_err(|advice| self.error_at(entry.span(), format!("`{key}` is {written}; {advice}")))
    }

    /// The share of a whole in `entry`, or `default`.
    fn chance(self, key: &str, entry: Entry, default: f64) -> Result<f64, ConfigError> {
        let Some(entry) = entry else { return Ok(default) };
        let (written, share) = match entry.get_ref() {
            Value::Float(share) => (share.to_string(), Some(*share)),
            Value::Integer(share @ (0 | 1)) => (share.to_string(), Some(if *share == 0 { 0.0 } else { 1.0 })),
            Value::Integer(number) => (number.to_string(), None),
            other => (kind(other).to_owned(), None),
        };
        share.filter(|share| (0.0..=1.0).contains(share)).ok_or_else(|| {
            self.error_at(entry.span(), format!("`{key}` is {written}; write a share from 0.0 to 1.0 instead"))
        })
    }

    /// Whether the switch in `entry` is on, or `default`.
    fn switch(self, key: &str, entry: Entry, default: bool) -> Result<bool, ConfigError> {
        let Some(entry) = entry else { return Ok(default) };
        entry.get_ref().as_bool().ok_or_else(|| {
            let written = kind(entry.get_ref());
            self.error_at(entry.span(), format!("`{key}` is {written}; write true or false instead"))
        })
    }

    /// The limits in `entry`, or those of Redis.
    fn output_limits(self, entry: Entry) -> Result<OutputLimits, ConfigError> {
        const EXAMPLE: &str = "normal 256mb 64mb 60";
        let Some(entry) = entry else { return Ok(OutputLimits::default()) };
        let text = self.text("client_output_buffer_limit", entry, EXAMPLE)?;
        OutputLimits::default().changed_by(text.get_ref()).map_err(|why| {
            let why = why.trim_end_matches('.');
            let advice = format!("write a class, a hard limit, a soft limit and seconds instead, such as `{EXAMPLE}`");
            self.error_at(text.span(), format!("`client_output_buffer_limit` is {:?}: {why}; {advice}", text.get_ref()))
        })
    }

    /// The text in `entry`; `example` shows how to write one.
    pub(super) fn text(self, key: &str, entry: Spanned<Value>, example: &str) -> Result<Spanned<String>, ConfigError> {
        let span = entry.span();
        match entry.into_inner() {
            Value::String(text) => Ok(Spanned::new(span, text)),
            other => {
                let message = format!(
                    "`{key}` is {}; write text in quotes instead, such as `{key} = \"{example}\"`",
                    kind(&other)
                );
                Err(self.error_at(span, message))
            }
        }
    }

    /// The name in `entry`, one that can stand in messages.
    pub(super) fn name(self, key: &str, entry: Spanned<Value>, example: &str) -> Result<String, ConfigError> {
        let name = self.text(key, entry, example)?;
        if super::check_name(name.get_ref()).is_err() {
            let message = format!(
                "`{key}` is {:?}; write 1 to {NAME_BYTES_MAX} bytes without spaces, commas and control characters instead, \
                 such as `{key} = \"{example}\"`",
                name.get_ref()
            );
            return Err(self.error_at(name.span(), message));
        }
        Ok(name.into_inner())
    }

    /// A secret, which no error repeats.
    fn secret(self, key: &str, entry: Entry) -> Result<Option<Secret>, ConfigError> {
        let Some(entry) = entry else { return Ok(None) };
        let secret = self.text(key, entry, "32 random characters")?;
        if !(1..=SECRET_BYTES_MAX).contains(&secret.get_ref().len()) {
            let bytes = secret.get_ref().len();
            let advice = format!("write 1 to {SECRET_BYTES_MAX} bytes, or leave the line out, instead");
            return Err(self.error_at(secret.span(), format!("`{key}` has {bytes} bytes; {advice}")));
        }
        Ok(Some(Secret::new(secret.into_inner())))
    }
}

/// A table that may be left out: every key in it has a default.
fn table_or_default<T: Default>(table: Option<Table<T>>) -> T {
    table.map_or_else(T::default, |Table(keys)| keys)
}

/// A value's kind, in the operator's words.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "text in quotes",
        Value::Integer(_) => "a number",
        Value::Float(_) => "a number with a fraction",
        Value::Boolean(_) => "true or false",
        Value::Datetime(_) => "a date",
        Value::Array(_) => "a list",
        Value::Table(_) => "a table",
    }
}
