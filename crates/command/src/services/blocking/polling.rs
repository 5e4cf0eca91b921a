//! Wakes the blocked clients of a node that no replica of their key can dial, as behind a firewall that lets nothing in.
//!
//! Neither a push nor a wake-up arrives there. So the node reads those keys from a quorum again and again, many in one message.
//! Its clients keep their order among each other, but not among those of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, Value};
use ringkv_peer::{ReadRecord, ReadValue};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::catalog::spec::Awaited;
use crate::server::Server;

use super::clients::Wait;
use super::entries::CLIENTS_AT_ONCE;
use super::questions::read_briefly;
use super::queues::WaiterId;

/// The shortest pause between two reads of a key. The renewals of entries are far too rare for this.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const KEYS_PER_READ: usize = 256;

/// The clients of one key, by what they wait for.
type Lines = BTreeMap<Awaited, BTreeSet<WaiterId>>;

/// Polls while some node cannot dial this one. It never returns.
pub(super) async fn run(server: &Server) {
    let replica = &server.replica;
    loop {
        let cluster_changed = replica.cluster_changed.notified();
        if !replica.broken_links.has_any_to(replica.number) || is_on(Mutation::KeysAreNotPolled) {
            cluster_changed.await;
            continue;
        }
        let began = Instant::now();
        let polled = polled_keys(server).await;
        // However many clients wait, looking through them takes at most a tenth of the time.
        let pause = PAUSE_MIN.max(began.elapsed() * 10).min(replica.config.request_timeout());
        for keys in polled.keys().cloned().collect::<Vec<_>>().chunks(KEYS_PER_READ) {
            for (key, outcome) in keys.iter().zip(read_briefly(server, server.coordinator.quorum(), keys).await) {
                // Without a quorum, clients go on waiting, as they do in a wait queue.
                if let Ok(record) = outcome.into_read() {
                    wake(server, key, record, &polled[key]);
                }
            }
        }
        sleep(pause).await;
    }
}

/// The keys whose wait queues cannot wake the clients of this node. Its own queues miss the pushes.
async fn polled_keys(server: &Server) -> BTreeMap<Bytes, Lines> {
    let can_wake = |node: NodeNumber| node != server.replica.number && server.coordinator.is_reached_by(node);
    let waits: Vec<Arc<Wait>> = server.clients.blocked.clients.lock().values().cloned().collect();
    let mut polled = BTreeMap::<Bytes, Lines>::new();
    for waits in waits.chunks(CLIENTS_AT_ONCE) {
        for wait in waits {
            for (position, node) in wait.command.keys.clone().zip(&wait.entries.lock().nodes) {
                if node.is_some_and(|node| !can_wake(node))
                    && let Some(awaited) = wait.command.awaited_at(position)
                {
                    let lines = polled.entry(wait.command.words[position].clone()).or_default();
                    lines.entry(awaited).or_default().insert(wait.id);
                }
            }
        }
        yield_now().await;
    }
    polled
}

/// Lets those clients try their commands for which this record of their key may have something.
fn wake(server: &Server, key: &Bytes, record: Option<ReadRecord>, lines: &Lines) {
    let replica = &server.replica;
    let value = record.and_then(|ReadRecord { version, value, .. }| {
        let slot = Slot::of_key(key);
        if value.is_some() && server.coordinator.is_replica(slot) {
            // Otherwise XREAD with R = 1 would be answered from a copy that has missed the entry.
            replica.expect_version(key, version, replica.wall.now());
        }
        value.map(|value| replica.known_value(slot, key, version).map_or(value, ReadValue::Whole))
    });
    for (awaited, clients) in lines {
        for &id in clients.iter().take(clients_to_wake(awaited, value.as_ref(), replica.wall.now())) {
            server.clients.blocked.signal(id, Some(key), None);
        }
    }
}

/// Of a large value, only the kind is known. A list or a sorted set has many elements then, and a stream may have a new entry.
fn clients_to_wake(awaited: &Awaited, value: Option<&ReadValue>, now: UnixMs) -> usize {
    let elements = match value {
        Some(ReadValue::Summary(summary)) if awaited.popped_kind() == Some(summary.kind) => usize::MAX,
        Some(ReadValue::Summary(summary)) if awaited.popped_kind().is_none() && summary.kind == Kind::Stream => 1,
        value => {
            let value = value.and_then(ReadValue::whole).map(Value::as_ref);
            awaited.elements_in(value) + awaited.claimable_in(value, now, now).map_or(0, |claimable| claimable.count)
        }
    };
    if elements > 0 && !awaited.is_taken() { usize::MAX } else { elements }
}
