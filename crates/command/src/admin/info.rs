//! INFO: the state and the counters of this node, in the sections and under the names that tools know from Redis.
//!
//! Fields of Redis that have no meaning here, or that this node does not count, are left out rather than sent as 0.
//! `# Ring` and `# Convergence` hold what Redis does not have.
//!
//! Tools split a line at its colon and merge the fields of all sections into one map. So a line has exactly one colon,
//! whatever a name or a path contains ([`line::escape`]), and each field appears only once, in the first section that
//! has it.

#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]

mod convergence;
mod line;
mod memory_stats;
mod persistence;
mod section;
mod statistics;

use std::cell::OnceCell;
use std::env;
use std::fmt::{Display, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::HashSet;
use redis_protocol::resp3::types::VerbatimStringFormat;
use ringkv_base::activity::ratio;
use ringkv_base::activity::report::{ACTIVITY, HISTORY, encode};
use ringkv_base::codec::reply;
use ringkv_base::config::ClientView;
use ringkv_base::health::placement::Placement;
use ringkv_base::health::settings::DELETED_USERS;
use ringkv_base::pubsub::SubscriptionKind;
use ringkv_base::redis_version::RedisVersion;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::phases::Phase;
use ringkv_base::version::Hlc;
use ringkv_peer::Release;
use ringkv_peer::{Health, LinkState, LinkStatus, SlowCause};
use ringkv_store::{ExpiryStats, StoreCounts};

use super::activity::slots_owned;
use super::{activity, process};
use crate::admin::acl;
use crate::admin::client::connection::{redis_mode, write_modules};
use crate::catalog::spec::{CommandId, Module};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;

use convergence::sync_percent;
use section::Section;

pub(crate) use memory_stats::memory_stats;

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// INFO: all sections, or those named.
pub(crate) fn info(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let sections = Section::select(context.request.args().skip(1));
    let mut report = Report::new(context.server, context.now, acl::allows(context, CommandId::ConfigGet));
    report.shows_names = acl::allows(context, CommandId::SlowLogGet);
    report.shows_users = acl::allows(context, CommandId::AclList);
    report.view = context.state.view;
    for section in sections {
        report.add(section);
    }
    let (out, protocol) = (&mut context.batch.out, context.state.protocol);
    reply::verbatim(out, protocol, &VerbatimStringFormat::Text, report.text.as_bytes());
    Ok(Flow::Next)
}

/// MODULE LIST, by which tools find out what a server offers.
pub(crate) fn modules(context: &mut Context<'_>) -> Flow {
    write_modules(&mut context.batch.out, context.state.protocol);
    Flow::Next
}

/// CONFIG RESETSTAT for the expired keys. The store keeps counting them, so INFO subtracts their number at the reset.
pub(crate) fn reset_expired_keys(context: &Context<'_>) {
    let server = context.server;
    server.metrics.lookups.reset_expired(server.replica.store.expired_keys());
    server.replica.store.expired_fields().reset();
}

/// The text of the reply while it is being written.
struct Report<'a> {
    server: &'a Server,
    now: UnixMs,
    /// Whether the user may read the values of the settings.
    shows_settings: bool,
    /// Whether the user may see the names of keys and clients, and the errors of scripts.
    shows_names: bool,
    /// Whether the user may list the users.
    shows_users: bool,
    view: ClientView,
    /// Computed at most once per reply, so that its fields agree.
    counts: OnceCell<StoreCounts>,
    /// The names of the fields so far.
    field_names: HashSet<String>,
    text: String,
}

impl<'a> Report<'a> {
    fn new(server: &'a Server, now: UnixMs, shows_settings: bool) -> Self {
        Self {
            server,
            now,
            shows_settings,
            shows_names: false,
            shows_users: false,
            view: ClientView::default(),
            counts: OnceCell::new(),
            field_names: HashSet::default(),
            text: String::new(),
        }
    }

