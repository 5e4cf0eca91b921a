//! Settings for all nodes: CLUSTER SET and CONFIG SET enter them into the shared table, and each node puts that table in force.
//!
//! A node applies an entry once, when it learns it or starts. So CONFIG SET with LOCAL changes one node, until that restarts or
//! the setting is set for all again. One task applies all entries, which keeps them in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::config::{Assignment, DiskConfig, Effect, LoadedConfig, ServerConfig, Setting, Source};
use ringkv_base::health::settings::{OF_CLUSTER_FIELD, REFUSAL_PREFIX, SAFEGUARDS_FIELD, VALUE_PREFIX};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::shared_table::{CANNOT_SAVE, SharedTable, Sharing};
use ringkv_cluster::replica::FanOut;
use ringkv_peer::{PeerReply, ServerRequest};

use super::settings_change::{MemoryChange, SettingsChange};
use super::settings_table::{Applied, Entry, SettingsFileError, SettingsTable, in_force};
use super::settings_trial::Trial;
use super::{eviction_policy, live_settings, safeguards};
use crate::admin::client::shared_pause;
use crate::admin::{backup_state, lock_keeper, shared_tables};
use crate::errors::CommandError;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::server::Server;
use crate::services::notifications;
use crate::services::table_change::change_table;

const OK: Bytes = Bytes::from_static(b"+OK\r\n");
const IGNORED: &str = "it was started with --ignore-cluster-settings";

/// Checks that this node can use `assignments`. The future gives them to all nodes, and ends with the reply once the linked
/// ones have them.
pub(in crate::admin) fn set(
    server: &Server,
    mut assignments: Vec<Assignment>,
) -> Result<impl Future<Output = Bytes> + use<>, String> {
    let mut trial = SettingsChange::begin(server);
    for Assignment { setting, value } in &mut assignments {
        let Some(value) = value else {
            trial.reset(setting);
            continue;
        };
        trial.set(setting, value.as_bytes()).map_err(|why| format!("cannot set {}: {why}", setting.key))?;
        // An operator may name a part of a value, such as one class of clients.
        *value = setting.show(trial.settings());
    }
    trial.check()?;
    let coordinator = Arc::clone(&server.coordinator);
    let table = Arc::clone(&server.runtime_config.of_cluster);
    let values = assignments.into_iter().map(|Assignment { setting, value }| (setting.key.to_owned(), value)).collect();
    Ok(async move { change(&coordinator, &table, || values).await.map_or_else(|error| error.bytes, |()| OK) })
}

/// Enters the `values` into the table once that has all earlier changes, and ends when they are in force at all linked nodes.
pub(in crate::admin) async fn change(
    coordinator: &ConsistentHashingKvStore,
    table: &Arc<SettingsTable>,
    values: impl FnOnce() -> Vec<(String, Option<String>)>,
) -> Result<(), EncodedReply> {
    let replica = &coordinator.replica;
    let changed = change_table(coordinator, table.clone(), |_| {
        // The classes of events may have been changed outside this table, and the later change has to count.
        let (events_changed_at, _) = coordinator.node.subscriptions.events.latest();
        let now_ms = replica.next_id().hlc().wall().0.max(events_changed_at.saturating_add(1));
        table.insert(values(), replica.number, now_ms);
        Ok(())
    });
    let changed = changed.await;
    table.until_applied().await;
    drop(table.applying.lock().await);
    changed
}

/// RSETTINGS: merges the table of a peer, or replies to its [`Trial`].
pub(crate) fn serve_peer(server: &Server, json: &[u8]) -> Result<Flow, CommandError> {
    if let Ok(trial) = serde_json::from_slice::<Trial>(json) {
        return Ok(Flow::task(std::future::ready(trial.reply(server))));
    }
    let table = Arc::clone(&server.runtime_config.of_cluster);
    table.merge(json).map_err(|why| CommandError::text(format!("ERR {why}")))?;
    Ok(Flow::task(async move {
        table.until_applied().await;
        match table.persist().await {
            Ok(()) => OK,
            Err(error) => reply::encoded_error(&format!("{CANNOT_SAVE} the settings: {error}")),
        }
    }))
}

/// RSETTINGS GET: replies with the table.
pub(crate) fn show_to_peer(context: &mut Context<'_>) -> Flow {
    reply::bulk(&mut context.batch.out, &context.server.runtime_config.of_cluster.to_json());
    Flow::Next
}

