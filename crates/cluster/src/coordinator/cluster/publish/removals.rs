//! Publishes the events of expired and evicted keys.
//!
//! Every replica drops such a key, and it is the *turn* of the first that is in sync to tell of it. But its copy may be
//! behind, as after it has hung, so it first asks the other replicas (`node/removals/witness.rs`).
//!
//! The other replicas keep the removal open until they are told that its event has left. If that takes long, or a reply
//! waits for it, they ask too. The turn passes over replicas that have failed or never had the value. So an event
//! outlives its publisher, and comes twice if that fails between the event and the notice.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, PeerRequest, Release, RemovalRequest, RemovedKey, Witness};
use tokio::time::{Instant, sleep, timeout};

use crate::coordinator::ConsistentHashingKvStore;
use crate::node::{Removals, requests_of};

/// How long to wait before replicas are asked again about values that they could not confirm.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// For how many `request_timeout`s that is tried, beyond the time by which clocks may differ.
const RETRY_TIMEOUTS: u32 = 10;
/// How many removals wait to be asked about. The events of further ones are lost.
const WAITING_MAX: usize = 200_000;
/// A removal that is another replica's turn is kept only while fewer wait.
const WAITING_FOR_OTHERS_MAX: usize = WAITING_MAX / 2;
/// The other replicas are told after so many events at the latest, which bounds how many a failure repeats.
const NOTICE_KEYS_MAX: usize = 64;
/// Replicas remember their removals for so many `request_timeout`s at least.
const MEMORY_TIMEOUTS: u32 = 10;

/// A removal that this node is to publish if it is confirmed.
struct Doubtful {
    key: Bytes,
    version: Version,
    event: KeyEvent,
    /// When the replicas are asked next, unless a reply waits for it.
    ask_at: Instant,
    give_up_at: Instant,
}

/// What the replicas have said about a removal.
#[derive(Clone, Default)]
struct Votes {
    gone: u16,
    replaced: u16,
    is_published: bool,
    /// The replicas that leave the event to the next one.
    passing: Vec<NodeNumber>,
    /// The replicas that no longer know whether its eviction had an event.
    forgetful: Vec<NodeNumber>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Publish,
    Discard,
    AskAgain,
}

impl Votes {
    fn add(&mut self, node: NodeNumber, witness: Witness, event: KeyEvent) {
        match witness {
            Witness::Gone => self.gone += 1,
            Witness::Unnoticed => {
                self.gone += 1;
                self.passing.push(node);
            }
            Witness::Flushed if event == KeyEvent::EVICTED => {
                self.gone += 1;
                self.forgetful.push(node);
            }
            Witness::Replaced | Witness::Flushed => self.replaced += 1,
            Witness::Published => self.is_published = true,
            Witness::NotYet => {}
        }
    }

