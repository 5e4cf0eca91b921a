//! All settings, one row for each.
//!
//! A row of `[server]` declares a field of [`ServerConfig`] with its type and default, then the kind of its values, and then what
//! does not follow from its name. Its comment is its text in `--help` and in docs/configuration.md, which
//! `RINGKV_WRITE_DOCS=1 cargo test --test tidy` writes. No source of settings has a list of its own.
//!
//! Code reads a setting from `Server::settings`, or from `RuntimeConfig` if its row says `effect(Live)`.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use super::input_limits::parse_query_buffer_limit;
use super::numeric_setting::{
    HINT_TTL_MS, MAX_CLOCK_DRIFT_MS, REQUEST_TIMEOUT_MS, SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_TIME_LIMIT_MS,
    SCRIPT_TIME_LIMIT_MS_DEFAULT, SENTINEL_PORT, SYNC_TIMEOUT_MS, TLS_PORT, TRANSACTION_BYTES_DEFAULT,
    TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, VALUE_CACHE_BYTES_DEFAULT, VIRTUAL_NODES,
};
use super::setting::Effect::{
    Disk, Events, Inherited, Live, MemoryLimit, MemoryPolicy, MixedView, OpenFiles, Password, Shared, Tls,
};
use super::setting::{Kind, Number, Row, Section, Text};
use super::{
    AclPubsubDefault, AppendFsync, ClientView, ClusterConfig, EventClasses, LogLevel, MaxmemoryClients,
    MaxmemoryPolicy, OutputLimits, QuorumErrors, SaveRules, Secret, Supervised, TlsAuthClients, parse_http_address,
    parse_move_rate,
};
use crate::database::Database;
use crate::value::limits;

const SERVING: &str = "Serving";
const STORAGE: &str = "Disk and memory";
const SENTINEL: &str = "Sentinel";
const TLS: &str = "TLS";
/// Stands for every setting in `ignore_cluster_settings`.
const ALL_SETTINGS: &str = "all";

/// The content of one file: the cluster, which is the same on every node, and the server.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The cluster.
    pub cluster: ClusterConfig,
    /// The server.
    pub server: ServerConfig,
}

impl Default for LoadedConfig {
    /// A single node with the default of every setting.
    fn default() -> Self {
        Self { cluster: ClusterConfig::single_node(), server: ServerConfig::default() }
    }
}

/// The description of one setting.
pub type Setting = Row<LoadedConfig>;

impl Setting {
    /// All settings.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        static ALL: LazyLock<[Vec<Setting>; 2]> = LazyLock::new(|| [server_rows(), cluster_rows()]);
        ALL.iter().flatten()
    }

    /// The setting with this key in cluster.toml.
    #[must_use]
    pub fn of_key(key: &str) -> Option<&'static Self> {
        Self::all().find(|setting| setting.has_key(key))
    }

    /// The setting that has `name` as its key or as its name in CONFIG GET, in any case and with dashes or underscores.
    pub(crate) fn of_any_name(name: &str) -> Option<&'static Self> {
        let dashed = name.to_ascii_lowercase().replace('_', "-");
        Self::of_key(&dashed.replace('-', "_")).or_else(|| Self::all().find(|setting| setting.names.contains(&dashed)))
    }

    /// The setting of the directive `name`, which is in lower case.
    #[must_use]
    pub fn of_directive(name: &str) -> Option<&'static Self> {
        Self::all().find(|setting| setting.is_of_node() && setting.directives.iter().any(|known| known == name))
    }
}