    fn add(&mut self, section: Section) {
        let gap = if self.text.is_empty() { "" } else { "\r\n" };
        let _ = write!(self.text, "{gap}# {}\r\n", section.title());
        match section {
            Section::Server => self.add_server(),
            Section::Clients => self.add_clients(),
            Section::Memory => self.add_memory(),
            Section::Persistence => self.add_persistence(),
            Section::Stats => self.add_stats(),
            Section::Replication => self.add_replication(),
            Section::Cpu => self.add_cpu(),
            Section::Modules => {
                for Module { name, version } in Module::ALL {
                    let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
                    let _ = write!(self.text, "module:name={name},ver={version},{rest}\r\n");
                }
            }
            Section::CommandStatistics => self.add_command_statistics(),
            Section::ErrorStatistics => self.add_error_statistics(),
            Section::LatencyStatistics => self.add_latency_statistics(),
            Section::Cluster => self.field("cluster_enabled", u8::from(self.server.runtime_config.cluster_enabled())),
            Section::Keyspace => self.add_keyspace(),
            Section::Ring => self.add_ring(),
            Section::Convergence => self.add_convergence(),
            Section::Activity => {
                let mut report = activity::report(self.server);
                if !self.shows_names {
                    report.hide_names();
                }
                self.field(ACTIVITY, encode(&report));
            }
            Section::History => self.field(HISTORY, encode(&self.server.replica.activity.history())),
            Section::DeletedUsers if self.shows_users => {
                self.field(DELETED_USERS, encode(&self.server.users().deleted()));
            }
            Section::DeletedUsers => {}
            Section::Settings => {
                for (name, value) in
                    crate::admin::config::cluster_settings::info_fields(self.server, self.shows_settings)
                {
                    self.field(name, value);
                }
            }
        }
    }

    fn field(&mut self, name: impl Display, value: impl Display) {
        let name = name.to_string();
        if !self.field_names.contains(&name) {
            let _ = write!(self.text, "{name}:{}\r\n", line::escape(value.to_string()));
            self.field_names.insert(name);
        }
    }

    /// Adds a number of bytes, and the same number in human-readable form.
    fn bytes(&mut self, name: &str, bytes: u64) {
        self.field(name, bytes);
        self.field(format_args!("{name}_human"), human(bytes));
    }

    fn counter(&mut self, name: &str, counter: &AtomicU64) {
        self.field(name, counter.load(Ordering::Relaxed));
    }

    fn counts(&self) -> StoreCounts {
        self.counts.get_or_init(|| self.server.replica.store.counts()).clone()
    }

    fn run_id(&self) -> String {
        self.server.shared_run_id(self.view).unwrap_or_else(|| self.server.run_id.clone())
    }

    fn add_server(&mut self) {
        let server = self.server;
        let uptime_seconds = self.now.0.saturating_sub(server.started_at.0) / 1000;
        self.field("redis_version", RedisVersion::reported().full_text());
        self.field("ringkv_version", env!("CARGO_PKG_VERSION"));
        let release = if server.replica.all_have(Release::CURRENT) { Release::CURRENT } else { Release::PREVIOUS };
        self.field("ringkv_cluster_release", release.name());
        self.field("redis_mode", redis_mode(self.server));
        self.field("os", process::operating_system());
        self.field("arch_bits", usize::BITS);
        self.field("process_id", std::process::id());
        self.field("run_id", self.run_id());
        self.field("tcp_port", server.port);
        self.field("server_time_usec", self.now.0.saturating_mul(1000));
        self.field("uptime_in_seconds", uptime_seconds);
        self.field("uptime_in_days", uptime_seconds / SECONDS_PER_DAY);
        self.field("executable", env::current_exe().unwrap_or_default().display());
        self.field("config_file", server.config_file.as_deref().unwrap_or(Path::new("")).display());
        self.field("io_threads_active", u8::from(server.settings.worker_threads > 1));
        if let Some(expiry) = server.tls.as_ref().map(|tls| tls.expiry()) {
            for (name, life) in [("server", expiry.own), ("ca", expiry.authority)] {
                if let Some(life) = life {
                    self.field(format_args!("tls_{name}_cert_expires_in_seconds"), life.seconds_left(self.now));
                }
            }
            self.field("tls_cert_expires_soon", u8::from(expiry.soon(self.now).is_some()));
        }
    }

