//! Wakes the clients in this node's wait queues when their keys have something for them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::handler::CurrentValue;
use ringkv_peer::{Place, WaitQueueRequest};
use ringkv_store::StoredRecord;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::server::Server;

use super::messages::{Outbox, entry};
use super::queues::{Circumstances, Wakeup};
use super::{entries, polling};

/// The queues of so many keys are swept before other tasks run.
const KEYS_AT_ONCE: usize = 512;
/// How often a queue looks whether it still has to wait for the clients that it has woken, or for an idle entry.
const TURN_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Serves this node's wait queues and renews the entries of its own clients, until the future is dropped.
pub fn wake_clients(server: Arc<Server>) -> BoxedFuture<'static> {
    Box::pin(async move {
        tokio::join!(wake_on_changes(&server), sweep(&server), entries::keep_renewed(&server), polling::run(&server));
    })
}

async fn wake_on_changes(server: &Server) {
    let (store, queues) = (&server.replica.store, &server.clients.blocked.queues);
    let mut turns = interval(TURN_CHECK_INTERVAL);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let depends_on_time = queues.lock().depends_on_time();
        let keys = tokio::select! {
            biased;
            _ = turns.tick(), if depends_on_time => queues.lock().take_due_keys(server.replica.wall.now()),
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
                let request = WaitQueueRequest::Blocked(blocked.iter().map(AsRef::as_ref).collect());
                tell_all(server, &request, &mut Outbox::new(server));
            }
            yield_now().await;
        }
        server.clients.blocked.keys.sweep(Instant::now());
        server.clients.blocked.announced.sweep(Instant::now());
    }
}

/// Wakes the clients for which these keys have something now.
fn wake_all<'k>(server: &Server, keys: impl IntoIterator<Item = &'k Bytes>) {
    let circumstances = Circumstances {
        at: Instant::now(),
        wall: server.replica.wall.now(),
        silent_nodes: &entries::silent_nodes(server),
    };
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
    let served = followers.iter().map(|&(node, _)| node).chain(waves.iter().flatten().map(|id| id.node));
    announce(server, Slot::of_key(key), &names, served, outbox);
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

/// Tells the nodes which of these names have blocked clients. In a busy queue that changes with every few jobs, so nodes without a
/// copy learn of the end only when one of them is among the `served`. Until then their entries cost them nothing.
fn announce(
    server: &Server,
    slot: Slot,
    names: &[(Bytes, bool)],
    mut served: impl Iterator<Item = NodeNumber>,
    outbox: &mut Outbox<'_>,
) {
    let (replica, blocked) = (&server.replica, &server.clients.blocked);
    let has_copy = |node| node == replica.number || replica.topology.replicas(slot).contains(node);
    let serves_others = served.any(|node| !has_copy(node));
    for (name, is_blocked) in names {
        let has_changed = *is_blocked != blocked.keys.contains(name);
        let tells_all = if *is_blocked { !blocked.announced.contains(name) } else { serves_others };
        if !has_changed && !tells_all {
            continue;
        }
        let request =
            if *is_blocked { WaitQueueRequest::Blocked(vec![name]) } else { WaitQueueRequest::Unblocked(name) };
        if tells_all {
            tell_all(server, &request, outbox);
        } else {
            outbox.add_for(has_copy, &request);
        }
    }
}

fn tell_all(server: &Server, request: &WaitQueueRequest<'_>, outbox: &mut Outbox<'_>) {
    let announced = &server.clients.blocked.announced;
    match request {
        // It is swept before the entries of the other nodes expire.
        WaitQueueRequest::Blocked(names) => {
            announced.insert(names, Instant::now() + server.replica.config.request_timeout());
        }
        WaitQueueRequest::Unblocked(name) => announced.remove(name),
        _ => {}
    }
    outbox.add_for(|_| true, request);
}
