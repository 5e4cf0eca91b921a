//! Publishes the events of expired and evicted keys.
//!
//! Every replica drops such a key, and the first that is in sync tells of it. But its copy may be behind, as after it has
//! hung, so it first asks the other replicas (`node/removals/witness.rs`).

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::ring::Slot;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Version;
use ringkv_peer::{RemovalRequest, RemovedKey, Witness};
use tokio::time::{Instant, sleep, timeout};

use crate::coordinator::ConsistentHashingKvStore;
use crate::node::Removals;

/// How long to wait before replicas are asked again about values that they could not confirm.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// For how many `request_timeout`s that is tried, beyond the time by which clocks may differ.
const RETRY_TIMEOUTS: u32 = 10;
/// How many such values are kept. The events of further ones are lost.
const RETRIES_MAX: usize = 100_000;
/// Replicas remember their removals for so many `request_timeout`s at least.
const MEMORY_TIMEOUTS: u32 = 10;

/// A removal that this node is to publish if it is confirmed.
struct Doubtful {
    key: Bytes,
    version: Version,
    event: KeyEvent,
    give_up_at: Instant,
}

/// What the replicas have said about a removal.
#[derive(Clone, Copy, Default)]
struct Votes {
    gone: u16,
    replaced: u16,
    is_published: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Publish,
    Discard,
    AskAgain,
}

impl Votes {
    fn add(&mut self, witness: Witness, event: KeyEvent) {
        match witness {
            Witness::Gone => self.gone += 1,
            Witness::Flushed if event == KeyEvent::EVICTED => self.gone += 1,
            Witness::Replaced | Witness::Flushed => self.replaced += 1,
            Witness::Published => self.is_published = true,
            Witness::NotYet => {}
        }
    }

    /// A single replica with a newer write outweighs the others, since reads will find that write.
    fn verdict(self, needed: u16) -> Verdict {
        match self {
            Self { is_published: true, .. } | Self { replaced: 1.., .. } => Verdict::Discard,
            Self { gone, .. } if gone >= needed => Verdict::Publish,
            _ => Verdict::AskAgain,
        }
    }
}

impl ConsistentHashingKvStore {
    /// Publishes the events of expired and evicted keys, until it is dropped.
    pub fn run_removal_events(&self) -> BoxedFuture<'_> {
        Box::pin(async move {
            let observers = self.replica.store.observers();
            let publish_certain = async {
                loop {
                    observers.has_removed.notified().await;
                    self.publish_certain_removals();
                }
            };
            let forget = async {
                loop {
                    sleep(self.replica.config.request_timeout() * MEMORY_TIMEOUTS).await;
                    observers.forget_old_removals();
                }
            };
            tokio::join!(publish_certain, forget, self.publish_doubtful_removals());
        })
    }

    /// Publishes the removals that need no confirmation.
    pub(in crate::coordinator) fn publish_certain_removals(&self) {
        for (key, version, event) in self.replica.store.observers().take_removed() {
            if self.tells_of(&key) {
                self.publish_removal(&key, version, event);
            }
        }
    }

    async fn publish_doubtful_removals(&self) {
        let (observers, config) = (self.replica.store.observers(), &self.replica.config);
        let (mut retries, mut retry_at) = (Vec::new(), Instant::now());
        loop {
            match retries.is_empty() {
                true => observers.has_doubtful.notified().await,
                false => _ = timeout(RETRY_INTERVAL, observers.has_doubtful.notified()).await,
            }
            let (now, drift) = (Instant::now(), Duration::from_millis(config.max_clock_drift_ms));
            let give_up_at = now + drift + config.request_timeout() * RETRY_TIMEOUTS;
            let mut due = Vec::new();
            if now >= retry_at {
                (due, retry_at) = (std::mem::take(&mut retries), now + RETRY_INTERVAL);
                due.retain(|removal: &Doubtful| now < removal.give_up_at);
            }
            let own = observers.take_doubtful().into_iter().filter(|(key, ..)| self.tells_of(key));
            due.extend(own.map(|(key, version, event)| Doubtful { key, version, event, give_up_at }));
            retries.extend(self.publish_confirmed(due).await);
            retries.truncate(RETRIES_MAX);
        }
    }

    /// Asks the replicas, and publishes what they confirm. Returns the removals that are not decided yet.
    async fn publish_confirmed(&self, removals: Vec<Doubtful>) -> Vec<Doubtful> {
        let keys: Vec<_> = removals.iter().map(|it| RemovedKey { key: &it.key, version: it.version }).collect();
        let mut votes = vec![Votes::default(); keys.len()];
        let witnesses = Removals { node: &self.node, peers: &*self.peers };
        for reply in witnesses.ask_replicas(&keys, RemovalRequest::Witness).await {
            votes[reply.position].add(Witness::of(reply.letter), removals[reply.position].event);
        }
        let mut undecided = Vec::new();
        for (removal, votes) in removals.into_iter().zip(votes) {
            match votes.verdict(self.quorum().stale_limit()) {
                Verdict::Publish => self.publish_removal(&removal.key, removal.version, removal.event),
                Verdict::Discard => {}
                Verdict::AskAgain => undecided.push(removal),
            }
        }
        undecided
    }

    /// Whether this node is the one that publishes the removals of a key.
    fn tells_of(&self, key: &[u8]) -> bool {
        self.first_eligible(Slot::of_key(key)) == Some(self.replica.number)
    }

    fn publish_removal(&self, key: &[u8], version: Version, event: KeyEvent) {
        let mut messages = Vec::new();
        if self.replica.store.observers().mark_published(key, version) {
            let classes = self.node.subscriptions.events.active().unwrap_or_default();
            event.add_messages(key, classes, &mut messages);
            if event == KeyEvent::FIELDS_EXPIRED {
                KeyEvent::DELETED.add_messages(key, classes, &mut messages);
            }
        }
        for message in &messages {
            drop(self.start_publish(message.as_message()));
        }
    }
}