    fn add_clients(&mut self) {
        let server = self.server;
        let clients = server.clients.all();
        let peers = clients.iter().filter(|client| client.is_peer()).count();
        self.field("connected_clients", clients.len() - peers);
        self.field("cluster_connections", peers);
        self.field("maxclients", server.runtime_config.max_clients());
        self.field("blocked_clients", self.server.clients.blocked.count());
        self.field("tracking_clients", self.server.replica.store.observers().tracker_count());
        self.field("throttled_clients", server.coordinator.throttle.waiting());
        self.field("throttled_batches", server.coordinator.throttle.waits());
    }

    fn add_memory(&mut self) {
        let (memory, usage) = (process::memory(), self.server.node.memory.usage());
        let (used, peak) = (usage.total as u64, usage.peak as u64);
        let (scripts, script_bytes) = self.server.scripts.size();
        self.bytes("used_memory", used);
        self.bytes("used_memory_rss", memory.resident);
        self.bytes("used_memory_rss_peak", memory.resident_peak);
        self.bytes("used_memory_peak", peak);
        self.field("used_memory_peak_perc", format_args!("{:.2}%", 100.0 * ratio(used, peak)));
        self.field("mem_fragmentation_ratio", format_args!("{:.2}", ratio(memory.resident, used)));
        self.field("mem_fragmentation_bytes", memory.resident.cast_signed() - used.cast_signed());
        self.bytes("total_system_memory", memory.system);
        self.bytes("used_memory_lua", ringkv_lua::vm_bytes() as u64);
        self.bytes("used_memory_scripts", script_bytes as u64);
        self.field("number_of_cached_scripts", scripts);
        let (libraries, functions) = self.server.libraries.counts();
        self.field("number_of_functions", functions);
        self.field("number_of_libraries", libraries);
        let node = &self.server.node;
        self.field("used_memory_working", node.memory.working_bytes());
        self.field("used_memory_connections", node.replica.working_memory.connection_bytes());
        self.field("used_memory_indexes", self.server.indexes.memory());
        // The size of the data, which the limit applies to, is counted only while there is a limit.
        if node.memory.limit() > 0 {
            self.field("used_memory_dataset", node.memory.counted_bytes());
            self.field("maxmemory_dataset", node.memory.key_limit());
        }
        if node.memory.limit() > 0 || node.memory.is_full() {
            self.field("maxmemory_reached", u8::from(node.memory.is_full()));
        }
        if let Some((limit, is_near)) = node.memory.machine_limit() {
            self.field("system_memory_limit", limit);
            self.field("system_memory_limit_near", u8::from(is_near));
        }
        self.bytes("maxmemory", node.memory.limit() as u64);
        self.field("maxmemory_policy", node.memory.policy());
        let cold = node.replica.store.cold();
        if cold.is_in_use() {
            self.field("cold_keys", cold.keys());
            self.field("cold_bytes", cold.bytes());
            self.field("cold_bytes_max", cold.bytes_max());
            self.field("cold_spill_bytes", cold.all_spill_bytes());
            self.field("cold_loaded_bytes", cold.loaded_bytes());
            self.counter("cold_reads", &cold.reads().all);
            self.counter("cold_reads_in_place", &cold.reads().in_place);
            self.field("cold_disk_failed", u8::from(cold.has_failed()));
        }
    }

    fn add_stats(&mut self) {
        let (statistics, lookups) = (&self.server.statistics, &self.server.metrics.lookups);
        let [commands, input, output] = self.server.metrics.rates.per_second();
        self.counter("total_connections_received", &statistics.connections);
        self.counter("total_commands_processed", &statistics.commands);
        self.field("instantaneous_ops_per_sec", commands);
        self.counter("total_net_input_bytes", &statistics.input_bytes);
        self.counter("total_net_output_bytes", &statistics.output_bytes);
        self.field("instantaneous_input_kbps", kilobytes(input));
        self.field("instantaneous_output_kbps", kilobytes(output));
        self.counter("rejected_connections", &statistics.rejected_connections);
        self.counter("protocol_errors", &statistics.protocol_errors);
        self.counter("client_query_buffer_limit_disconnections", &statistics.query_buffer_disconnections);
        self.counter("evicted_clients", &statistics.evicted_clients);
        let expired_keys = self.server.replica.store.expired_keys();
        self.field("expired_keys", lookups.expired_since_reset(expired_keys));
        // Redis and Valkey have different names for it.
        for name in ["expired_subkeys", "expired_fields"] {
            self.field(name, self.server.replica.store.expired_fields().count());
        }
        self.counter("evicted_keys", &self.server.node.memory.evicted_keys);
        self.field("keyspace_hits", lookups.hits());
        self.field("keyspace_misses", lookups.misses());
        let subscriptions = &self.server.node.subscriptions;
        self.field("pubsub_channels", subscriptions.name_count(SubscriptionKind::Channel));
        self.field("pubsub_patterns", subscriptions.name_count(SubscriptionKind::Pattern));
        self.field("pubsubshard_channels", subscriptions.name_count(SubscriptionKind::ShardChannel));
        self.field("total_error_replies", self.server.metrics.errors.total());
        for phase in Phase::ALL {
            self.field(
                format_args!("phase_{}_usec", phase.word()),
                self.server.replica.activity.latencies.micros(phase),
            );
        }
        for (name, total) in self.server.users().denials() {
            self.counter(name, total);
        }
    }