/// Takes over the settings of a majority, or of all nodes that answer. Returns how many nodes these are, with this one.
pub(in crate::admin) async fn fetch_settings(server: &Server) -> usize {
    // By then, a node that starts has tried its links.
    server.users().loaded().await;
    ask_for_settings(server).await
}

/// As [`fetch_settings`], over the links that are up at present.
async fn ask_for_settings(server: &Server) -> usize {
    let (Server { coordinator, replica, .. }, table) = (server, &server.runtime_config.of_cluster);
    let enough = (replica.topology.members().len() / 2 + 1).max(replica.topology.quorum.write.into());
    let mut asked = FanOut::to_all(&*coordinator.peers, coordinator.linked_nodes(), &ServerRequest::GetSettings.into());
    let mut heard = 1;
    while heard < enough
        && let Some((node, mut response)) = asked.next(coordinator.until_suspect()).await
    {
        if let Some(PeerReply::Text(json)) = response.replies.pop() {
            match table.merge(&json) {
                Ok(()) => heard += 1,
                Err(error) => {
                    tracing::warn!(peer = replica.topology.name(node), error, "cannot use the settings of a peer");
                }
            }
        }
    }
    table.until_applied().await;
    heard
}

/// `configured` with the settings of the cluster in `directory`. A node needs them before it opens its data, because a log
/// that is switched on later holds no write until a snapshot is done, and the data may not fit into memory.
///
/// # Errors
/// The file of the settings cannot be read or is invalid.
pub fn storage_settings(
    directory: Arc<dyn SmallFiles>,
    configured: DiskConfig,
    own: &ServerConfig,
) -> Result<ServerConfig, SettingsFileError> {
    let table = SettingsTable::default();
    table.load(directory)?;
    let (_, entries) = table.snapshot();
    let mut config = LoadedConfig::default();
    config.server.dir = Some(configured.dir);
    config.server.appendonly = Some(configured.appendonly);
    config.server.appendfsync = configured.appendfsync;
    config.server.save = configured.save;
    config.server.maxmemory = own.maxmemory;
    config.server.cold_bytes_max = own.cold_bytes_max;
    for setting in Setting::all().filter(|setting| {
        matches!(setting.effect, Effect::Disk | Effect::MemoryLimit) && !own.ignores_cluster_value(setting)
    }) {
        let Some(Entry { value: Some(value), .. }) = entries.get(setting.key) else { continue };
        let mut next = config.clone();
        // `load_settings` reports a value that cannot be used.
        if setting.set(&mut next, value.as_bytes(), Source::Command).is_ok() {
            config = next;
        }
    }
    Ok(config.server)
}

/// Puts the settings in the directory of a node in force, before it serves.
///
/// # Errors
/// The file of the settings cannot be read or is invalid.
pub fn load_settings(server: &Server, directory: Arc<dyn SmallFiles>) -> Result<(), SettingsFileError> {
    server.runtime_config.of_cluster.load(directory)?;
    if let Some(memory) = apply_new_entries(server, u64::MAX) {
        memory.run();
    }
    Ok(())
}

/// Learns what the node has missed, and applies, saves and passes on all changes, until it is dropped.
///
/// # Panics
/// If the table of settings closes its channel of changes, which would be a bug.
pub fn replicate_settings(server: Arc<Server>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let table = &server.runtime_config.of_cluster;
        let keep_applying = async {
            let mut generations = table.generations();
            loop {
                let applying = table.applying.lock().await;
                if let Some(memory) = apply_new_entries(&server, server.started_at.0)
                    && !memory.run_aside().await
                {
                    tracing::error!("the memory settings were not changed; restart this node");
                }
                drop(applying);
                generations.changed().await.expect("the table has the sender");
            }
        };
        tokio::join!(
            keep_applying,
            shared_tables::load(&server, ask_for_settings(&server)),
            lock_keeper::run(&server),
            sharing(&server.coordinator, table).run(),
            eviction_policy::share_with_first_peer(&server)
        );
    })
}

