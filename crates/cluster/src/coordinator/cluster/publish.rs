//! Publishes messages to the subscribers of all nodes, and asks all nodes for their subscribers.
//!
//! A message goes to each node once, on the link that also carries the writes, so a node that keeps a key has every
//! earlier write of this node when it delivers the message. Behind a broken link, a node gets it through a third one.
//! A node that none can reach misses it, and then closes its subscribers (`publish/numbering.rs`).
//!
//! The reply to PUBLISH is a count, and programs take 0 for proof that nobody listens. So it waits as all counts do (`all_nodes.rs`).
//! Only the publisher waits: the message has left by then. A node that hangs costs it one timeout in all. A slow one would cost
//! it something with each message, so that one reports its numbers of subscribers instead.

mod deposits;
pub(in crate::coordinator) mod numbering;
mod removals;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::pubsub::{Lane, Message, MessageNumber, OwnedMessage, PeerCounts, SubscriberCount, SubscriptionQuery};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_peer::{Exchange, LinkState, PeerMessage, PeerReply, PeerRequest};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::all_nodes::{AllNodes, Attempt, NoAnswer, Relayed, encode_for_subscribers, encode_large_message};
use crate::coordinator::{ConsistentHashingKvStore, WrittenSlots};
use crate::replica::FanOut;

use numbering::Numbering;

/// How long a message waits for earlier updates to reach all replicas. Others may go on changing the same slots, so that
/// they never become equal.
const UPDATE_PATIENCE: Duration = Duration::from_millis(10);

/// A message that has been sent to all nodes. Nothing has to be waited for, unless the number of subscribers is wanted.
#[derive(Debug)]
pub struct PendingPublish {
    /// The subscribers of this node and of slow ones.
    known: u64,
    sent_at: Instant,
    lane: Lane,
    /// Each ends with the count of its receiver, or with the OK of a depositary.
    exchanges: SmallVec<[(Addressee, Exchange); 2]>,
    /// For the nodes behind broken links.
    relayed: Vec<(Addressee, Relayed)>,
}

/// A node that a message is for.
#[derive(Clone, Copy, Debug)]
struct Addressee {
    node: NodeNumber,
    /// The position of the message in its lane; 0 if it has no number.
    position: u64,
}

impl Addressee {
    fn new(node: NodeNumber, number: Option<MessageNumber>) -> Self {
        Self { node, position: number.map_or(0, |number| number.position) }
    }
}

/// How the subscribers of slow nodes are found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SlowNodes {
    /// They are asked as all others are. A lock may depend on the newest subscription.
    Asked,
    /// By their reports, as for PUBLISH.
    Reported,
}

/// Why the subscriptions of a node are not known.
pub enum Incomplete {
    /// The node with this name has too many that match.
    TooMany(String),
    /// A node that is not down has not answered in time.
    NoAnswer(NoAnswer),
}

impl PendingPublish {
    /// How many subscribers have got the message, if no other node has to be waited for.
    #[must_use]
    pub fn known_count(&self) -> Option<u64> {
        (self.exchanges.is_empty() && self.relayed.is_empty()).then_some(self.known)
    }

    /// Waits for the depositaries of a node in place of that node.
    #[cold]
    fn deposit(&mut self, numbering: Numbering<'_>, addressee: Addressee) {
        let deposits = numbering.deposit(addressee.node, self.lane);
        self.exchanges.extend(deposits.into_iter().map(|(_, exchange)| (addressee, exchange)));
    }
}

impl ConsistentHashingKvStore {
    /// Publishes a message. Returns how many subscribers have got it, on all nodes that are not down.
    pub async fn publish(&self, message: Message<'_>) -> u64 {
        self.count_receivers(self.start_publish(message)).await
    }

    /// Delivers a message here and sends it to all other nodes, once this node's disk has the earlier writes. Messages that are published one after
    /// the other arrive in that order, also if nobody waits for the first.
    #[must_use]
    pub fn start_publish(&self, message: Message<'_>) -> PendingPublish {
        self.start_publish_in(Lane::AfterDisk, message)
    }

    /// The same for a client whose earlier writes and messages have all passed that wait. It is sent before this returns.
    pub fn start_publish_at_once(&self, message: Message<'_>) -> PendingPublish {
        self.start_publish_in(Lane::AtOnce, message)
    }

    /// Sends something that tells the clients of a peer of writes.
    pub fn send_after_disk(&self, node: NodeNumber, message: PeerMessage) -> Exchange {
        self.node.persistence.send_after_disk(&*self.peers, node, message)
    }

    /// Whether a message for `node` may have to wait behind a large one.
    fn has_publish_backlog(&self, node: NodeNumber) -> bool {
        self.node.persistence.outbox.has_large_message() || self.peers.has_publish_backlog(node)
    }

