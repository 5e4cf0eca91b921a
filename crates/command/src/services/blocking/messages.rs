//! Sends and serves the requests between the node of a blocked client and the node with a wait queue, which may be the same.

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{PeerMessage, PeerRequest, QueueEntry, ServerRequest, WaitQueueRequest};
use tokio::time::Instant;

use crate::catalog::table;
use crate::errors::CommandError;
use crate::server::Server;

use super::clients::Turn;
use super::queues::{Renewal, WaiterId, Wish};

/// An entry is renewed after each `request_timeout`, and dropped after this many of them.
const ENTRY_TIMEOUTS: u32 = 3;

/// The entry of a waiter for `key`, as requests name it.
pub(super) fn entry(id: WaiterId, key: &[u8]) -> QueueEntry<'_> {
    QueueEntry { began: id.began, client: id.client, key }
}

/// The waiter with this entry, whose client is connected to `node`.
fn waiter(entry: QueueEntry<'_>, node: NodeNumber) -> WaiterId {
    WaiterId { began: entry.began, node, client: entry.client }
}

/// Requests for any nodes, this one included. Each other node gets one message when this is dropped.
pub(super) struct Outbox<'a> {
    server: &'a Server,
    messages: VecMap<NodeNumber, PeerMessage>,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(server: &'a Server) -> Self {
        Self { server, messages: VecMap::new() }
    }

    pub(super) fn add(&mut self, to: NodeNumber, request: WaitQueueRequest<'_>) {
        if to == self.server.replica.number {
            serve_peer(self.server, to, request).expect("the command was checked here before");
        } else {
            self.messages.get_or_insert_default(to).push(&PeerRequest::Server(ServerRequest::WaitQueue(request)));
        }
    }

    /// Adds a request for each node that is wanted.
    pub(super) fn add_for(&mut self, is_wanted: impl Fn(NodeNumber) -> bool, request: &WaitQueueRequest<'_>) {
        let Server { replica, coordinator, .. } = self.server;
        coordinator
            .linked_nodes()
            .chain([replica.number])
            .filter(|&node| is_wanted(node))
            .for_each(|node| self.add(node, request.clone()));
    }
}

impl Drop for Outbox<'_> {
    fn drop(&mut self) {
        for (node, message) in std::mem::take(&mut self.messages) {
            drop(self.server.coordinator.peers.exchange(node, message.repeatable()));
        }
    }
}

/// Sends one request to a node, which may be this one.
pub(super) fn send(server: &Server, to: NodeNumber, request: WaitQueueRequest<'_>) {
    Outbox::new(server).add(to, request);
}

/// Tells the proposer of a wave not to wait for a pop.
pub(super) fn pass(server: &Server, turn: Option<Turn>) {
    if let Some((proposer, place)) = turn {
        send(server, proposer, WaitQueueRequest::Pass(place));
    }
}

/// RBLOCK. It fails if a client is to wait with a command that cannot block.
pub(crate) fn serve_peer(server: &Server, from: NodeNumber, request: WaitQueueRequest<'_>) -> Result<(), CommandError> {
    let blocked = &server.clients.blocked;
    match request {
        WaitQueueRequest::Wait(entry, command) => enter(server, from, entry, None, &command)?,
        WaitQueueRequest::WaitFor(entry, time, command) => {
            enter(server, from, entry, Instant::now().checked_add(time), &command)?;
        }
        WaitQueueRequest::Renew(entries) => renew(server, from, entries),
        WaitQueueRequest::Done(entry) => {
            let needs_look = blocked.queues.lock().remove(entry.key, waiter(entry, from));
            if needs_look {
                server.replica.store.awaited_keys.insert(&Bytes::copy_from_slice(entry.key));
            }
        }
        WaitQueueRequest::Wake(entry) => wake(server, from, entry, None),
        WaitQueueRequest::WakeInWave(entry, proposer, place) => wake(server, from, entry, Some((proposer, place))),
        WaitQueueRequest::Lost(entry) => _ = blocked.signal(waiter(entry, server.replica.number), None, None),
        WaitQueueRequest::Pass(place) => server.updates.pass_place(place),
        WaitQueueRequest::Blocked(keys) => blocked.keys.insert(&keys, entry_expiry(server)),
        WaitQueueRequest::Unblocked(key) => blocked.keys.remove(key),
        WaitQueueRequest::Await(number, key) => {
            let key = Bytes::copy_from_slice(key);
            blocked.queues.lock().add_follower(key.clone(), (from, number));
            server.replica.store.awaited_keys.insert(&key);
        }
        WaitQueueRequest::Served(number, version) => {
            // The request may have stopped waiting just now.
            _ = blocked.followers.lock().remove(&number).map(|follower| follower.send(version));
        }
    }
    Ok(())
}

/// Adds an entry of a client of `node` to this node's queues.
fn enter(
    server: &Server,
    node: NodeNumber,
    entry: QueueEntry<'_>,
    ends_at: Option<Instant>,
    command: &[&[u8]],
) -> Result<(), CommandError> {
    let blocking = table::resolve(command.iter().copied())?.blocking.ok_or(CommandError::Syntax)?;
    let wish = Wish { awaited: (blocking.awaited)(command)?, takes: (blocking.takes)(command), ends_at };
    let (key, queues) = (Bytes::copy_from_slice(entry.key), &server.clients.blocked.queues);
    queues.lock().insert(key.clone(), waiter(entry, node), wish, entry_expiry(server));
    server.replica.store.awaited_keys.insert(&key);
    Ok(())
}

/// Wakes a client for the queue at `node`. If its wait has timed out, the queue has not heard of that.
fn wake(server: &Server, node: NodeNumber, entry: QueueEntry<'_>, turn: Option<Turn>) {
    let (id, blocked) = (waiter(entry, server.replica.number), &server.clients.blocked);
    pass(server, blocked.signal(id, Some(&Bytes::copy_from_slice(entry.key)), turn));
    if !blocked.has(id) {
        send(server, node, WaitQueueRequest::Done(entry));
    }
}

/// Renews the entries that the clients of `node` have in this node's queues, and tells it of those that are lost.
fn renew(server: &Server, node: NodeNumber, mut entries: Vec<QueueEntry<'_>>) {
    let expires_at = entry_expiry(server);
    let mut queues = server.clients.blocked.queues.lock();
    entries.retain(|&entry| queues.renew(entry.key, waiter(entry, node), expires_at) == Renewal::Lost);
    drop(queues);
    let mut outbox = Outbox::new(server);
    for lost in entries {
        outbox.add(node, WaitQueueRequest::Lost(lost));
    }
}

/// When an entry that is added or renewed now will expire.
fn entry_expiry(server: &Server) -> Instant {
    Instant::now() + server.replica.config.request_timeout() * ENTRY_TIMEOUTS
}
