//! Wakes the clients in this node's wait queues when their keys have something for them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::command::server::Server;
use crate::handler::CurrentValue;
use crate::peer::{Place, WaitQueueRequest};
use crate::ring::Slot;
use crate::store::StoredRecord;

use super::messages::{Outbox, entry};
use super::queues::{Circumstances, Wakeup};
use super::{entries, polling};

/// The queues of so many keys are swept before other tasks run.
const KEYS_AT_ONCE: usize = 512;
/// How often a queue looks whether it still has to wait for the clients that it has woken.
const TURN_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Serves this node's wait queues and renews the entries of its own clients, until the future is dropped.
pub async fn wake_clients(server: Arc<Server>) {
    tokio::join!(wake_on_changes(&server), sweep(&server), entries::keep_renewed(&server), polling::run(&server));
}

async fn wake_on_changes(server: &Server) {
    let (store, queues) = (&server.replica.store, &server.clients.blocked.queues);
    let mut turns = interval(TURN_CHECK_INTERVAL);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let has_turns = queues.lock().has_turns();
        let keys = tokio::select! {
            biased;
            _ = turns.tick(), if has_turns => queues.lock().take_keys_with_turns(),
            changed = store.awaited_keys.changed() => changed,
        };
        wake_all(server, &keys);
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
            let needs_look = |key: &&Bytes| {
                let version = replica.store.peek(Slot::of_key(key), key, now).as_ref().map(StoredRecord::version);
                queues.lock().sweep(key, version, at)
            };
            wake_all(server, keys.iter().filter(needs_look));
            let blocked: Vec<_> = keys.iter().flat_map(|key| queues.lock().blocked_names(key)).collect();
            if !blocked.is_empty() {
                Outbox::new(server)
                    .add_for_all(&WaitQueueRequest::Blocked(blocked.iter().map(AsRef::as_ref).collect()));
            }
            yield_now().await;
        }
        server.clients.blocked.keys.sweep(Instant::now());
    }
}

/// Wakes the clients for which these keys have something now.
fn wake_all<'k>(server: &Server, keys: impl IntoIterator<Item = &'k Bytes>) {
    let circumstances = Circumstances { at: Instant::now(), silent_nodes: &entries::silent_nodes(server) };
    let mut outbox = Outbox::new(server);
    for key in keys {
        wake(server, key, &circumstances, &mut outbox);
    }
}

fn wake(server: &Server, key: &Bytes, circumstances: &Circumstances<'_>, outbox: &mut Outbox<'_>) {
    let (store, blocked) = (&server.replica.store, &server.clients.blocked);
    let record = store.read(Slot::of_key(key), key, server.replica.wall.now(), |lookup| lookup.live().cloned());
    let mut queues = blocked.queues.lock();
    let Wakeup { waves, followers, blocked: names, is_gone } =
        queues.wake(key, record.as_ref().and_then(CurrentValue::of), circumstances);
    if is_gone {
        store.awaited_keys.remove(key);
    }
    drop(queues);
    for (name, is_blocked) in names.iter().filter(|(name, is_blocked)| *is_blocked != blocked.keys.contains(name)) {
        outbox.add_for_all(&match is_blocked {
            true => WaitQueueRequest::Blocked(vec![name]),
            false => WaitQueueRequest::Unblocked(name),
        });
    }
    for (node, number) in followers {
        outbox.add(
            node,
            WaitQueueRequest::Served(number, record.as_ref().map(StoredRecord::version).unwrap_or_default()),
        );
    }
    for clients in waves {
        if let [only] = clients[..] {
            outbox.add(only.node, WaitQueueRequest::Wake(entry(only, key)));
            continue;
        }
        let (wave, proposer) = (server.replica.next_id(), server.updates.proposer_of_wave(key));
        let size = clients.len().try_into().expect("a wave has a limit");
        for (rank, id) in (0..).zip(clients) {
            outbox.add(id.node, WaitQueueRequest::WakeInWave(entry(id, key), proposer, Place { wave, rank, size }));
        }
    }
}
