//! The settings of which a part of the node has a copy, because it cannot see `RuntimeConfig` or changes them itself.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use ringkv_base::config::{ClusterConfig, DiskConfig, LoadedConfig, LogLevel, Secret, ServerConfig};
use ringkv_base::redis_version::RedisVersion;
use ringkv_base::value::limits::{self, Limit};

use crate::server::Server;

/// A limit of the encodings, and the field of its setting.
type Encoding = (&'static Limit, fn(&mut ServerConfig) -> &mut i64);

static ENCODINGS: [Encoding; 10] = [
    (&limits::HASH_ENTRIES, |settings| &mut settings.hash_max_listpack_entries),
    (&limits::HASH_STRING, |settings| &mut settings.hash_max_listpack_value),
    (&limits::SET_INTEGERS, |settings| &mut settings.set_max_intset_entries),
    (&limits::SET_ENTRIES, |settings| &mut settings.set_max_listpack_entries),
    (&limits::SET_STRING, |settings| &mut settings.set_max_listpack_value),
    (&limits::SORTED_SET_ENTRIES, |settings| &mut settings.zset_max_listpack_entries),
    (&limits::SORTED_SET_STRING, |settings| &mut settings.zset_max_listpack_value),
    (&limits::STREAM_BLOCK_ENTRIES, |settings| &mut settings.stream_node_max_entries),
    (&limits::STREAM_BLOCK_BYTES, |settings| &mut settings.stream_node_max_bytes),
    (&limits::SPARSE_HYPERLOGLOG_BYTES, |settings| &mut settings.hll_sparse_max_bytes),
];

/// Changes what the process logs.
type LogSwitch = Box<dyn Fn(&LogLevel) + Send + Sync>;

/// It stays empty in a program that embeds the server and has a log of its own.
static LOG_SWITCH: OnceLock<LogSwitch> = OnceLock::new();

/// Has `switch` called with each new `loglevel`. A process has one log, so only the first call counts.
pub fn on_log_level(switch: LogSwitch) {
    LOG_SWITCH.get_or_init(|| switch);
}

/// Hands the settings of a node that starts to its parts.
pub fn apply_settings(server: &Server) {
    // Another node of this process may have set a version, which the default must not replace.
    let version = server.replica.config.redis_version;
    if version != RedisVersion::default() {
        version.report();
    }
    hand_out(server, ServerConfig::default(), server.settings.clone());
}

/// Makes a process that is no node encode values as a node with these settings does.
pub fn use_encodings(mut settings: ServerConfig) {
    for (limit, field) in ENCODINGS {
        limit.set(*field(&mut settings));
    }
}

/// Hands the `new` settings to the parts that only have to store them.
pub(in crate::admin) fn hand_out(
    Server { replica, metrics, clients, .. }: &Server,
    mut old: ServerConfig,
    mut new: ServerConfig,
) {
    replica.limits.databases.store(new.databases, Ordering::Relaxed);
    replica.limits.bytes_max.store(new.transaction_bytes_max, Ordering::Relaxed);
    replica.limits.keys_max.store(new.transaction_keys_max, Ordering::Relaxed);
    replica.limits.script_ms.store(new.script_time_limit_ms, Ordering::Relaxed);
    replica.limits.script_bytes.store(new.script_memory_bytes_max, Ordering::Relaxed);
    replica.value_cache.set_bytes_max(new.value_cache_bytes_max);
    replica.store.cold().set_bytes_max(new.cold_bytes_max);
    clients.memory.set_limit(new.maxmemory_clients.bytes(new.maxmemory));
    metrics.slow_log.set_slower_than(new.slowlog_log_slower_than);
    metrics.slow_log.set_len_max(new.slowlog_max_len);
    metrics.slow_log.set_spike_millis(new.latency_monitor_threshold);
    // These belong to the process, in which another node may have set them.
    for (limit, field) in ENCODINGS {
        if field(&mut old) != field(&mut new) {
            limit.set(*field(&mut new));
        }
    }
    if old.loglevel != new.loglevel
        && let Some(switch) = LOG_SWITCH.get()
    {
        switch(&new.loglevel.unwrap_or_default());
    }
}

/// The values that are in force.
pub(in crate::admin) fn current(server: &Server) -> LoadedConfig {
    LoadedConfig { cluster: of_cluster(server), server: of_server(server) }
}

fn of_cluster(server: &Server) -> ClusterConfig {
    let configured = ClusterConfig::clone(&server.replica.config);
    let quorum = server.replica.topology.quorum;
    let membership = server.node.membership.state();
    ClusterConfig {
        replication_factor: quorum.replicas,
        write_quorum: quorum.write,
        read_quorum: Some(quorum.read),
        virtual_nodes: membership.settings.virtual_nodes,
        move_rate: membership.move_rate.unwrap_or(configured.move_rate),
        maxmemory_policy: server.node.memory.policy(),
        acl_pubsub_default: server.users().pubsub_default(),
        redis_version: RedisVersion::reported(),
        ..configured
    }
}

fn of_server(server: &Server) -> ServerConfig {
    let disk = server.node.persistence.disk().map(|disk| disk.config());
    let save = disk.as_ref().map(DiskConfig::save_rules);
    let disk = disk.unwrap_or_default();
    let mut settings = ServerConfig {
        save,
        appendonly: Some(disk.appendonly),
        appendfsync: disk.appendfsync,
        dir: Some(std::path::absolute(&disk.dir).unwrap_or(disk.dir)),
        maxmemory: server.node.memory.limit() as u64,
        databases: server.replica.limits.databases(),
        transaction_bytes_max: server.replica.limits.bytes_max.load(Ordering::Relaxed),
        transaction_keys_max: server.replica.limits.keys_max.load(Ordering::Relaxed),
        script_time_limit_ms: server.replica.limits.script_ms.load(Ordering::Relaxed),
        script_memory_bytes_max: server.replica.limits.script_bytes.load(Ordering::Relaxed),
        value_cache_bytes_max: server.replica.value_cache.bytes_max(),
        slowlog_log_slower_than: server.metrics.slow_log.slower_than(),
        slowlog_max_len: server.metrics.slow_log.len_max(),
        latency_monitor_threshold: server.metrics.slow_log.spike_millis(),
        // ACL SETUSER changes it too, and users keep only the digests of their passwords.
        requirepass: server.runtime_config.has_password().then(|| Secret::new(String::new())),
        notify_keyspace_events: server.node.subscriptions.events.latest().1,
        // It has the port that was bound.
        http: server.settings.http.clone(),
        ..server.runtime_config.settings()
    };
    for (limit, field) in ENCODINGS {
        *field(&mut settings) = limit.value();
    }
    settings
}