    fn start_publish_in(&self, lane: Lane, message: Message<'_>) -> PendingPublish {
        let sent_at = Instant::now();
        let is_large = message.payload.len() >= LARGE_BULK_BYTES;
        let mut pending = PendingPublish { known: 0, sent_at, lane, exchanges: SmallVec::new(), relayed: Vec::new() };
        let mut large_payload = None;
        let numbering = Numbering(self);
        for node in self.replica.topology.numbers().filter(|&node| node != self.replica.number) {
            if self.idle_nodes.contains(node, sent_at) {
                continue;
            }
            if self.peers.link_state(node) == LinkState::Down {
                self.publish_without_link(node, message, &mut pending);
                continue;
            }
            let (addressee, exchange) = numbering.with_next(node, lane, |number| {
                let encoded = if is_large {
                    let payload = large_payload.get_or_insert_with(|| Bytes::copy_from_slice(message.payload));
                    encode_large_message(message, number, payload)
                } else {
                    encode_for_subscribers(&PeerRequest::Publish(message, number))
                };
                (Addressee::new(node, number), numbering.send(node, lane, encoded))
            });
            if !is_large && let Some(there) = self.reported_by_slow_node(node, |counts| Some(counts.receivers(message)))
            {
                pending.known += there as u64;
                pending.deposit(numbering, addressee);
            } else {
                pending.exchanges.push((addressee, exchange));
            }
        }
        pending.known += self.node.subscriptions.deliver(message);
        pending
    }

    #[cold]
    fn publish_without_link(&self, node: NodeNumber, message: Message<'_>, pending: &mut PendingPublish) {
        let numbering = Numbering(self);
        let (addressee, question) = numbering.with_next(node, pending.lane, |number| {
            let question = numbering.send_without_link(node, pending.lane, &PeerRequest::Publish(message, number));
            (Addressee::new(node, number), question)
        });
        match question {
            Some(question) => pending.relayed.push((addressee, question)),
            None => pending.deposit(numbering, addressee),
        }
    }

    /// Serves the `RRELAY` with which a node of 0.6.0 has a message passed on. It is lost if the link is down.
    pub fn pass_on(&self, node: NodeNumber, message: Message<'_>) {
        drop(self.peers.exchange(node, encode_for_subscribers(&PeerRequest::Publish(message, None))));
    }

    /// Reads the numbers of subscribers at `node`, if it is slow and has reported them.
    fn reported_by_slow_node<T>(&self, node: NodeNumber, read: impl FnOnce(&PeerCounts) -> Option<T>) -> Option<T> {
        if !self.replica.slow_nodes.contains(node) {
            return None;
        }
        let all = self.node.subscriptions.peer_counts.read();
        all.get(&node)
            .filter(|counts| counts.is_complete && counts.incarnation == self.peers.incarnation(node))
            .and_then(read)
    }

    /// Publishes the messages of an update that this node has carried out. They follow its writes on the same links.
    #[inline]
    pub(in crate::coordinator) fn publish_all(&self, messages: &[OwnedMessage]) {
        if !messages.is_empty() {
            self.publish_after_removals(messages);
        }
    }

    /// Publishes the messages of a transaction without keys that its session carries out at once. Only a single copy can have been
    /// written earlier in its batch. Otherwise they must not wait for the disk, or a later PUBLISH would overtake them.
    pub(in crate::coordinator) fn publish_without_keys(&self, messages: &[OwnedMessage]) {
        if self.quorum().replicas == 1 {
            return self.publish_all(messages);
        }
        for message in messages {
            drop(self.start_publish_at_once(message.as_message()));
        }
    }

    /// Ends when no message so far waits for this node's disk.
    pub async fn departure_of_messages(&self) {
        if let Some(departure) = self.node.persistence.outbox.departure() {
            let _is_stopping = departure.await.is_err();
        }
    }

    /// Whether these messages would have to go to another node. Until they have arrived, they may die with this one.
    pub(in crate::coordinator) fn would_leave(&self, messages: &[OwnedMessage]) -> bool {
        !messages.is_empty() && AllNodes(self).others().any(|node| !self.idle_nodes.contains(node, Instant::now()))
    }

    /// Whether these messages of an update would take longer to other nodes than its reply. Then the reply has to wait for
    /// [`Self::arrival_of_messages`], since the client's next message may leave from another node.
    #[inline]
    pub(in crate::coordinator) fn would_arrive_late(&self, messages: &[OwnedMessage]) -> bool {
        !messages.is_empty() && self.linked_nodes().any(|node| are_large(messages) || self.has_publish_backlog(node))
    }

