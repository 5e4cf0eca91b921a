//! Whether new settings would cost a node most of its keys or clients, as a forgotten unit or digit does.
//!
//! Only what a change makes worse counts, so a node that is in trouble already takes every other setting.

use std::net::SocketAddr;
use std::time::Duration;

use ringkv_base::config::{LoadedConfig, MaxmemoryPolicy, ServerConfig, TlsAuthClients};
use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_cluster::node::Limits;
use ringkv_store::Footprint;

use crate::admin::client::registry::Client;
use crate::server::Server;

/// A lower limit of memory has no room for any real load, so it is a loss also at a node that is still empty.
const MEMORY_BYTES_MIN: u64 = 64 << 10;
/// A lower limit of a client's buffer is exceeded by ordinary replies and messages.
const OUTPUT_BYTES_MIN: u64 = 1 << 10;

/// What this node would lose by a change from `old` to `new`, if that is most of its keys or clients.
pub(in crate::admin) fn of(server: &Server, old: &LoadedConfig, new: &LoadedConfig) -> Option<String> {
    let loss = of_memory(server, old, new)
        .or_else(|| of_databases(server, &old.server, &new.server))
        .or_else(|| of_clients(server, &old.server, &new.server))?;
    Some(format!("at {}, {loss}", server.node_config.id))
}

fn of_memory(server: &Server, old: &LoadedConfig, new: &LoadedConfig) -> Option<String> {
    let reach = |policy: MaxmemoryPolicy| (policy != MaxmemoryPolicy::NoEviction, policy.covers_all_keys());
    let limit = new.server.maxmemory;
    let is_lower = old.server.maxmemory == 0 || limit < old.server.maxmemory;
    let evicts_more = reach(new.cluster.maxmemory_policy) > reach(old.cluster.maxmemory_policy);
    if limit == 0 || !(is_lower || evicts_more) {
        return None;
    }
    if limit < MEMORY_BYTES_MIN {
        return Some(format!("a maxmemory of {limit} bytes has no room for keys (a unit such as gb may be missing)"));
    }
    let keys: Footprint = Slot::all().map(|slot| server.replica.store.slot_footprint(slot)).sum();
    let held = keys.total();
    let lost = Limits::of(&new.server).excess(keys);
    is_most(lost, held).then(|| format!("maxmemory would leave {} bytes for keys that take {held} bytes", held - lost))
}

fn of_databases(server: &Server, old: &ServerConfig, new: &ServerConfig) -> Option<String> {
    if new.databases >= old.databases {
        return None;
    }
    let counts = server.replica.store.counts().live_keys_by_database;
    let keys_below = |databases: u16| -> usize {
        let is_offered = |database: Database| database != Database::INTERNAL && database.number() < databases;
        counts.iter().filter(|(database, _)| is_offered(**database)).map(|(_, keys)| keys).sum()
    };
    let all = keys_below(old.databases);
    let lost = all - keys_below(new.databases);
    is_most(lost, all).then(|| format!("databases would put {lost} of {all} keys out of reach"))
}

/// Whether these settings close a client, or refuse it when it connects again.
type ClientRule = fn(&Server, &ServerConfig, &Client) -> bool;

const CLIENT_RULES: [(&str, ClientRule); 5] = [
    ("timeout", is_timed_out),
    ("protected_mode", is_denied),
    ("tls_auth_clients", needs_certificate),
    ("client_output_buffer_limit", lacks_output_buffer),
    ("maxmemory_clients", lacks_memory),
];

fn of_clients(server: &Server, old: &ServerConfig, new: &ServerConfig) -> Option<String> {
    let mut clients = server.clients.all();
    clients.retain(|client| client.info().peer.is_none());
    let all = clients.len();
    let beyond_limit = if new.max_clients < old.max_clients { all.saturating_sub(new.max_clients) } else { 0 };
    let lost_by = |(key, excludes): (&'static str, ClientRule)| {
        (key, clients.iter().filter(|client| excludes(server, new, client) && !excludes(server, old, client)).count())
    };
    let mut losses = std::iter::once(("max_clients", beyond_limit)).chain(CLIENT_RULES.map(lost_by));
    let (key, lost) = losses.find(|&(_, lost)| is_most(lost, all))?;
    Some(format!("{key} could close or refuse {lost} of {all} clients"))
}

fn is_timed_out(Server { replica, .. }: &Server, settings: &ServerConfig, client: &Client) -> bool {
    let timeout = Duration::from_secs(settings.timeout);
    !timeout.is_zero() && client.is_idle(timeout, replica.wall.now(), replica.last_clock_step())
}

fn is_denied(server: &Server, settings: &ServerConfig, client: &Client) -> bool {
    let is_remote = client.address.parse().is_ok_and(|address: SocketAddr| !address.ip().to_canonical().is_loopback());
    settings.protected_mode && is_remote && !server.runtime_config.has_password()
}

/// The node does not keep track of which clients have one.
fn needs_certificate(_: &Server, settings: &ServerConfig, client: &Client) -> bool {
    let uses_tls =
        client.local_address.parse().is_ok_and(|address: SocketAddr| Some(address.port()) == settings.tls_port);
    uses_tls && settings.tls_auth_clients == TlsAuthClients::Yes
}

fn lacks_output_buffer(_: &Server, settings: &ServerConfig, client: &Client) -> bool {
    let limits = &settings.client_output_buffer_limit;
    let limit = if client.info().subscriptions.any() { limits.pubsub() } else { limits.normal() };
    (1..OUTPUT_BYTES_MIN).contains(&limit.hard_bytes)
}

fn lacks_memory(_: &Server, settings: &ServerConfig, _: &Client) -> bool {
    settings.maxmemory_clients.bytes(settings.maxmemory).is_some_and(|bytes| bytes < MEMORY_BYTES_MIN)
}

fn is_most(part: usize, all: usize) -> bool {
    part > all / 2
}
