//! What the node of a blocked client and the node with a wait queue tell each other, and what they do then.
//!
//! | request | meaning |
//! |---|---|
//! | `RBLOCK WAIT began client key word ...` | adds or renews an entry, with the client's command for this key |
//! | `RBLOCK DONE began client key` | removes it |
//! | `RBLOCK WAKE began client key` | the other way: the key has something for this client |
//!
//! Any of them may be lost: entries are renewed and expire.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::codec::reply;
use crate::command::catalog::table;
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::server::Server;
use crate::peer::PeerMessage;
use crate::ring::{NodeNumber, Slot};
use crate::store::StoredRecord;

use super::queues::{WAKE_TIMEOUT, Waiter, WaiterId};

/// An entry is renewed after each `request_timeout`, and dropped after this many of them.
const ENTRY_TIMEOUTS: u32 = 3;

/// One message about a client that waits for a key.
pub(super) enum WaitMessage {
    Wait(Vec<Bytes>),
    Done,
    Wake,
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
    };
    let (began, client) = (id.began.to_string(), id.client.to_string());
    let head = [b"RBLOCK", verb, began.as_bytes(), client.as_bytes(), key];
    let mut request = PeerMessage::new();
    request.push_with(|out| {
        reply::array(out, head.len() + words.len());
        head.into_iter().chain(words.iter().map(|word| &**word)).for_each(|word| reply::bulk(out, word));
    });
    drop(server.coordinator.peers.exchange(to, request));
}

#[inline(never)]
pub(in crate::command) fn serve_peer(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let request = context.request;
    let number = |at| parse_i64(request.arg(at)).map(i64::cast_unsigned).ok_or(CommandError::NotAnInteger);
    let node = context.state.peer.ok_or(CommandError::HandshakeRequired("rblock"))?;
    let message = match request.arg(1) {
        b"WAIT" if request.len() > 5 => WaitMessage::Wait(request.args().skip(5).map(Bytes::copy_from_slice).collect()),
        b"DONE" => WaitMessage::Done,
        b"WAKE" => WaitMessage::Wake,
        _ => return Err(CommandError::Syntax),
    };
    let id = WaiterId { began: number(2)?, node, client: number(3)? };
    handle(context.server, id, &Bytes::copy_from_slice(request.arg(4)), message)?;
    Ok(context.ok())
}

fn handle(server: &Server, id: WaiterId, key: &Bytes, message: WaitMessage) -> Result<(), CommandError> {
    let (blocked, replica) = (&server.clients.blocked, &server.replica);
    match message {
        WaitMessage::Wait(words) => {
            let args: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
            let blocking = table::resolve(args.iter().copied())?.blocking.ok_or(CommandError::Syntax)?;
            let awaited = (blocking.awaited)(&args)?;
            let expires_at = Instant::now() + replica.config.request_timeout() * ENTRY_TIMEOUTS;
            blocked.queues.lock().insert(key.clone(), id, Waiter { awaited, expires_at, woken_at: None });
        }
        WaitMessage::Done => blocked.queues.lock().remove(key, id),
        WaitMessage::Wake => {
            if let Some(signal) = blocked.clients.lock().get(&id.client) {
                signal.wake(id.began, key);
            }
            return Ok(());
        }
    }
    replica.store.awaited_keys.insert(key);
    Ok(())
}

/// Wakes the clients in this node's wait queues when their keys have something for them, until the future is dropped.
pub async fn wake_clients(server: Arc<Server>) {
    let (replica, queues) = (&server.replica, &server.clients.blocked.queues);
    let mut sweeps = interval(WAKE_TIMEOUT);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let keys = tokio::select! {
            changed = replica.store.awaited_keys.changed() => changed.into_iter().collect(),
            at = sweeps.tick() => queues.lock().sweep(at),
        };
        for key in keys {
            let now = replica.wall.now();
            let record = replica.store.read(Slot::of_key(&key), &key, now, |lookup| lookup.live().cloned());
            let mut queues = queues.lock();
            let Some(woken) = queues.wake(&key, record.as_ref().and_then(StoredRecord::value), Instant::now()) else {
                replica.store.awaited_keys.remove(&key);
                continue;
            };
            drop(queues);
            for id in woken {
                send(&server, id.node, id, &key, WaitMessage::Wake);
            }
        }
    }
}
