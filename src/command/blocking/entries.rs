//! Adds, renews and removes the entries that this node's clients have in wait queues.
//!
//! A client that waits has no timer and sends nothing. One task renews the entries of all clients, many in a message.

use std::sync::Arc;

use tokio::task::yield_now;
use tokio::time::timeout;

use crate::command::server::Server;
use crate::peer::{QueueEntry, WaitQueueRequest};
use crate::ring::{NodeNumber, Slot};
use crate::util::vec_map::VecMap;

use super::clients::Wait;
use super::messages::{entry, send};

/// The entries of so many clients are renewed before other tasks run.
const CLIENTS_AT_ONCE: usize = 512;
/// The most entries in one message.
const ENTRIES_PER_MESSAGE: usize = 512;

/// Adds the entries of a client, each in the wait queue of its key, and has them renewed from now on.
pub(super) fn add(server: &Server, wait: &Wait) {
    let mut entries = wait.entries.lock();
    for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
        place(server, wait, position, node, queue_node(server, &wait.command.words[position]));
    }
    entries.are_renewed = true;
}

/// Removes the entries of a client.
pub(super) fn remove(server: &Server, wait: &Wait) {
    let mut entries = wait.entries.lock();
    entries.are_renewed = false;
    for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
        place(server, wait, position, node, None);
    }
}

/// Renews the entries of all clients after each `request_timeout` and each change of the cluster. It never returns.
pub(super) async fn keep_renewed(server: &Server) {
    loop {
        let cluster_changed = server.replica.cluster_changed.notified();
        let waits: Vec<Arc<Wait>> = server.clients.blocked.clients.lock().values().cloned().collect();
        for waits in waits.chunks(CLIENTS_AT_ONCE) {
            renew(server, waits);
            yield_now().await;
        }
        drop(waits);
        let _ = timeout(server.replica.config.request_timeout(), cluster_changed).await;
    }
}

/// Renews the entries of these clients, and moves those whose queue is at another node now.
fn renew(server: &Server, waits: &[Arc<Wait>]) {
    let mut by_node = VecMap::<NodeNumber, Vec<QueueEntry<'_>>>::new();
    for wait in waits {
        let mut entries = wait.entries.lock();
        if !entries.are_renewed {
            continue;
        }
        for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
            let key = &wait.command.words[position];
            match queue_node(server, key) {
                Some(same) if *node == Some(same) => {
                    by_node.get_or_insert_default(same).push(entry(wait.id, key));
                }
                first => place(server, wait, position, node, first),
            }
        }
    }
    for (node, entries) in by_node {
        for entries in entries.chunks(ENTRIES_PER_MESSAGE) {
            send(server, node, WaitQueueRequest::Renew(entries.to_vec()));
        }
    }
}

/// The node that keeps the wait queue of a key.
fn queue_node(server: &Server, key: &[u8]) -> Option<NodeNumber> {
    server.coordinator.best_eligible(Slot::of_key(key))
}

/// Puts the entry for the key at `position` at the node `to`, if any, and removes it from the `node` that had it.
fn place(server: &Server, wait: &Wait, position: usize, node: &mut Option<NodeNumber>, to: Option<NodeNumber>) {
    let key = &wait.command.words[position];
    if let Some(former) = std::mem::replace(node, to).filter(|&former| Some(former) != to) {
        send(server, former, WaitQueueRequest::Done(entry(wait.id, key)));
    }
    if let Some(to) = to {
        let command = wait.command.for_key(position);
        send(server, to, WaitQueueRequest::Wait(entry(wait.id, key), command.iter().map(AsRef::as_ref).collect()));
    }
}
