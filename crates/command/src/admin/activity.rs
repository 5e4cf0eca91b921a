//! Gathers the report of this node's [activity](ringkv_base::activity) from its parts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::activity::report::{Connection, Delays, Report, Request};
use ringkv_base::activity::{Levels, Totals, keep_largest, keep_largest_of_each, micros, text};
use ringkv_cluster::replica::Replica;
use ringkv_peer::SlowCause;

use super::process;
use crate::admin::client::registry::Client;
use crate::catalog::table;
use crate::server::Server;

/// A request is shown as running after so long.
const RUNNING_TIME_MIN: Duration = Duration::from_millis(100);

/// Lets the periods of the node's activity pass. Call it several times a second.
pub fn advance_activity(server: &Server) {
    server.replica.activity.advance(server.replica.machine_time(), || measure(server));
}

pub(super) fn report(server: &Server) -> Report {
    let (replica, pace) = (&server.replica, &server.node.pace);
    let node = replica.topology.name(replica.number);
    let mut report = replica.activity.report(node, measure(server));
    report.since_pause_usec = server.pause.ended_ago().map(micros);
    let cause = replica.slow_nodes.cause(replica.number);
    report.delays = Delays {
        limit_usec: micros(pace.delay_limit_min()),
        processor_usec: micros(pace.frequent_delay_by(SlowCause::Processor)),
        has_slow_processor: cause == Some(SlowCause::Processor),
        has_slow_links: cause == Some(SlowCause::Link)
            && pace.frequent_delay_by(SlowCause::Link) >= pace.delay_limit_min(),
        is_disk_unwell: !replica.is_disk_well(),
        ..Delays::default()
    };
    for (peer, round_trip) in pace.shortest_round_trips() {
        report.delays.round_trips_usec.insert(replica.topology.name(peer).to_owned(), micros(round_trip));
    }
    let mut clients = server.clients.all();
    clients.retain(|client| !client.is_peer());
    report.tables.running_requests = running_requests(node, &clients);
    report.tables.largest_clients = largest_clients(node, &clients);
    report
}

/// The number of slots of which this node is a replica.
pub(super) fn slots_owned(replica: &Replica) -> u16 {
    let share = replica.topology.ring.shares().get(replica.number.as_usize()).copied().unwrap_or_default();
    share.primary_slots + share.replica_slots
}

fn measure(Server { metrics, node, replica, clients, statistics, .. }: &Server) -> (Totals, Levels) {
    let mut totals = Totals {
        refused_connections: statistics.rejected_connections.load(Ordering::Relaxed),
        hits: metrics.lookups.hits(),
        misses: metrics.lookups.misses(),
        evictions: node.memory.evicted_keys.load(Ordering::Relaxed),
        cold_reads: node.replica.store.cold().reads().all.load(Ordering::Relaxed),
        processor_time: process::cpu().total(),
        disk_bytes: process::written_bytes(),
        ..Totals::default()
    };
    totals.errors.extend(metrics.errors.unexpected());
    let levels = Levels {
        memory_bytes: process::memory().resident,
        keys: replica.store.counts().live_keys as u64,
        slots: slots_owned(replica).into(),
        clients: clients.count().saturating_sub(clients.link_count()) as u64,
        disk_delay: node.pace.frequent_delay_by(SlowCause::Disk),
    };
    (totals, levels)
}

fn running_requests(node: &str, clients: &[Arc<Client>]) -> Vec<Request> {
    let running = clients.iter().filter_map(|client| Some((client, client.progress.request(RUNNING_TIME_MIN)?)));
    let mut running: Vec<_> = running.filter(|(_, request)| table::spec_of(request.1).is_of_applications()).collect();
    keep_largest_of_each(
        &mut running,
        |row| micros(row.1.0),
        |(_, one), (_, other)| (one.1, &one.2) == (other.1, &other.2),
    );
    let rows = running.into_iter().map(|(client, (time, command, key))| Request {
        node: node.to_owned(),
        command: table::spec_of(command).title(),
        key: key.as_deref().map(text::key),
        client: Some(client.label()),
        usec: micros(time),
        ..Request::default()
    });
    rows.collect()
}

fn largest_clients(node: &str, clients: &[Arc<Client>]) -> Vec<Connection> {
    let sizes = clients.iter().map(|client| (client, client.account.bytes().map(|bytes| bytes as u64)));
    let mut sizes: Vec<_> = sizes.filter(|(_, bytes)| *bytes != [0; 3]).collect();
    keep_largest(&mut sizes, |(_, bytes)| bytes.iter().sum());
    let rows = sizes.into_iter().map(|(client, [input, arguments, output])| Connection {
        node: node.to_owned(),
        name: Some(client.label()),
        is_subscriber: client.info().subscriptions.any(),
        memory_bytes: input + arguments + output,
        unread_bytes: output,
        unread_usec: micros(client.progress.unread_time()),
    });
    rows.collect()
}
