//! Keeps a reply from showing that a key or a hash field is gone before the event of that has left.
//!
//! A cache that misses a key stores it again. If `expired` came after that, its subscribers would take the new value
//! for gone. Reads take many ways, and each hides expired values by itself. So none of them is involved: one replica of
//! each key, if possible this node, is asked to drop the key if it has expired, and whether an event is still to come.
//!
//! The question travels beside the request, so it adds no round trip. It is repeated after the request only for keys
//! that have an event to come, or expire soon.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::ring::Slot;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{DueEvent, PeerReply, Release, RemovalRequest};
use tokio::time::{Instant, sleep};

use super::{ConsistentHashingKvStore, UpdateEngine, field_expiry};
use crate::node::{Removals, requests_of};

/// For how many `request_timeout`s a reply waits at most. That outlasts a replica that hangs, but not the loss of a
/// quorum.
const WAIT_TIMEOUTS: u32 = 2;
/// How long to wait before the replicas are asked again: at first, and at most.
const POLL_FIRST: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(16);

type Answers = Vec<(Bytes, DueEvent)>;

/// The question about the keys of some requests, asked before these have been carried out.
pub struct DueEvents {
    asked_at: Instant,
    answers: BoxedFuture<'static, Answers>,
}

impl DueEvents {
    /// Asks about `keys`.
    #[must_use]
    pub fn ask(coordinator: &ConsistentHashingKvStore, keys: Vec<Bytes>) -> Self {
        Self { asked_at: Instant::now(), answers: ask_replicas(coordinator, keys) }
    }

    /// Ends when the events of all that has expired by now among the keys have left.
    pub async fn publish(self, engine: &Arc<UpdateEngine>) {
        let coordinator = &*engine.coordinator;
        let timeout = coordinator.replica.config.request_timeout();
        let is_outdated = self.asked_at.elapsed() >= timeout;
        let deadline = Instant::now() + timeout * WAIT_TIMEOUTS;
        let classes = coordinator.node.subscriptions.events.active().unwrap_or_default();
        let answers = self.answers.await.into_iter();
        let mut keys: Vec<_> =
            answers.filter(|(_, event)| is_outdated || *event != DueEvent::Nothing).map(|(key, _)| key).collect();
        let mut pause = POLL_FIRST;
        while !keys.is_empty() && Instant::now() < deadline {
            coordinator.publish_certain_removals();
            let mut hashes = Vec::new();
            for (key, event) in ask_replicas(coordinator, std::mem::take(&mut keys)).await {
                match event {
                    DueEvent::Removal => keys.push(key),
                    DueEvent::Fields if classes.contains(KeyEvent::FIELDS_EXPIRED.0) => hashes.push(key),
                    DueEvent::Fields | DueEvent::Soon | DueEvent::Nothing => {}
                }
            }
            field_expiry::remove_now(engine, hashes, deadline).await;
            if keys.is_empty() {
                return coordinator.departure_of_messages().await;
            }
            sleep(pause).await;
            pause = (2 * pause).min(POLL_MAX);
        }
    }
}

/// Sends the question before it returns. Keys for which no replica answers are left out.
fn ask_replicas(coordinator: &ConsistentHashingKvStore, keys: Vec<Bytes>) -> BoxedFuture<'static, Answers> {
    let replica = &coordinator.replica;
    if !replica.all_have(Release::V0_7) {
        return Box::pin(std::future::ready(Vec::new()));
    }
    let mut by_node = VecMap::<_, Vec<_>>::new();
    for key in keys {
        let slot = Slot::of_key(&key);
        let is_here = coordinator.is_replica(slot) && coordinator.is_eligible(replica.number, slot);
        if let Some(node) = if is_here { Some(replica.number) } else { coordinator.best_eligible(slot, &[]) } {
            by_node.get_or_insert_default(node).push(key);
        }
    }
    let replicas = Removals { node: &coordinator.node, peers: &*coordinator.peers };
    let mut sent = Vec::new();
    for (&node, keys) in &by_node {
        for keys in requests_of(keys, |key| key) {
            let request = RemovalRequest::Expire(keys.iter().map(|key| &**key).collect());
            sent.push((keys.to_vec(), replicas.ask(node, request)));
        }
    }
    Box::pin(async move {
        let mut answers = Vec::new();
        for (keys, reply) in sent {
            if let Some(PeerReply::Text(letters)) = reply.await.map(|answer| answer.reply) {
                answers.extend(keys.into_iter().zip(letters.into_iter().map(DueEvent::of)));
            }
        }
        answers
    })
}
