//! `/overview` and `/history`: the state of the whole cluster and its last hour as JSON, which the dashboard draws.
//!
//! The other nodes are asked for their INFO over the links, so they need no HTTP port and no password leaves this node.
//! States and verdict are those of `ringkv status`.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::activity::View;
use ringkv_base::activity::report::{ACTIVITY, HISTORY, Point, Report, decode};
use ringkv_base::health::Survey;
use ringkv_base::health::loading::is_loading;
use ringkv_base::health::node_report::{NodeReport, NodeState};
use ringkv_base::health::settings::VALUE_PREFIX;
use ringkv_base::health::verdict::{Assessment, Row, assess};
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use ringkv_cluster::node::membership::Proposer;
use ringkv_cluster::replica::{FanOut, Patience};
use ringkv_command::Server;
use ringkv_command::catalog::table;
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest};
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Service;
use super::info::Fields;
use super::local_client::LocalClient;
use super::response::HttpError;

/// The sections of INFO that each node is asked for.
const SECTIONS: [&str; 10] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "commandstats",
    "latencystats",
    "ring",
    "convergence",
    "settings",
    ACTIVITY,
];
/// The numbers of INFO that are passed on as they are.
const NUMBERS: [&str; 17] = [
    "server_time_usec",
    "uptime_in_seconds",
    "connected_clients",
    "throttled_clients",
    "used_memory",
    "used_memory_rss",
    "used_memory_dataset",
    "maxmemory",
    "maxmemory_dataset",
    "cold_bytes",
    "cold_bytes_max",
    "topology_changing",
    "records_moved",
    "tombstones",
    "repairs_by_hint",
    "repairs_by_read",
    "repairs_by_anti_entropy",
];
/// How long one overview serves all viewers.
const CACHE_TIME: Duration = Duration::from_secs(1);

/// The last overview, and when it was made: by whether its users may read the settings, and whether they may see names.
#[derive(Default)]
pub(super) struct Cache([[Mutex<Cached>; 2]; 2]);

type Cached = Option<(Instant, Value)>;

/// The overview for the user of `client`, who needs INFO. It has what this node's own INFO shows that user.
pub(super) async fn get(service: &Service, mut client: LocalClient) -> Result<Value, HttpError> {
    let own_info = client.info(&SECTIONS).await?;
    drop(client);
    let shows_settings = own_info.lines().any(|line| line.starts_with(VALUE_PREFIX));
    let shows_names = !decode::<Report>(&own_info, ACTIVITY).map_err(HttpError::internal)?.hides_names;
    let mut cache = service.overview.0[usize::from(shows_settings)][usize::from(shows_names)].lock().await;
    if let Some((_, overview)) = cache.as_ref().filter(|(made_at, _)| made_at.elapsed() < CACHE_TIME) {
        return Ok(overview.clone());
    }
    let server = Arc::clone(&service.server);
    let (infos, change) =
        tokio::join!(ask_peers(&server, &SECTIONS, &own_info, shows_settings), describe_change(&server));
    let loading = loading_nodes(&server).await;
    // The verdict visits every slot for every node, which clients should not wait for.
    let overview = task::spawn_blocking(move || describe(&server, &infos, loading, shows_names)).await;
    let mut overview = overview.map_err(HttpError::internal)??;
    overview["change"] = change.into();
    Ok(cache.insert((Instant::now(), overview)).1.clone())
}

/// The id and the history of each node that has one. The overview says why a node has none.
pub(super) async fn history(service: &Service, mut client: LocalClient) -> Result<String, HttpError> {
    let own_info = client.info(&[HISTORY]).await?;
    let infos = ask_peers(&service.server, &[HISTORY], &own_info, false).await;
    let points = |(id, info): NodeInfo| Some((id, decode::<Vec<Point>>(&info.ok()?, HISTORY).ok()?));
    let encode = move || serde_json::to_string(&infos.into_iter().filter_map(points).collect::<Vec<_>>());
    task::spawn_blocking(encode).await.map_err(HttpError::internal)?.map_err(HttpError::internal)
}

/// The line of CLUSTER PROGRESS, if a change is under way.
async fn describe_change(server: &Server) -> Option<String> {
    let (node, peers) = (&server.node, &*server.coordinator.peers);
    if node.membership.state().is_stable() { None } else { Some(Proposer { node, peers }.describe().await) }
}

/// The id of a node, and its INFO or the reason why there is none.
type NodeInfo = (String, Result<String, String>);

/// These sections of each node, in the order of their numbers.
async fn ask_peers(server: &Server, sections: &[&str], own_info: &str, shows_settings: bool) -> Vec<NodeInfo> {
    let is_shown = |line: &&str| shows_settings || !line.starts_with(VALUE_PREFIX);
    let replica = &server.replica;
    let message = PeerMessage::from(ServerRequest::Info(sections.iter().map(|name| name.as_bytes()).collect()));
    let others = replica.topology.numbers().filter(|&node| node != replica.number);
    let mut replies = FanOut::to_all(&*server.coordinator.peers, others, &message).replies(Patience::UntilDown).await;
    let mut info_of = |node| match replies.remove(&node).flatten() {
        _ if node == replica.number => Ok(own_info.to_owned()),
        Some(PeerReply::Text(text)) => {
            Ok(String::from_utf8_lossy(&text).split_inclusive('\n').filter(is_shown).collect())
        }
        Some(PeerReply::Refused(reason)) => Err(reason),
        _ => Err("it does not answer".to_owned()),
    };
    replica.topology.numbers().map(|node| (replica.topology.name(node).to_owned(), info_of(node))).collect()
}