    /// The future ends when the nodes that are not silent have all messages and writes that this one has sent before
    /// the call, and the numbers for the others are deposited.
    pub fn arrival_of_messages(&self) -> impl Future<Output = ()> {
        let mut marker = PeerMessage::from(PeerRequest::Heartbeat);
        marker.keep_publish_order();
        let mut asked = FanOut::default();
        for node in self.linked_nodes() {
            asked.add(node, self.send_after_disk(node, marker.clone()));
        }
        async move {
            let replies = asked.replies(self.until_suspect()).await;
            let silent = AllNodes(self).others().filter(|node| !matches!(replies.get(node), Some(Some(_))));
            let depositaries = Numbering(self).deposit_for(silent, Lane::AfterDisk);
            drop(depositaries.replies(self.until_suspect()).await);
        }
    }

    /// Publishes the events of expired and evicted keys, and then `messages`, which may tell of new values of these.
    fn publish_after_removals(&self, messages: &[OwnedMessage]) {
        self.publish_certain_removals();
        for message in messages {
            drop(self.start_publish(message.as_message()));
        }
    }

    /// Waits until the replicas that can be reached and are not slow have what updates have written to `slots`, but not for long. An
    /// update is carried out by its proposer, on whose links it may be later than a message on those of this node.
    pub async fn wait_for_updates(&self, slots: impl IntoIterator<Item = Slot>) {
        let mut updated = WrittenSlots::default();
        let nodes = self.in_sync_nodes(&self.replica.slow_nodes.all());
        let mut holders = nodes.len();
        for slot in slots {
            updated.insert(slot);
            holders = holders.min(self.replicas_among(slot, &nodes).count());
        }
        let others = holders.saturating_sub(1);
        if others > 0 && !updated.is_empty() {
            self.wait_for_equal_digests(&mut updated, others as u64, Instant::now() + UPDATE_PATIENCE).await;
        }
    }

    /// Waits until each other node has counted the subscribers that got a message, or is down.
    pub async fn count_receivers(&self, pending: PendingPublish) -> u64 {
        let PendingPublish { known: mut count, sent_at, lane, exchanges, relayed } = pending;
        let deposit =
            |Addressee { node, position }| Box::pin(Numbering(self).deposit_after_failure(node, lane, position));
        for (addressee, exchange) in exchanges {
            let reply = exchange.await.replies.pop();
            match reply {
                Some(PeerReply::Integer(there)) => count += there,
                Some(PeerReply::Missing) => self.idle_nodes.insert(addressee.node, sent_at),
                Some(PeerReply::Ok) => {}
                Some(_) | None => deposit(addressee).await,
            }
        }
        for (addressee, question) in relayed {
            match Box::pin(AllNodes(self).answer_to(question)).await {
                Attempt::Answered(PeerReply::Integer(there)) => count += there,
                Attempt::Answered(PeerReply::Missing) => {}
                _ => deposit(addressee).await,
            }
        }
        count
    }

    /// The names that `query` selects, with their numbers of subscribers on all nodes that are not down.
    ///
    /// # Errors
    /// A node has too many of them, or runs and does not answer.
    pub async fn subscriptions_of_all(
        &self,
        query: SubscriptionQuery<'_>,
        slow_nodes: SlowNodes,
    ) -> Result<BTreeMap<Bytes, u64>, Incomplete> {
        let too_many = |node| Incomplete::TooMany(self.name(node).to_owned());
        let mut found = BTreeMap::new();
        let mut add = |names: Vec<SubscriberCount>| {
            for (name, count) in names {
                *found.entry(name).or_default() += count;
            }
        };
        add(self.node.subscriptions.find(&query).ok_or_else(|| too_many(self.replica.number))?);
        let mut asked = Vec::new();
        for node in AllNodes(self).others().filter(|&node| !self.idle_nodes.contains(node, Instant::now())) {
            if slow_nodes == SlowNodes::Reported
                && let Some(names) = self.reported_by_slow_node(node, |counts| counts.find(&query))
            {
                add(names);
            } else {
                asked.push(node);
            }
        }
        let request = PeerRequest::Subscriptions(query);
        for (node, reply) in AllNodes(self).ask_some(asked, &request).await.map_err(Incomplete::NoAnswer)? {
            let PeerReply::Subscribers(names) = reply else { return Err(too_many(node)) };
            add(names);
        }
        Ok(found)
    }

    /// The other nodes that can be reached.
    pub fn linked_nodes(&self) -> impl Iterator<Item = NodeNumber> {
        self.peers.linked(self.replica.topology.numbers(), self.replica.number)
    }
}

/// Whether these messages together take as long to send as a large one.
pub(in crate::coordinator) fn are_large(messages: &[OwnedMessage]) -> bool {
    let bytes = |message: Message<'_>| size_of::<OwnedMessage>() + message.channel.len() + message.payload.len();
    messages.iter().map(OwnedMessage::as_message).map(bytes).sum::<usize>() >= LARGE_BULK_BYTES
}