/// The fields of `INFO settings`, which `health/settings.rs` reads.
pub(in crate::admin) fn info_fields(server: &Server, with_values: bool) -> Vec<(String, String)> {
    let config = live_settings::current(server);
    let applied = server.runtime_config.of_cluster.applied.borrow();
    let mut of_cluster = in_force(applied.entries.clone());
    of_cluster.retain(|key, entry| entry.value.is_some() && !backup_state::owns(key) && key != shared_pause::KEY);
    let of_cluster: Vec<String> = of_cluster.into_keys().collect();
    let compared = Setting::all().filter(|setting| with_values && !setting.is_of_machine && !setting.names.is_empty());
    let mut fields = vec![(OF_CLUSTER_FIELD.to_owned(), of_cluster.join(" "))];
    fields.extend(compared.map(|setting| (format!("{VALUE_PREFIX}{}", setting.key), setting.show(&config))));
    fields.extend(with_values.then(|| (SAFEGUARDS_FIELD.to_owned(), safeguards::of(server, &config))));
    fields.extend(applied.refusals.iter().map(|(key, why)| (format!("{REFUSAL_PREFIX}{key}"), why.clone())));
    fields
}

pub(in crate::admin) fn sharing<'a>(
    coordinator: &'a ConsistentHashingKvStore,
    table: &'a Arc<SettingsTable>,
) -> Sharing<'a> {
    Sharing { table: table.clone(), replica: &coordinator.replica, peers: &*coordinator.peers }
}

/// Puts the entries in force that have changed since the last call. One that the node cannot use holds up no other.
/// Changes up to `earlier_ms` count as made before the node's start.
fn apply_new_entries(server: &Server, earlier_ms: u64) -> Option<MemoryChange> {
    let table = &server.runtime_config.of_cluster;
    let (generation, entries) = table.snapshot();
    let before = in_force(table.applied.borrow().entries.clone());
    let now = in_force(entries.clone());
    let mut refusals = table.applied.borrow().refusals.clone();
    let known = Setting::all().filter(|setting| setting.is_mutable() && setting.effect != Effect::Password);
    let (ignored, used): (Vec<_>, Vec<_>) = known
        .filter_map(|setting| Some((setting, now.get(setting.key)?)))
        .filter(|(setting, entry)| before.get(setting.key) != Some(entry))
        .partition(|(setting, entry)| {
            server.settings.ignores_cluster_value(setting) && entry.value.is_some() && entry.changed_at <= earlier_ms
        });
    for (Setting { key, .. }, _) in ignored {
        tracing::warn!(key, reason = IGNORED, "this node ignores a setting of the cluster");
        refusals.insert((*key).to_owned(), IGNORED.to_owned());
    }
    let (of_tls, others): (Vec<_>, Vec<_>) = used.into_iter().partition(|(setting, _)| setting.effect == Effect::Tls);
    let mut memory = None;
    for group in [of_tls, others].iter().filter(|group| !group.is_empty()) {
        memory = apply_group(server, group, &mut refusals).or(memory);
        for (Setting { key, .. }, Entry { value, .. }) in group {
            match (refusals.get(*key), value) {
                (Some(reason), _) => tracing::warn!(key, reason, "this node cannot use a setting of the cluster"),
                (None, Some(value)) => {
                    tracing::info!(
                        key,
                        value,
                        "a setting of the cluster overrides the configured one, unless the node starts with --ignore-cluster-settings"
                    );
                }
                (None, None) => {}
            }
        }
    }
    lock_keeper::follow_table(server, &entries);
    shared_pause::follow_table(server, &before, &now);
    table.applied.send_replace(Applied { generation, entries, refusals });
    memory
}

/// Applies these entries as one change, and notes in `refusals` which of them the node cannot use.
fn apply_group(
    server: &Server,
    group: &[(&Setting, &Entry)],
    refusals: &mut BTreeMap<String, String>,
) -> Option<MemoryChange> {
    let mut change = SettingsChange::begin(server);
    for (setting, entry) in group {
        refusals.remove(setting.key);
        match &entry.value {
            Some(value) => {
                if let Err(reason) = change.set(setting, value.as_bytes()) {
                    refusals.insert(setting.key.to_owned(), reason);
                    continue;
                }
            }
            None => change.reset(setting),
        }
        if setting.effect == Effect::Events {
            notifications::merge(&server.node, entry.changed_at, change.settings().server.notify_keyspace_events);
        }
    }
    change.apply().unwrap_or_else(|reason| {
        refusals.extend(group.iter().map(|(setting, _)| (setting.key.to_owned(), reason.clone())));
        None
    })
}