    /// In Redis' sense there is no replication: every node is a master and none follows another.
    fn add_replication(&mut self) {
        self.field("role", "master");
        self.field("connected_slaves", 0);
        self.field("master_failover_state", "no-failover");
        self.field("master_replid", self.run_id());
        self.field("master_repl_offset", 0);
        self.field("repl_backlog_active", 0);
    }

    fn add_cpu(&mut self) {
        let cpu = process::cpu();
        self.field("used_cpu_sys", cpu.system);
        self.field("used_cpu_user", cpu.user);
        self.field("used_cpu_sys_children", cpu.children_system);
        self.field("used_cpu_user_children", cpu.children_user);
    }

    /// The keys that this node holds, including those that other nodes hold as well. DBSIZE counts the keys of the
    /// cluster.
    fn add_keyspace(&mut self) {
        let counts = self.counts().live_keys_by_database;
        for (database, keys) in counts.into_iter().filter(|&(database, _)| !database.is_hidden()) {
            let ExpiryStats { keys: expires, average_ttl_ms } =
                self.server.replica.store.expiry_stats(database, self.now);
            self.field(
                format_args!("db{}", database.number()),
                format_args!("keys={keys},expires={expires},avg_ttl={average_ttl_ms}"),
            );
        }
    }

    fn add_ring(&mut self) {
        let (node, replica) = (&self.server.node, &self.server.replica);
        let config = &replica.config;
        self.field("node_id", replica.topology.name(replica.number));
        self.field("cluster_name", &config.name);
        if let Some(id) = node.history.cluster_id() {
            self.field("cluster_id", id);
        }
        let separate = node.history.separate_nodes();
        if !separate.is_empty() {
            self.field("separate_nodes", separate.join(" "));
        }
        let unsupported: Vec<&str> = replica.unsupported_nodes().collect();
        if !unsupported.is_empty() {
            self.field("unsupported_nodes", unsupported.join(" "));
        }
        self.field("replication_factor", replica.topology.quorum.replicas);
        self.field("write_quorum", replica.topology.quorum.write);
        self.field("read_quorum", replica.topology.quorum.read);
        let state = node.membership.state();
        self.field("virtual_nodes", state.settings.virtual_nodes);
        self.field("topology_epoch", state.epoch);
        self.field("topology_changing", u8::from(!state.is_stable()));
        if let Some(percent) = node.membership.copied_percent() {
            self.field("topology_copied_percent", percent);
        }
        let refusal = node.membership.refusal();
        self.field("topology_refused", u8::from(refusal.is_some()));
        if let Some(error) = refusal {
            self.field("topology_refusal", error);
        }
        self.counter("records_moved", &replica.convergence.records_moved);
        self.field("ring_fingerprint", replica.topology.ring.fingerprint());
        let hash_tags = state.settings.hash_tags.clone();
        if state.epoch > 0 || !state.settings.zones.is_empty() || !hash_tags.is_empty() {
            let numbers = state.members.iter().map(|member| (member.name.clone(), member.number())).collect();
            self.field("ring_layout", Placement { numbers, layout: state.layout(), hash_tags }.encode());
        }

        self.field("start_number", replica.incarnation().get());
        self.add_record_counts();
        self.field("clock", clock(replica.clock.last()));
        self.field("forwarded_requests", self.server.coordinator.forwarded());
        self.field("slots_owned", slots_owned(replica));
        self.field("slots_syncing", replica.syncing.count());
        self.field("slow_cause", replica.slow_nodes.cause(replica.number).map_or(SlowCause::NONE, SlowCause::word));
        for cause in SlowCause::ALL {
            self.field(format_args!("{}_delay_ms", cause.word()), node.pace.frequent_delay_by(cause).as_millis());
        }
        self.add_peers();
    }

