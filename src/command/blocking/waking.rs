//! Wakes the clients in this node's wait queues when their keys have something for them.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::command::server::Server;
use crate::handler::CurrentValue;
use crate::peer::WaitQueueRequest;
use crate::ring::Slot;
use crate::store::StoredRecord;

use super::entries;
use super::messages::{entry, send};
use super::queues::WAKE_TIMEOUT;

/// The queues of so many keys are swept before other tasks run.
const KEYS_AT_ONCE: usize = 512;

/// Serves this node's wait queues and renews the entries of its own clients, until the future is dropped.
pub async fn wake_clients(server: Arc<Server>) {
    tokio::join!(wake_on_changes(&server), sweep(&server), entries::keep_renewed(&server));
}

async fn wake_on_changes(server: &Server) {
    let (store, queues) = (&server.replica.store, &server.clients.blocked.queues);
    let mut turns = interval(WAKE_TIMEOUT);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let keys = tokio::select! {
            biased;
            _ = turns.tick() => queues.lock().take_keys_with_turns(),
            changed = store.awaited_keys.changed() => changed,
        };
        for key in &keys {
            wake(server, key);
        }
    }
}

/// Drops the entries that have expired, and finds the changes that the store does not report: plain writes, flushes and
/// the expiry of keys.
async fn sweep(server: &Server) {
    let (replica, queues) = (&server.replica, &server.clients.blocked.queues);
    loop {
        sleep(replica.config.request_timeout()).await;
        let keys = queues.lock().keys();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let (now, at) = (replica.wall.now(), Instant::now());
            for key in keys {
                let version = replica.store.peek(Slot::of_key(key), key, now).as_ref().map(StoredRecord::version);
                if queues.lock().sweep(key, version, at) {
                    wake(server, key);
                }
            }
            yield_now().await;
        }
    }
}

/// Wakes the clients for which a key has something now.
fn wake(server: &Server, key: &Bytes) {
    let (store, now) = (&server.replica.store, server.replica.wall.now());
    let record = store.read(Slot::of_key(key), key, now, |lookup| lookup.live().cloned());
    let mut queues = server.clients.blocked.queues.lock();
    let Some(woken) = queues.wake(key, record.as_ref().and_then(CurrentValue::of), Instant::now()) else {
        return store.awaited_keys.remove(key);
    };
    drop(queues);
    for id in woken {
        send(server, id.node, WaitQueueRequest::Wake(entry(id, key)));
    }
}