    /// What the node `me` does, given the `eligible` replicas in their order. A single replica with a newer write
    /// outweighs the others, since reads will find that write.
    fn verdict(&self, needed: u16, me: NodeNumber, mut eligible: impl Iterator<Item = NodeNumber>) -> Verdict {
        match eligible.find(|node| *node == me || !self.passing.contains(node)) {
            _ if self.is_published || self.replaced > 0 => Verdict::Discard,
            Some(node) if node == me && self.gone >= needed => Verdict::Publish,
            Some(node) if node != me && self.forgetful.contains(&node) => Verdict::Discard,
            Some(_) | None => Verdict::AskAgain,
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
        let observers = self.replica.store.observers();
        let mut published = Vec::new();
        for (key, version, event) in observers.take_removed() {
            let has_other_copies = version != Version::default();
            if self.tells_of(&key) {
                self.publish_removal(&key, version, event);
                published.extend(has_other_copies.then_some((key, version)));
            } else if !has_other_copies {
                observers.close_removal(&key, version);
            }
        }
        self.tell_replicas(&published);
    }

    async fn publish_doubtful_removals(&self) {
        let (observers, config) = (self.replica.store.observers(), &self.replica.config);
        let mut waiting = Vec::<Doubtful>::new();
        let mut review_at = Instant::now();
        loop {
            match waiting.is_empty() {
                true => observers.has_doubtful.notified().await,
                false => _ = timeout(RETRY_INTERVAL, observers.has_doubtful.notified()).await,
            }
            let (now, drift) = (Instant::now(), Duration::from_millis(config.max_clock_drift_ms));
            let give_up_at = now + drift + config.request_timeout() * RETRY_TIMEOUTS;

            // A new removal is asked about at once if it is this node's turn. The others mostly end with a notice.
            let mut due = Vec::new();
            for (key, version, event) in observers.take_doubtful() {
                let removal = Doubtful { key, version, event, ask_at: now + RETRY_INTERVAL, give_up_at };
                if self.tells_of(&removal.key) {
                    due.push(removal);
                } else if waiting.len() < WAITING_FOR_OTHERS_MAX && self.may_get_turn(&removal) {
                    waiting.push(removal);
                } else {
                    observers.close_removal(&removal.key, removal.version);
                }
            }
            let awaited = observers.take_awaited();
            if now >= review_at || !awaited.is_empty() {
                review_at = now + RETRY_INTERVAL;
                due.extend(waiting.extract_if(.., |removal| removal.ask_at <= now || awaited.contains(&removal.key)));
            }
            due.retain(|removal| observers.is_removal_open(&removal.key, removal.version));

            for removal in self.publish_confirmed(due).await {
                if now < removal.give_up_at && waiting.len() < WAITING_MAX {
                    waiting.push(Doubtful { ask_at: now + RETRY_INTERVAL, ..removal });
                } else {
                    observers.close_removal(&removal.key, removal.version);
                }
            }
        }
    }

    /// Whether this node may publish a removal in place of an earlier replica. One that it has noticed only after an
    /// absence has had its event, and the others may have forgotten that.
    fn may_get_turn(&self, Doubtful { key, version, .. }: &Doubtful) -> bool {
        let replica = &self.replica;
        let memory_ms = replica.config.request_timeout_ms * u64::from(MEMORY_TIMEOUTS);
        let remembered_since = UnixMs(replica.wall.now().0.saturating_sub(memory_ms));
        let removal = replica.store.observers().recent_removal(key, *version);
        self.is_eligible(replica.number, Slot::of_key(key))
            && removal.is_some_and(|removal| !removal.has_expired_before(remembered_since))
    }

    /// Asks the replicas, and publishes what they confirm. Returns the removals that are not decided yet.
    async fn publish_confirmed(&self, removals: Vec<Doubtful>) -> Vec<Doubtful> {
        let keys: Vec<_> = removals.iter().map(|it| RemovedKey { key: &it.key, version: it.version }).collect();
        let mut votes = vec![Votes::default(); keys.len()];
        let witnesses = Removals { node: &self.node, peers: &*self.peers };
        for reply in witnesses.ask_replicas(&keys, RemovalRequest::Witness).await {
            votes[reply.position].add(reply.node, Witness::of(reply.letter), removals[reply.position].event);
        }
        let mut published = Vec::new();
        let mut undecided = Vec::new();
        for (removal, votes) in removals.into_iter().zip(votes) {
            let slot = Slot::of_key(&removal.key);
            let replicas = self.replica.topology.replicas(slot);
            let eligible = replicas.iter().copied().filter(|&node| self.is_eligible(node, slot));
            match votes.verdict(self.quorum().stale_limit(), self.replica.number, eligible) {
                Verdict::Publish => {
                    self.publish_removal(&removal.key, removal.version, removal.event);
                    published.push((removal.key, removal.version));
                }
                Verdict::Discard => self.replica.store.observers().close_removal(&removal.key, removal.version),
                Verdict::AskAgain => undecided.push(removal),
            }
            if published.len() >= NOTICE_KEYS_MAX {
                self.tell_replicas(&std::mem::take(&mut published));
            }
        }
        self.tell_replicas(&published);
        undecided
    }

    /// Tells the other replicas that the events of these removals are published. The notices follow the events on their
    /// links.
    fn tell_replicas(&self, published: &[(Bytes, Version)]) {
        if published.is_empty() || !self.replica.all_have(Release::V0_7) {
            return;
        }
        let mut by_replica = VecMap::<_, Vec<_>>::new();
        for (key, version) in published {
            for &node in self.replica.topology.replicas(Slot::of_key(key)).as_slice() {
                by_replica.get_or_insert_default(node).push(RemovedKey { key, version: *version });
            }
        }
        for node in self.linked_nodes() {
            for keys in requests_of(by_replica.get(&node).map_or(&[], Vec::as_slice), |removed| removed.key) {
                let mut notice = PeerMessage::from(PeerRequest::Removal(RemovalRequest::Published(keys.to_vec())));
                notice.keep_publish_order();
                drop(self.send_after_disk(node, notice));
            }
        }
    }

    /// Whether this node has the first turn to publish the removals of a key.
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
        self.replica.store.observers().close_removal(key, version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_turn_passes_only_over_replicas_that_have_failed_or_will_not_publish() {
        use Witness::{Flushed, Gone, NotYet, Published, Replaced, Unnoticed};
        for (first, eligible, expected) in [
            (Some(Gone), 0..3, Verdict::AskAgain),
            (Some(NotYet), 0..3, Verdict::AskAgain),
            (None, 0..3, Verdict::AskAgain),
            (None, 1..3, Verdict::Publish),
            (None, 2..3, Verdict::AskAgain),
            (Some(Unnoticed), 0..3, Verdict::Publish),
            (Some(Published), 1..3, Verdict::Discard),
            (Some(Replaced), 1..3, Verdict::Discard),
            (Some(Flushed), 0..3, Verdict::Discard),
        ] {
            let mut votes = Votes::default();
            for (node, witness) in (0..).zip([first, Some(Gone), Some(Gone)]) {
                if let Some(witness) = witness {
                    votes.add(NodeNumber(node), witness, KeyEvent::EVICTED);
                }
            }
            let verdict = votes.verdict(2, NodeNumber(1), eligible.clone().map(NodeNumber));
            assert_eq!(verdict, expected, "{first:?} at the first of {eligible:?}");
        }
    }
}