/// Declares a function that returns the rows for these fields of one part of [`LoadedConfig`].
macro_rules! rows {
    (fn $name:ident for $part:ident in $section:ident;
     $($(#[doc = $meaning:literal])+ $key:ident, $kind:expr $(, $option:ident($($argument:expr)?))*;)+) => {
        fn $name() -> Vec<Setting> {
            vec![$(
                Setting::new(
                    Section::$section,
                    stringify!($key),
                    concat!($($meaning),+),
                    $kind.into(),
                    |config| &config.$part.$key,
                    |config| &mut config.$part.$key,
                    |from, to| to.$part.$key.clone_from(&from.$part.$key),
                )$(.$option($($argument)?))*,
            )+]
        }
    };
}

/// Declares [`ServerConfig`], its default and its rows.
macro_rules! server_settings {
    ($($(#[doc = $meaning:literal])+ $key:ident: $type:ty = $default:expr, $kind:expr $(, $option:ident($($argument:expr)?))*;)+) => {
        /// The settings of a single node: the `[server]` table.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct ServerConfig {
            $($(#[doc = $meaning])+ pub $key: $type,)+
        }

        impl Default for ServerConfig {
            fn default() -> Self {
                Self { $($key: $default,)+ }
            }
        }

        rows! {
            fn server_rows for server in Server;
            $($(#[doc = $meaning])+ $key, $kind $(, $option($($argument)?))*;)+
        }
    };
}

server_settings! {
    /// When snapshots are taken.
    save: Option<SaveRules> = None, Kind::SaveRules,
        effect(Disk), heading(STORAGE), by_default("none with the log, else \"3600 1 300 100 60 10000\"");
    /// Whether every write goes to a log.
    appendonly: Option<bool> = None, Kind::Switch, effect(Disk), heading(STORAGE), by_default("yes with a directory");
    /// When the log is synchronised with the disk.
    appendfsync: AppendFsync = AppendFsync::default(), Kind::Choice(AppendFsync::WORDS), effect(Disk), heading(STORAGE);
    /// Where the node keeps its data. In cluster.toml, each node appends its id.
    dir: Option<PathBuf> = None, Kind::Path,
        heading(STORAGE), by_default("ringkv-data/ID, or ringkv-data/PORT for a single node"), page("persistence.md");
    /// Whether the node has no directory, whatever `dir` says. It then loses its data when it stops. The flag needs no value.
    in_memory: bool = false, Kind::Switch, of_machine(), heading(STORAGE), page("persistence.md#choosing-less");
    /// The memory at which `maxmemory_policy` applies; 0 is no limit.
    maxmemory: u64 = 0, Kind::Memory, effect(MemoryLimit), heading(STORAGE), page("memory.md");
    /// How many bytes of unused values may move to the disk when `maxmemory` is reached; 0 keeps all in memory.
    cold_bytes_max: u64 = 0, Kind::Memory, effect(MemoryLimit), heading(STORAGE), page("cold-values.md");
    /// Whether the node notes when each key is read, which OBJECT IDLETIME needs.
    track_idle_time: bool = false, Kind::Switch, heading(STORAGE), page("memory.md#idle-keys");

    /// How many databases clients may select.
    databases: u16 = Database::BASIC_COUNT, Number::between(1, Database::COUNT.into()).clamped(),
        effect(Live), heading(SERVING), page("databases.md");
    /// How many clients may be connected at a time, as far as the limit of open files allows.
    max_clients: usize = 10_000, Number::between(1, 1_000_000).clamped(),
        in_redis("maxclients"), effect(OpenFiles), heading(SERVING), page("production.md#open-files");
    // At least room for the other words of a command, and at most what every node takes from a peer.
    /// The longest value that a client may send; a change applies to new connections. The other nodes accept the values
    /// of this one whatever their own limit is.
    max_value_bytes: usize = 512 << 20, Number::between(1024, 512 << 20).of_bytes().clamped(),
        in_redis("proto-max-bulk-len"), effect(Live), heading(SERVING);
    /// After how many idle seconds a connection is closed; 0 is never.
    timeout: u64 = 0, Number::between(0, i32::MAX.into()), effect(Live);
    // The range is that of Linux.
    /// After how many idle seconds TCP keepalive probes are sent; 0 is never.
    tcp_keepalive: u64 = 300, Number::between(0, 32_767).clamped(), effect(Live);
    /// When a client that does not read its replies is disconnected; 0 is no limit. The class `pubsub` is for
    /// subscribers. The class `slave` is accepted and has no effect.
    client_output_buffer_limit: OutputLimits = OutputLimits::default(), Kind::OutputLimits,
        effect(Live), page("pubsub.md#slow-subscribers");
    /// How many bytes of one client's requests may wait to be served.
    client_query_buffer_limit: u64 = 1 << 30,
        Text::new("BYTES", "\"1mb\" or more").checked_by(|text| Ok(parse_query_buffer_limit(text)?.to_string())),
        effect(Live), page("security.md#limits-for-clients");
    /// How much memory the requests, replies and messages of all clients may take; 0 is no limit.
    maxmemory_clients: MaxmemoryClients = MaxmemoryClients::Bytes(0),
        Text::new("BYTES", "bytes, or a share of `maxmemory` such as \"10%\""), effect(Live);
    /// Whether a node without a password serves only clients on its own machine.
    protected_mode: bool = true, Kind::Switch, effect(Live), heading(SERVING);
    /// A Unix socket for clients; with `--port 0` they are served on nothing else. A relative path is in `dir`, if that is set. A
    /// socket that a dead process has left there is replaced. Nodes on one machine need different paths.
    unixsocket: Option<PathBuf> = None, Kind::Path, heading(SERVING);
    /// The permissions of the Unix socket; 0 leaves them to the umask.
    unixsocketperm: u32 = 0, Kind::Permissions, heading(SERVING);
    /// From how many microseconds on a command goes to the slow log; -1 is never.
    slowlog_log_slower_than: i64 = 10_000, Number::at_least(-1).clamped(), effect(Live);
    /// How many commands the slow log keeps.
    slowlog_max_len: u64 = 128, Number::at_least(0).clamped(), effect(Live);
    /// From how many milliseconds on LATENCY LATEST and HISTORY show a command; 0 is never.
    latency_monitor_threshold: u64 = 0, Number::at_least(0).clamped(), effect(Live);
    /// The password that clients must send. Other users of the machine can read a flag, so the variable is better.
    requirepass: Option<Secret> = None, Kind::Password, effect(Password), heading(SERVING);
    /// The most threads that serve requests. A node starts with one, and uses more only while they have work.
    worker_threads: usize = std::thread::available_parallelism().map_or(1, usize::from), Number::between(1, 1024),
        in_redis("io-threads"), flag("threads"), of_machine(), heading(SERVING), by_default("one per processor");
    /// Whether INFO says `cluster_enabled:1`, which `redis-cli --cluster check` requires. CLUSTER commands work either
    /// way. A `client_view` other than `mixed` overrides this setting.
    cluster_enabled: bool = false, Kind::Switch, unlike_redis(), flag("cluster_enabled"), effect(MixedView);
    /// Which changes of keys are published. CONFIG SET changes it on all nodes.
    notify_keyspace_events: EventClasses = EventClasses::default(), Text::new("CLASSES", "the letters of Redis, such as KEA"),
        effect(Events), heading(SERVING), page("notifications.md");
    /// What to log: a level, or a filter by module such as `info,ringkv::peer=debug`.
    loglevel: Option<LogLevel> = None,
        Text::new("LEVEL", "error, warn (or warning), info (notice), debug (verbose), trace, off (nothing)"),
        flag("log"), effect(Live), heading(SERVING), by_default("what `RUST_LOG` says, else info");
    /// Whether the start, the readiness and the stop are reported to systemd; `auto` does so if `NOTIFY_SOCKET` is set.
    supervised: Supervised = Supervised::No, Kind::Choice(Supervised::WORDS), of_machine(), heading(SERVING);
    /// The settings for which the node ignores what `ringkv set` has set before its start.
    ignore_cluster_settings: Option<String> = None,
        Text::new("NAMES", "all, or settings with commas between them").checked_by(parse_setting_names),
        of_machine(), heading(SERVING), page("cluster-settings.md#starting-without-a-saved-value");
    /// The address of the dashboard, metrics, health checks and the JSON interface.
    http: Option<String> = None, Text::new("ADDR", "host:port").checked_by(parse_http_address),
        of_machine(), heading(SERVING), page("http.md");
    /// Whether the JSON interface serves requests that do not log in with a password.
    http_anonymous_kv: bool = false, Kind::Switch, heading(SERVING), page("http.md#access");
    /// What the cluster looks like to clients: one Redis or one shard, one Redis behind a balancer, or a shard for each node.
    client_view: ClientView = ClientView::default(), Kind::Choice(ClientView::WORDS),
        heading(SERVING), page("clients.md#what-the-cluster-looks-like");
    /// Whether a client gets NOQUORUM and INDETERMINATE as replies, or its connection is closed in their place.
    quorum_errors: QuorumErrors = QuorumErrors::default(), Kind::Choice(QuorumErrors::WORDS),
        effect(Live), heading(SERVING), page("errors.md#closing-the-connection-instead");

    /// The port for clients in Sentinel mode, such as 26379; 0 is none.
    sentinel_port: Option<u16> = None, Number::of(&SENTINEL_PORT), of_machine(), heading(SENTINEL), page("sentinel.md");
    /// The name by which clients of the Sentinel port ask for the master.
    sentinel_master_name: String = "mymaster".to_owned(), Kind::Name, heading(SENTINEL);
    /// The password of the Sentinel port, to which `requirepass` does not apply.
    sentinel_requirepass: Option<Secret> = None, Kind::Password, heading(SENTINEL);

    /// Memory for the writes that one replica has missed. All replicas together get four times as much; 0 keeps none.
    hint_bytes_max: usize = 64 << 20, Number::between(0, 1 << 40).with_units();
    /// Memory for the tombstones that wait for an absent node; less under a small `maxmemory`. Beyond it they are
    /// dropped, and that node has to copy its keys anew.
    tombstone_bytes_max: usize = 64 << 20, Number::between(0, 1 << 40).with_units(), page("memory.md#tombstones");
    /// How often the node compares its data with other replicas. With 0 it never does: tombstones are then never
    /// dropped, and a replica that missed a value of a megabyte or more lacks it until it is written again.
    anti_entropy_interval_ms: u64 = 1000, Number::between(0, 3_600_000);
    /// The most keys of one transaction or script that this node carries out. 0 means 1,000,000, or 25 per millisecond
    /// of `request_timeout_ms` if 2 W ≤ N.
    transaction_keys_max: usize = 0, Number::of(&TRANSACTION_KEYS_MAX).with_units(),
        effect(Live), page("limits.md#transactions");
    /// How many bytes a large or distributed transaction that this node carries out may change.
    transaction_bytes_max: usize = TRANSACTION_BYTES_DEFAULT, Number::of(&TRANSACTION_BYTES_MAX).with_units(),
        effect(Live), page("limits.md#transactions");
    /// How long a script may run here. Less than 1000 counts as 1000, and 0 as an hour.
    script_time_limit_ms: u64 = SCRIPT_TIME_LIMIT_MS_DEFAULT, Number::of(&SCRIPT_TIME_LIMIT_MS).with_units().clamped(),
        alias("busy-reply-threshold"), alias("lua-time-limit"), effect(Live), page("scripts.md");
    // At least what an idle VM may keep. From 2 GiB on, counts in Lua's lexer overflow.
    /// The memory of one script. Under `maxmemory` it also has to fit into the working memory.
    script_memory_bytes_max: usize = SCRIPT_MEMORY_BYTES_DEFAULT, Number::between(32 << 20, 1 << 30).with_units(),
        effect(Live);
    /// Memory for the values of other nodes' keys that transactions use.
    value_cache_bytes_max: usize = VALUE_CACHE_BYTES_DEFAULT, Number::between(0, 1 << 40).with_units(),
        effect(Live), page("transactions.md#keys-on-different-nodes");

    /// The most fields of a hash in the compact encoding.
    hash_max_listpack_entries: i64 = limits::HASH_ENTRIES.default, size(), alias("hash-max-ziplist-entries"), effect(Live);
    /// The longest field or value of a hash in the compact encoding.
    hash_max_listpack_value: i64 = limits::HASH_STRING.default, size(), alias("hash-max-ziplist-value"), effect(Live);
    /// The most members of a set of integers in the compact encoding.
    set_max_intset_entries: i64 = limits::SET_INTEGERS.default, size(), effect(Live);
    /// The most members of a sorted set in the compact encoding.
    zset_max_listpack_entries: i64 = limits::SORTED_SET_ENTRIES.default, size(),
        alias("zset-max-ziplist-entries"), effect(Live);
    /// The longest member of a sorted set in the compact encoding.
    zset_max_listpack_value: i64 = limits::SORTED_SET_STRING.default, size(), alias("zset-max-ziplist-value"), effect(Live);
    /// The most entries in one block of a stream.
    stream_node_max_entries: i64 = limits::STREAM_BLOCK_ENTRIES.default, size(), effect(Live);
    /// The most bytes in one block of a stream.
    stream_node_max_bytes: i64 = limits::STREAM_BLOCK_BYTES.default, size(), effect(Live);
    /// The most bytes of a value of PFADD in the sparse encoding.
    hll_sparse_max_bytes: i64 = limits::SPARSE_HYPERLOGLOG_BYTES.default, size(), effect(Live);
    /// The most members of a set of strings that SSCAN always returns in one page.
    set_max_listpack_entries: i64 = limits::SET_ENTRIES.default, size(), effect(Live);
    /// The longest member of a set that SSCAN always returns in one page.
    set_max_listpack_value: i64 = limits::SET_STRING.default, size(), effect(Live);
    /// It is accepted as in Redis, and has no effect.
    list_max_listpack_size: i64 = -2, Number::at_least(i32::MIN.into()).with_units(),
        alias("list-max-ziplist-size"), effect(Live);
    /// It is accepted as in Redis, and has no effect.
    list_compress_depth: i64 = 0, size(), effect(Live);

    /// The port for TLS; 0 is none. If it is the node's own port, or with `--port 0`, there is no plain port.
    tls_port: Option<u16> = None, Number::of(&TLS_PORT), of_machine(), dashed_key(), heading(TLS), page("tls.md");
    /// The node's certificate chain, in PEM. `tls_port` needs it.
    tls_cert_file: Option<PathBuf> = None, Kind::Path, dashed_key(), effect(Tls), heading(TLS);
    /// The node's private key, in PEM. `tls_port` needs it.
    tls_key_file: Option<PathBuf> = None, Kind::Path, dashed_key(), effect(Tls), heading(TLS);
    /// The authorities that sign the certificates of clients and nodes, in PEM.
    tls_ca_cert_file: Option<PathBuf> = None, Kind::Path, dashed_key(), effect(Tls), heading(TLS);
    /// Whether clients of the TLS port must present a certificate.
    tls_auth_clients: TlsAuthClients = TlsAuthClients::default(), Text::new("WORD", "yes, no, optional"),
        dashed_key(), effect(Tls), heading(TLS);
    /// Whether the node connects to the TLS ports of the others.
    tls_replication: bool = false, Kind::Switch, dashed_key(), unlike_redis(), heading(TLS);
}

rows! {
    fn cluster_rows for cluster in Cluster;

    /// What happens at `maxmemory`. CONFIG SET changes it on all nodes.
    maxmemory_policy, Kind::Choice(MaxmemoryPolicy::WORDS),
        dashed_key(), effect(MemoryPolicy), heading(STORAGE), page("memory.md");
    /// The channels of the users that this node creates.
    acl_pubsub_default, Kind::Choice(AclPubsubDefault::WORDS), effect(Live), page("users.md");
    /// The version of Redis that a node reports. It changes no other reply.
    redis_version, Text::new("VERSION", "such as \"7.4\" or \"8.0.2\""),
        effect(Live), page("differences.md#the-version-of-redis");
    /// Nodes of clusters with different names refuse each other.
    name, Kind::Name, effect(Shared), not_in_config();
    /// N: how many nodes keep each key.
    replication_factor, Kind::Replicas, effect(Shared), by_default("3, or all nodes if fewer");
    /// W: how many nodes have a write before it is acknowledged.
    write_quorum, Kind::Quorum, effect(Shared), by_default("majority of N");
    /// R: how many nodes a read asks. With the default, it sees every acknowledged write.
    read_quorum, Kind::Quorum, effect(Shared), by_default("N - W + 1, or 1 if W is no majority"), page("consistency.md");
    /// How many positions each node has on the ring. More positions make the shares more even, and the slot map longer.
    virtual_nodes, Number::of(&VIRTUAL_NODES), effect(Shared);
    /// How long a node waits for a reply from another node.
    request_timeout_ms, Number::of(&REQUEST_TIMEOUT_MS), effect(Shared);
    /// How far clocks may be apart and still form a majority. A node whose clock differs from the majority's time by
    /// more than this or 250 ms uses that time, and says so in its log and in `ringkv status`.
    max_clock_drift_ms, Number::of(&MAX_CLOCK_DRIFT_MS), effect(Shared);
    /// After how long a node that cannot catch up repeats its warning; 0 is never. It waits in any case.
    sync_timeout_ms, Number::of(&SYNC_TIMEOUT_MS), effect(Inherited);
    /// How long a write is kept for a replica that missed it. Tombstones that cannot be dropped early are kept at least
    /// as long.
    hint_ttl_ms, Number::of(&HINT_TTL_MS), effect(Shared), page("memory.md#tombstones");
    /// How many bytes a node copies in a second when members change.
    move_rate, Text::new("BYTES", "\"1kb\" or more").checked_by(|text| Ok(parse_move_rate(text)?.to_string())),
        page("membership.md");
    /// With R = 1, the share of reads whose copies are compared afterwards and made equal.
    read_repair_chance, Kind::Share;
    /// What a node must know to be accepted by the others.
    secret, Kind::Password,
        effect(Shared), not_in_config(), by_default("`requirepass`, if any"), page("security.md#the-secret");
}

/// The size at which a value changes its encoding.
fn size() -> Number {
    Number::at_least(0).with_units()
}

/// Replaces each name in a list by the key of its setting.
fn parse_setting_names(text: &str) -> Result<String, String> {
    let key = |name: &str| match Setting::of_any_name(name) {
        Some(setting) if setting.is_mutable() => Ok(setting.key),
        _ if name.eq_ignore_ascii_case(ALL_SETTINGS) => Ok(ALL_SETTINGS),
        _ => Err("write all, or settings that CONFIG SET can change, such as max_clients,timeout"),
    };
    Ok(text.split(',').map(str::trim).map(key).collect::<Result<Vec<_>, _>>()?.join(","))
}

impl ServerConfig {
    /// Whether [`Self::ignore_cluster_settings`] covers `setting`.
    #[must_use]
    pub fn ignores_cluster_value(&self, setting: &Setting) -> bool {
        let mut keys = self.ignore_cluster_settings.iter().flat_map(|list| list.split(','));
        keys.any(|key| key == ALL_SETTINGS || key == setting.key)
    }

    /// [`Self::anti_entropy_interval_ms`] as a duration; `None` if it is switched off.
    #[must_use]
    pub fn anti_entropy_interval(&self) -> Option<Duration> {
        (self.anti_entropy_interval_ms > 0).then(|| Duration::from_millis(self.anti_entropy_interval_ms))
    }
}
