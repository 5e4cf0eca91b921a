//! Adds, renews and removes the entries that this node's clients have in wait queues.
//!
//! A client that waits has no timer and sends nothing. One task renews the entries of all clients, many in a message.

use std::sync::Arc;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{Health, QueueEntry, WaitQueueRequest};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::server::Server;

use super::clients::Wait;
use super::messages::{Outbox, entry, send};

/// The entries of so many clients are renewed before other tasks run.
pub(super) const CLIENTS_AT_ONCE: usize = 512;
/// The most entries in one message.
const ENTRIES_PER_MESSAGE: usize = 512;
/// How often a node looks for silent peers, as a fraction of `request_timeout`.
const SILENCE_CHECK_DIVISOR: u32 = 16;

/// Adds the entries of a client, each in the wait queue of its key, and has them renewed from now on. Nothing happens if they are already.
pub(super) fn add(server: &Server, wait: &Wait) {
    let mut entries = wait.entries.lock();
    if entries.are_renewed {
        return;
    }
    let (silent, mut outbox) = (silent_nodes(server), Outbox::new(server));
    for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
        place(&mut outbox, wait, position, node, queue_node(server, &silent, &wait.command.words[position]));
    }
    entries.are_renewed = true;
}

/// Removes the entries of a client. Those that have ended by themselves need no message, unless a queue waits for the woken client.
pub(super) fn remove(server: &Server, wait: &Wait, is_woken: bool) {
    let mut entries = wait.entries.lock();
    // They are not renewed while the client acts.
    let is_idle = std::mem::take(&mut entries.are_renewed) && !is_woken;
    let have_ended = is_idle && wait.ends_at.is_some_and(|ends_at| ends_at <= Instant::now());
    if have_ended {
        return;
    }
    let mut outbox = Outbox::new(server);
    for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
        place(&mut outbox, wait, position, node, None);
    }
}

/// Renews the entries of all clients after each `request_timeout`, each change of the cluster, and when a node falls silent. It never returns.
pub(super) async fn keep_renewed(server: &Server) {
    loop {
        let cluster_changed = server.replica.cluster_changed.notified();
        let silent = silent_nodes(server);
        let waits: Vec<Arc<Wait>> = server.clients.blocked.clients.lock().values().cloned().collect();
        for waits in waits.chunks(CLIENTS_AT_ONCE) {
            renew(server, &silent, waits);
            yield_now().await;
        }
        drop(waits);
        let falls_silent = async {
            while silent_nodes(server) == silent {
                sleep(server.replica.config.request_timeout() / SILENCE_CHECK_DIVISOR).await;
            }
        };
        tokio::select! {
            biased;
            () = cluster_changed => {}
            _ = timeout(server.replica.config.request_timeout(), falls_silent) => {}
        }
    }
}

/// Renews the entries of these clients, and moves those whose queue is at another node now.
fn renew(server: &Server, silent: &[NodeNumber], waits: &[Arc<Wait>]) {
    let mut by_node = VecMap::<NodeNumber, Vec<QueueEntry<'_>>>::new();
    for wait in waits {
        let mut entries = wait.entries.lock();
        if !entries.are_renewed {
            continue;
        }
        for (position, node) in wait.command.keys.clone().zip(&mut entries.nodes) {
            let key = &wait.command.words[position];
            match queue_node(server, silent, key) {
                Some(same) if *node == Some(same) => {
                    by_node.get_or_insert_default(same).push(entry(wait.id, key));
                }
                first => place(&mut Outbox::new(server), wait, position, node, first),
            }
        }
    }
    for (node, entries) in by_node {
        for entries in entries.chunks(ENTRIES_PER_MESSAGE) {
            send(server, node, WaitQueueRequest::Renew(entries.to_vec()));
        }
    }
}

/// The other nodes that are suspect or down.
pub(super) fn silent_nodes(server: &Server) -> Vec<NodeNumber> {
    let others = server.replica.topology.numbers().filter(|&node| node != server.replica.number);
    others.filter(|&node| server.coordinator.peers.health(node) != Health::Alive).collect()
}

/// The node that keeps the wait queue of a key.
pub(super) fn queue_node(server: &Server, silent: &[NodeNumber], key: &[u8]) -> Option<NodeNumber> {
    server.coordinator.best_eligible(Slot::of_key(key), silent)
}

/// Puts the entry for the key at `position` at the node `to`, if any, and removes it from the `node` that had it.
fn place(outbox: &mut Outbox<'_>, wait: &Wait, position: usize, node: &mut Option<NodeNumber>, to: Option<NodeNumber>) {
    let key = &wait.command.words[position];
    if let Some(former) = std::mem::replace(node, to).filter(|&former| Some(former) != to) {
        outbox.add(former, WaitQueueRequest::Done(entry(wait.id, key)));
    }
    if let Some(to) = to {
        let command = wait.command.for_key(position);
        let (entry, command) = (entry(wait.id, key), command.iter().map(AsRef::as_ref).collect());
        let request = match wait.ends_at {
            Some(ends_at) => WaitQueueRequest::WaitFor(entry, ends_at - Instant::now(), command),
            None => WaitQueueRequest::Wait(entry, command),
        };
        outbox.add(to, request);
    }
}