    fn add_record_counts(&mut self) {
        let counts = self.counts();
        self.field("keys_held", counts.live_keys);
        self.field("records_held", counts.records);
        self.field("tombstones", counts.tombstones);
        self.field("open_records", counts.uncommitted_records);
        self.field("open_bytes", counts.uncommitted_bytes);
        self.field("open_records_closed_early", counts.committed_early);
    }

    fn add_peers(&mut self) {
        let coordinator = &self.server.coordinator;
        let topology = &*coordinator.replica.topology;
        let peers: Vec<(NodeNumber, LinkStatus)> = topology
            .numbers()
            .filter(|node| *node != coordinator.replica.number)
            .filter_map(|node| Some((node, coordinator.peers.status(node)?)))
            .collect();
        self.field("peers_known", peers.len());
        self.field("peers_up", peers.iter().filter(|(_, status)| status.state == LinkState::Up).count());
        for (position, (node, status)) in peers.iter().enumerate() {
            let is_syncing = coordinator.replica.is_peer_syncing(*node);
            let with_tls = topology.member(*node).filter(|member| member.tls_address.is_some());
            // The link may use the TLS port, but `port` is the one that the node announces.
            let address = with_tls.map_or(status.address.as_str(), |member| member.address(false));
            let (host, port) = line::host_and_port(address);
            let tls = with_tls
                .map(|member| format!(",tls_port={}", line::host_and_port(member.address(true)).1))
                .unwrap_or_default();
            let cause = coordinator.replica.slow_nodes.cause(*node);
            let slow = cause.map(|cause| format!(",slow={}", cause.word())).unwrap_or_default();
            let release = coordinator.replica.peer_release(*node).map_or("unknown", Release::name);
            let line = format!(
                "id={},host={host},port={port},state={},health={},link_age_ms={},clock_offset_ms={},in_flight={},release={release}{tls}{slow}",
                topology.name(*node),
                peer_state(status.state, is_syncing),
                peer_health(status.health, is_syncing),
                status.age.as_millis(),
                status.clock_offset_ms,
                status.requests_in_flight
            );
            self.field(format_args!("peer{position}"), line);
        }
    }
}

/// The health of a peer in one word. A syncing peer replies, but does not count toward any quorum.
fn peer_health(health: Health, is_syncing: bool) -> &'static str {
    match health {
        Health::Alive | Health::Suspect if is_syncing => "syncing",
        Health::Alive | Health::Suspect | Health::Down => health.word(),
    }
}

fn peer_state(link: LinkState, is_syncing: bool) -> &'static str {
    match link {
        LinkState::Down => "down",
        LinkState::Up if is_syncing => "syncing",
        LinkState::Up => "up",
    }
}

/// A reading of the hybrid logical clock, as its milliseconds and its counter within them.
fn clock(reading: Hlc) -> String {
    let wall = reading.wall();
    format!("{wall}-{}", reading.0 - Hlc::first_of(wall).0)
}

/// Bytes as kilobytes with two decimals.
fn kilobytes(bytes: u64) -> String {
    let hundredths = u128::from(bytes) * 100 / 1024;
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// Bytes in the largest unit that does not exceed them, truncated to two decimals.
fn human(bytes: u64) -> String {
    let units = ["K", "M", "G", "T", "P", "E"];
    let Some(power) = (bytes.checked_ilog2().unwrap_or(0) / 10).checked_sub(1) else { return format!("{bytes}B") };
    let unit = 1_u64 << (10 * (power + 1));
    let hundredths = u128::from(bytes % unit) * 100 / u128::from(unit);
    format!("{}.{hundredths:02}{}", bytes / unit, units[power as usize])
}

#[cfg(test)]
mod tests;