/// The addresses of the members without a link that say that they are loading.
async fn loading_nodes(Server { replica, coordinator, .. }: &Server) -> BTreeSet<String> {
    let linked: Vec<_> = coordinator.linked_nodes().chain([replica.number]).collect();
    let absent = replica.topology.members().iter().filter(|member| !linked.contains(&member.number));
    let ask = |address: String| task::boxed(async { is_loading(&address).await.then_some(address) });
    let asked = absent.map(|member| ask(member.node.announced().to_owned())).collect();
    task::join_all(asked).await.into_iter().flatten().collect()
}

fn describe(
    server: &Server,
    infos: &[NodeInfo],
    loading: BTreeSet<String>,
    shows_names: bool,
) -> Result<Value, HttpError> {
    let replica = &server.replica;
    let (mut survey, mut fields) = (Survey { loading, ..Survey::default() }, VecMap::new());
    let topology = &*replica.topology;
    for (node, (_, info)) in topology.members().iter().map(|member| &member.node).zip(infos) {
        let address = node.announced().to_owned();
        match info.as_deref().map_err(String::clone).and_then(NodeReport::parse) {
            Ok(report) => drop(survey.reports.insert(address, report)),
            Err(reason) => drop(survey.errors.insert(address, reason)),
        }
        fields.extend(info.as_deref().ok().map(|info| (node.id.as_str(), Fields::of_info(info))));
    }
    let Assessment { cluster, quorum: (n, w, r), rows, backups, warnings, verdict } =
        assess(&survey).ok_or_else(|| HttpError::internal("no node has reported its state"))?;
    let internal = table::everything().filter(|spec| spec.is_internal()).map(|spec| spec.name).collect();
    let nodes: Value =
        rows.iter().map(|row| describe_node(row, &survey, fields.get(row.id.as_str()), &internal)).collect();
    let (ranges, row) = (topology.ring.ranges(), |node| rows.iter().position(|row| row.id == topology.name(node)));
    let ranges: Value =
        ranges.map(|(first, last, list)| json!([first.number(), last.number(), row(list.primary())])).collect();
    let reports = activity_reports(infos, shows_names);
    let points: Vec<_> = reports.iter().filter_map(|(id, report)| Some((id, &report.as_ref().ok()?.points))).collect();
    Ok(json!({
        "activity": View::of(&reports),
        "points": points,
        "cluster": cluster,
        "node": replica.topology.name(replica.number),
        "quorum": { "n": n, "w": w, "r": r },
        "verdict": verdict.word().to_lowercase(),
        "reason": verdict.reason(),
        "warnings": warnings,
        "last_backup_age_seconds": backups.and_then(|backups| backups.age_seconds),
        "nodes": nodes,
        "ranges": ranges,
    }))
}

/// One node, without the commands between nodes, whose names are `internal`.
fn describe_node(row: &Row, survey: &Survey, info: Option<&Fields<'_>>, internal: &HashSet<&str>) -> Value {
    let is_well = survey.reports.values().any(|report| report.id == row.id && !report.is_in_trouble());
    let mut node = json!({
        "id": row.id,
        "address": row.address,
        "state": row.state_word(),
        "in_trouble": row.state != NodeState::Alive || !is_well,
        "keys": row.keys_held,
        "slots": row.slots_owned,
        "sync_percent": row.sync_percent,
        "hints": row.hints.map(|(count, _)| count),
        "lag_ms": row.lag_ms,
    });
    let Some(info) = info else { return node };
    for name in NUMBERS {
        node[name] = info.number(name).into();
    }
    let commands = info.lines("cmdstat_").filter(|(name, _)| !internal.contains(name)).map(|(name, line)| {
        let p99 = Fields::of_line(&info.text(&format!("latency_percentiles_usec_{name}"))).number("p99");
        (name.to_owned(), json!({ "calls": line.number("calls"), "usec": line.number("usec"), "p99_usec": p99 }))
    });
    node["commands"] = commands.collect::<Map<_, _>>().into();
    node["version"] = info.text("ringkv_version").into();
    node
}

fn activity_reports(infos: &[NodeInfo], shows_names: bool) -> Vec<(String, Result<Report, String>)> {
    let report = |info: &Result<String, String>| {
        let mut report: Report = decode(info.as_ref()?, ACTIVITY)?;
        if !shows_names {
            report.hide_names();
        }
        Ok(report)
    };
    infos.iter().map(|(id, info)| (id.clone(), report(info))).collect()
}
