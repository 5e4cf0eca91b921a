//! What the node of a blocked client and the node with a wait queue tell each other, and what they do then.
//!
//! | request | meaning |
//! |---|---|
//! | `RBLOCK WAIT began client key word ...` | adds or renews an entry, with the client's command for this key |
//! | `RBLOCK RENEW began client key [began client key ...]` | renews entries |
//! | `RBLOCK DONE began client key` | removes an entry |
//! | `RBLOCK WAKE began client key` | the other way: the key has something for this client |
//! | `RBLOCK LOST began client key` | the other way, after RENEW: this entry has to be added again |
//!
//! Any of them may be lost: entries are renewed and expire.

use bytes::Bytes;
use tokio::time::Instant;

use crate::codec::reply;
use crate::command::catalog::table;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::server::Server;
use crate::peer::PeerMessage;
use crate::ring::NodeNumber;

use super::queues::{Renewal, WaiterId};

/// An entry is renewed after each `request_timeout`, and dropped after this many of them.
const ENTRY_TIMEOUTS: u32 = 3;

/// One message about a client that waits for a key.
pub(super) enum WaitMessage {
    Wait(Vec<Bytes>),
    Done,
    Wake,
    Lost,
}

/// Sends a message to a node, which may be this one.
pub(super) fn send(server: &Server, to: NodeNumber, id: WaiterId, key: &Bytes, message: WaitMessage) {
    if to == server.replica.number {
        return handle(server, id, key, message).expect("the command was tried here before");
    }
    let (verb, words): (&[u8], &[Bytes]) = match &message {
        WaitMessage::Wait(words) => (b"WAIT", words),
        WaitMessage::Done => (b"DONE", &[]),
        WaitMessage::Wake => (b"WAKE", &[]),
        WaitMessage::Lost => (b"LOST", &[]),
    };
    send_request(server, to, verb, std::iter::once((id, &**key)), words);
}

/// Renews entries at a node, which may be this one.
pub(super) fn send_renewals(server: &Server, to: NodeNumber, entries: &[(WaiterId, Bytes)]) {
    let entries = entries.iter().map(|(id, key)| (*id, &**key));
    if to == server.replica.number { renew(server, entries) } else { send_request(server, to, b"RENEW", entries, &[]) }
}

fn send_request<'a>(
    server: &Server,
    to: NodeNumber,
    verb: &[u8],
    entries: impl ExactSizeIterator<Item = (WaiterId, &'a [u8])>,
    words: &[Bytes],
) {
    let mut request = PeerMessage::new();
    request.push_with(|out| {
        reply::array(out, 2 + 3 * entries.len() + words.len());
        reply::bulk(out, b"RBLOCK");
        reply::bulk(out, verb);
        for (id, key) in entries {
            reply::bulk(out, itoa::Buffer::new().format(id.began).as_bytes());
            reply::bulk(out, itoa::Buffer::new().format(id.client).as_bytes());
            reply::bulk(out, key);
        }
        for word in words {
            reply::bulk(out, word);
        }
    });
    drop(server.coordinator.peers.exchange(to, request));
}

#[inline(never)]
pub(in crate::command) fn serve_peer(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    let number = |at| parse_i64(request.arg(at)).map(i64::cast_unsigned).ok_or(CommandError::NotAnInteger);
    let node = context.state.peer.ok_or(CommandError::HandshakeRequired("rblock"))?;
    let entry = |at| Ok((WaiterId { began: number(at)?, node, client: number(at + 1)? }, request.arg(at + 2)));
    let message = match request.arg(1) {
        b"WAIT" if request.len() > 5 => WaitMessage::Wait(request.args().skip(5).map(Bytes::copy_from_slice).collect()),
        b"RENEW" if request.len() % 3 == 2 => {
            let entries: Result<Vec<_>, CommandError> = (2..request.len()).step_by(3).map(entry).collect();
            renew(context.server, entries?.into_iter());
            return Ok(context.ok());
        }
        b"DONE" => WaitMessage::Done,
        b"WAKE" => WaitMessage::Wake,
        b"LOST" => WaitMessage::Lost,
        _ => return Err(CommandError::Syntax),
    };
    let (id, key) = entry(2)?;
    handle(context.server, id, &Bytes::copy_from_slice(key), message)?;
    Ok(context.ok())
}

fn handle(server: &Server, id: WaiterId, key: &Bytes, message: WaitMessage) -> Result<(), CommandError> {
    let blocked = &server.clients.blocked;
    match message {
        WaitMessage::Wait(words) => {
            let args: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
            let blocking = table::resolve(args.iter().copied())?.blocking.ok_or(CommandError::Syntax)?;
            let awaited = (blocking.awaited)(&args)?;
            blocked.queues.lock().insert(key.clone(), id, awaited, entry_expiry(server));
            server.replica.store.awaited_keys.insert(key);
        }
        WaitMessage::Done => {
            blocked.queues.lock().remove(key, id);
            server.replica.store.awaited_keys.insert(key);
        }
        WaitMessage::Wake => blocked.signal(id, Some(key)),
        WaitMessage::Lost => blocked.signal(id, None),
    }
    Ok(())
}

/// Renews entries of this node's queues, and tells the nodes of those that are lost.
fn renew<'a>(server: &Server, entries: impl Iterator<Item = (WaiterId, &'a [u8])>) {
    let (mut queues, expires_at) = (server.clients.blocked.queues.lock(), entry_expiry(server));
    let lost: Vec<_> = entries.filter(|&(id, key)| queues.renew(key, id, expires_at) == Renewal::Lost).collect();
    drop(queues);
    for (id, key) in lost {
        send(server, id.node, id, &Bytes::copy_from_slice(key), WaitMessage::Lost);
    }
}

/// When an entry that is added or renewed now will expire.
fn entry_expiry(server: &Server) -> Instant {
    Instant::now() + server.replica.config.request_timeout() * ENTRY_TIMEOUTS
}
