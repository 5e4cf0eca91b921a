//! What a node does when the table of settings tells it of a restore's lock, position or end (`standby.rs`).
//!
//! The node saves and confirms such a change only once it is *settled*: after a new lock, its requests in flight have ended, and
//! before a position or the end, its data are on its disk. That holds however it has learned of the change.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::{DEADLINE_TIMEOUTS, EXTENDED_TIMEOUTS_MAX};
use ringkv_base::version::Incarnation;
use ringkv_cluster::node::shared_table::{OFFER_INTERVAL, Sharing, Unconfirmed};
use tokio::time::{Instant, sleep};

use super::client::registry::Client;
use super::config::settings_table::{Entries, Obstacle};
use super::restore_lock::{SYNC, TIME, TOKEN};
use crate::server::Server;
use crate::services::blocking::Unblock;

/// How often a new lock looks whether the requests have ended.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause after the data could not be saved.
const SAVE_RETRY: Duration = Duration::from_secs(1);
/// An offer of the table waits for this fraction of `request_timeout` at most, since it holds up its link.
const PATIENCE_DIVISOR: u32 = 8;

/// For how long an offer waits for the disk, and how soon it is repeated at the latest.
pub(super) fn patience(server: &Server) -> Duration {
    server.replica.config.request_timeout() / PATIENCE_DIVISOR
}

/// Puts the token of these entries in force.
pub(super) fn follow_table(server: &Server, entries: &Entries) {
    let token = value(entries, TOKEN).and_then(|text| text.parse().ok()).unwrap_or(0);
    server.runtime_config.restore_lock.set(token, linked_processes(server));
}

/// Settles each change of the table, and tells returning peers of a lock, until the future is dropped.
pub(super) async fn run(server: &Server) {
    tokio::join!(keep_settling(server), keep_informing(server));
}

async fn keep_settling(server: &Server) {
    let table = &server.runtime_config.of_cluster;
    let mut applied = table.applied.subscribe();
    loop {
        let (generation, entries) = {
            let applied = applied.borrow_and_update();
            (applied.generation, applied.entries.clone())
        };
        let before = table.settled_entries();
        let has_changed = |key| value(&entries, key) != value(&before, key);
        if has_changed(TOKEN) {
            end_requests(server).await;
        }
        if has_changed(SYNC) || has_changed(TIME) {
            tokio::select! {
                biased;
                () = save_data(server) => {}
                () = until_saving_awaits_catch_up(server), if !is_on(Mutation::LockAwaitsCatchUp) => {}
            }
        }
        table.settle(generation, entries);
        applied.changed().await.expect("the table has the sender");
    }
}

/// Waits for the requests that have begun before the lock. Clients that outlast the deadline of a request are closed.
async fn end_requests(server: &Server) {
    let (began, timeout) = (Instant::now(), server.replica.config.request_timeout());
    let mut busy = server.clients.all();
    busy.retain(|client| client.info().peer.is_none());
    let mut is_proposing = true;
    let lock = &server.runtime_config.restore_lock;
    // These requests need the links, so no offer waits for long.
    note_obstacle(server, "requests of clients have not ended yet".to_owned(), POLL_INTERVAL);
    while lock.is_held() && (is_proposing || !busy.is_empty() || !lock.has_asked_peers()) {
        // The pause comes first, so that a session which has just missed the lock shows that it uses keys.
        sleep(POLL_INTERVAL).await;
        busy.retain(|client| interrupt(server, client));
        if began.elapsed() > timeout * DEADLINE_TIMEOUTS {
            for client in &busy {
                client.kill_token.kill();
            }
        }
        // An update may outlive its client, and the node that has forwarded it.
        is_proposing = !server.updates.is_idle() && began.elapsed() < timeout * EXTENDED_TIMEOUTS_MAX;
    }
}

/// Ends the wait of a blocked client, which would take elements from the restored keys. Returns whether it still has a request.
fn interrupt(server: &Server, client: &Client) -> bool {
    let clients = &server.clients;
    let uses_keys = client.progress.uses_keys_since().is_some() && clients.get(client.id).is_some();
    let is_blocked = clients.blocked.unblock(client.id, Unblock::Error);
    uses_keys || is_blocked
}

async fn save_data(server: &Server) {
    note_obstacle(server, "its data are not on its disk yet".to_owned(), patience(server));
    while let Err(error) = server.node.persistence.make_durable().await {
        note_obstacle(server, format!("its data cannot be saved: {error}"), patience(server));
        sleep(SAVE_RETRY).await;
    }
}

/// Such a node has to confirm without its data, since its peers let it catch up only afterwards. Until then it counts toward no
/// quorum, and then it saves what it has fetched.
async fn until_saving_awaits_catch_up(server: &Server) {
    while !server.node.persistence.awaits_catch_up() {
        sleep(patience(server)).await;
    }
}

fn note_obstacle(server: &Server, reason: String, patience: Duration) {
    server.runtime_config.of_cluster.note_obstacle(Obstacle { reason, patience });
}

/// Notes which peers have confirmed the lock, and which have fallen silent before that.
async fn keep_informing(server: &Server) {
    let (table, lock) = (&server.runtime_config.of_cluster, &server.runtime_config.restore_lock);
    let sharing = Sharing { table: table.clone(), replica: &server.replica, peers: &*server.coordinator.peers };
    let mut applied = table.applied.subscribe();
    loop {
        applied.wait_for(|_| lock.is_held()).await.expect("the table has the sender");
        let due: Vec<_> =
            linked_processes(server).filter(|&(node, process)| !lock.is_confirmed_by(node, process)).collect();
        let outcomes = sharing.offer(due.iter().map(|&(node, _)| (node, 0)).collect()).await;
        for (node, process) in due {
            if outcomes.iter().any(|(peer, result)| *peer == node && result.is_ok()) {
                lock.note_confirmation(node, process);
            }
        }
        lock.retain_finishing(|node| {
            outcomes.iter().any(|(peer, result)| *peer == node && matches!(result, Err(Unconfirmed::Refused(_))))
        });
        sleep(OFFER_INTERVAL).await;
    }
}

fn linked_processes(server: &Server) -> impl Iterator<Item = (NodeNumber, Incarnation)> {
    server.coordinator.linked_nodes().map(|node| (node, server.coordinator.peers.incarnation(node)))
}

fn value<'a>(entries: &'a Entries, key: &str) -> Option<&'a str> {
    entries.get(key)?.value.as_deref()
}
