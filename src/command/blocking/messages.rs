//! Sends and serves the requests between the node of a blocked client and the node with a wait queue, which may be the same.

use bytes::Bytes;
use tokio::time::Instant;

use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::peer::{QueueEntry, ServerRequest, WaitQueueRequest};
use crate::ring::NodeNumber;

use super::queues::{Renewal, WaiterId};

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

/// Sends a request to a node, which may be this one.
pub(super) fn send(server: &Server, to: NodeNumber, request: WaitQueueRequest<'_>) {
    if to == server.replica.number {
        serve_peer(server, to, request).expect("the command was tried here before");
    } else {
        drop(server.coordinator.peers.exchange(to, ServerRequest::WaitQueue(request).into()));
    }
}

/// RBLOCK. It fails if a client is to wait with a command that cannot block.
pub(in crate::command) fn serve_peer(
    server: &Server,
    from: NodeNumber,
    request: WaitQueueRequest<'_>,
) -> Result<(), CommandError> {
    let blocked = &server.clients.blocked;
    match request {
        WaitQueueRequest::Wait(entry, command) => {
            let blocking = table::resolve(command.iter().copied())?.blocking.ok_or(CommandError::Syntax)?;
            let awaited = (blocking.awaited)(&command)?;
            let key = Bytes::copy_from_slice(entry.key);
            blocked.queues.lock().insert(key.clone(), waiter(entry, from), awaited, entry_expiry(server));
            server.replica.store.awaited_keys.insert(&key);
        }
        WaitQueueRequest::Renew(entries) => renew(server, from, entries),
        WaitQueueRequest::Done(entry) => {
            let key = Bytes::copy_from_slice(entry.key);
            blocked.queues.lock().remove(&key, waiter(entry, from));
            server.replica.store.awaited_keys.insert(&key);
        }
        WaitQueueRequest::Wake(entry) => {
            blocked.signal(waiter(entry, server.replica.number), Some(&Bytes::copy_from_slice(entry.key)));
        }
        WaitQueueRequest::Lost(entry) => blocked.signal(waiter(entry, server.replica.number), None),
    }
    Ok(())
}

/// Renews the entries that the clients of `node` have in this node's queues, and tells it of those that are lost.
fn renew(server: &Server, node: NodeNumber, mut entries: Vec<QueueEntry<'_>>) {
    let expires_at = entry_expiry(server);
    let mut queues = server.clients.blocked.queues.lock();
    entries.retain(|&entry| queues.renew(entry.key, waiter(entry, node), expires_at) == Renewal::Lost);
    drop(queues);
    for lost in entries {
        send(server, node, WaitQueueRequest::Lost(lost));
    }
}

/// When an entry that is added or renewed now will expire.
fn entry_expiry(server: &Server) -> Instant {
    Instant::now() + server.replica.config.request_timeout() * ENTRY_TIMEOUTS
}
