//! The subscriptions of this node's clients, and how messages get to them.
//!
//! A node knows its own subscribers only. The node where a message is published sends it to all others
//! (`coordinator/cluster/publish.rs`), and each delivers it here. A publisher never waits for a subscriber: a message is put
//! into the feed of each, and the subscribers' sessions send what is in their feeds.
//!
//! # How nodes without subscribers are spared
//!
//! A node that gets a message and has no subscriber at all promises that it will have none for [`IDLE_PROMISE`]. As long
//! as that promise holds, publishers do not send it anything. The first client that subscribes there gets its
//! confirmation only once the promise has run out ([`Subscriptions::subscribe`]), so whatever is published after the
//! confirmation reaches it. A publisher counts from when it sent the message, which is before the promise was made, so
//! no clocks are compared and no announcement can be late.

mod delayed;
mod deposits;
mod events;
mod feed;
mod followers;
mod history;
mod inbox;
mod invalidation;
mod key_use;
mod message;
mod meter;
mod numbers;
mod peer_counts;
mod query;
mod tracking;
mod watchers;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::mutation::{Mutation, is_on};
use crate::ring::NodeNumber;
use crate::util::glob::{Case, Glob, matches};
use crate::util::vec_map::VecMap;

pub use deposits::{Deposit, Deposits};
pub(crate) use events::EventSetting;
pub use events::KeyEvent;
pub use feed::{FeedClosed, MessageFeed};
pub use inbox::Inbox;
pub use invalidation::Redirect;
pub use key_use::KeyState;
pub use message::{Message, OwnedMessage};
pub use meter::Meter;
pub use numbers::{Lane, MessageNumber};
pub use query::{NAMES_BYTES_MAX, NameFilter, SubscriberCount, SubscriptionQuery};
pub use tracking::{Tracker, Tracking};
pub use watchers::{Changed, Watchers};

pub use delayed::StoredChange;
pub use followers::{Follower, Outdated};
pub use peer_counts::PeerCounts;

use followers::Followers;
pub use invalidation::{Receiver, invalidate_redirected};
pub use key_use::{Accesses, KeyUse};
pub use watchers::PendingChanges;

use message::EncodedMessage;
use numbers::{Arrival, ReceivedNumbers};

/// For how long a node without subscribers promises to stay so. The first one waits that long at most.
pub const IDLE_PROMISE: Duration = Duration::from_millis(20);

/// What a client can subscribe to. The names of each kind are apart from those of the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SubscriptionKind {
    /// A channel, by its name.
    Channel,
    /// All channels whose names match a glob pattern.
    Pattern,
    /// A shard channel, by its name.
    ShardChannel,
}

impl SubscriptionKind {
    /// Every kind, in the order of declaration.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];
}

/// The subscribers of each name, in the order of their ids.
type Subscribers = HashMap<Bytes, Vec<Arc<MessageFeed>>>;

/// All subscriptions of this node's clients.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// The number of names that have subscribers. Without any, publishing takes no lock.
    count: AtomicUsize,
    registry: Mutex<Registry>,
    /// Which changes of keys are published.
    pub events: EventSetting,
    /// The nodes that are told the numbers of subscribers, for their scripts.
    pub followers: Followers,
    /// The other way: what this node has been told.
    pub peer_counts: RwLock<VecMap<NodeNumber, PeerCounts>>,
    /// Notified when a peer has reported all of them. A `watch` would wake its waiters in a random order, which no simulation can repeat.
    pub peer_has_reported: Notify,
    /// What this node is to tell others about messages that they may lack.
    pub deposits: Deposits,
}

#[derive(Debug, Default)]
struct Registry {
    channels: Subscribers,
    patterns: Subscribers,
    shard_channels: Subscribers,
    /// Until when this node has promised to have no subscribers.
    idle_until: Option<Instant>,
    /// How far the messages of each peer have arrived. They share the lock of the subscribers, so that a message and
    /// its repetition on a new connection are not both delivered.
    received: ReceivedNumbers,
}

impl Subscriptions {
    /// Subscribes the client of `feed` to `name`. Returns until when other nodes may still spare this one: only after
    /// that time may the client learn that it is subscribed.
    pub fn subscribe(&self, kind: SubscriptionKind, name: Bytes, feed: &Arc<MessageFeed>) -> Option<Instant> {
        let mut registry = self.registry.lock();
        self.followers.note(kind, &name);
        let subscribers = registry.subscribers_mut(kind).entry(name).or_default();
        if let Err(position) = subscribers.binary_search_by_key(&feed.client, |other| other.client) {
            subscribers.insert(position, Arc::clone(feed));
        }
        self.count.store(registry.count(), Ordering::Release);
        registry.idle_until = registry.idle_until.filter(|&until| until > Instant::now());
        registry.idle_until
    }

    /// Ends the subscription of the client of `feed` to `name`. After that its feed gets no more of these messages.
    pub fn unsubscribe(&self, kind: SubscriptionKind, name: &[u8], feed: &MessageFeed) {
        let mut registry = self.registry.lock();
        self.followers.note(kind, name);
        let names = registry.subscribers_mut(kind);
        let Some(subscribers) = names.get_mut(name) else { return };
        if let Ok(position) = subscribers.binary_search_by_key(&feed.client, |other| other.client) {
            subscribers.remove(position);
        }
        if subscribers.is_empty() {
            names.remove(name);
        }
        self.count.store(registry.count(), Ordering::Release);
    }

    /// Whether this node has no subscriber.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// Delivers a message to this node's subscribers. Returns how many have got it: a client counts once for the channel
    /// and once for each of its patterns that match.
    pub fn deliver(&self, message: Message<'_>) -> u64 {
        if self.is_empty() { 0 } else { self.registry.lock().deliver(message) }
    }

    /// What [`Self::deliver`] would return now.
    #[must_use]
    pub fn receiver_count(&self, message: Message<'_>) -> usize {
        self.registry.lock().receiver_count(message)
    }

    /// Delivers a message that another node has sent, unless its `number` has arrived before. `None`: there are no
    /// subscribers at all, and there will be none for [`IDLE_PROMISE`].
    pub fn deliver_from_peer(&self, message: Message<'_>, number: Option<MessageNumber>) -> Option<u64> {
        let mut registry = self.registry.lock();
        let arrival = number.map_or(Arrival::InOrder, |number| registry.note_arrival(number));
        if registry.count() == 0 {
            registry.idle_until = Some(Instant::now() + IDLE_PROMISE);
            return None;
        }
        Some(match arrival {
            Arrival::Repeated => registry.receiver_count(message) as u64,
            Arrival::InOrder | Arrival::AfterGap => registry.deliver(message),
        })
    }

    /// Notes the number of messages that the caller delivers itself, and closes all subscribers if it follows a gap.
    pub fn note_arrival(&self, number: MessageNumber) {
        self.registry.lock().note_arrival(number);
    }

    /// Closes all subscribers unless the messages up to the one with the number `last` have arrived.
    pub fn check_last_number(&self, last: MessageNumber) {
        let mut registry = self.registry.lock();
        if registry.received.note(last) != Arrival::Repeated {
            registry.close_all(FeedClosed::Gap);
        }
    }

    /// Has all subscribers closed. That is the only way in which Redis tells a client that it misses messages.
    pub fn close_all(&self, reason: FeedClosed) {
        self.registry.lock().close_all(reason);
    }

    /// The numbers of subscribers of these names.
    pub fn counts(&self, names: Outdated) -> Vec<(SubscriptionKind, Bytes, usize)> {
        let registry = self.registry.lock();
        let all = |kind| registry.subscribers(kind).iter().map(move |(name, feeds)| (kind, name.clone(), feeds.len()));
        let one = |(kind, name): (_, Bytes)| {
            let count = registry.subscribers(kind).get(&name).map_or(0, Vec::len);
            (kind, name, count)
        };
        match names {
            Outdated::All => SubscriptionKind::ALL.into_iter().flat_map(all).collect(),
            Outdated::Names(names) => names.into_iter().map(one).collect(),
        }
    }

    /// How many names of this kind have subscribers here.
    #[must_use]
    pub fn name_count(&self, kind: SubscriptionKind) -> usize {
        self.registry.lock().subscribers(kind).len()
    }

    /// The names that `query` selects, with their numbers of subscribers here. `None` if they take more than
    /// [`NAMES_BYTES_MAX`].
    #[must_use]
    pub fn find(&self, query: &SubscriptionQuery<'_>) -> Option<Vec<SubscriberCount>> {
        let registry = self.registry.lock();
        let subscribers = registry.subscribers(query.kind);
        let entry = |(name, feeds): (&Bytes, &Vec<Arc<MessageFeed>>)| (name.clone(), feeds.len() as u64);
        let found: Box<dyn Iterator<Item = SubscriberCount> + '_> = match &query.filter {
            NameFilter::Any => Box::new(subscribers.iter().map(entry)),
            NameFilter::Matching(glob) => {
                let glob = Glob::new(glob, Case::Sensitive);
                Box::new(subscribers.iter().filter(move |(name, _)| glob.matches(name)).map(entry))
            }
            NameFilter::Names(names) => {
                Box::new(names.iter().filter_map(|&name| subscribers.get_key_value(name)).map(entry))
            }
        };
        let mut bytes = 0;
        let within_limit = |found: SubscriberCount| {
            bytes += found.0.len();
            (bytes <= NAMES_BYTES_MAX).then_some(found)
        };
        found.map(within_limit).collect()
    }
}

impl Registry {
    fn count(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shard_channels.len()
    }

    fn subscribers(&self, kind: SubscriptionKind) -> &Subscribers {
        match kind {
            SubscriptionKind::Channel => &self.channels,
            SubscriptionKind::Pattern => &self.patterns,
            SubscriptionKind::ShardChannel => &self.shard_channels,
        }
    }

    fn subscribers_mut(&mut self, kind: SubscriptionKind) -> &mut Subscribers {
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
            SubscriptionKind::ShardChannel => &mut self.shard_channels,
        }
    }

    #[inline]
    fn note_arrival(&mut self, number: MessageNumber) -> Arrival {
        let arrival = self.received.note(number);
        if arrival == Arrival::AfterGap && !is_on(Mutation::GapIsPassedOver) {
            self.close_all(FeedClosed::Gap);
        }
        arrival
    }

    /// The node does not know the channels of the messages that it misses, so no subscriber is spared.
    #[cold]
    fn close_all(&self, reason: FeedClosed) {
        let all = SubscriptionKind::ALL.into_iter().flat_map(|kind| self.subscribers(kind).values().flatten());
        // The order of a hash table would keep a simulation from being repeated.
        let by_client: BTreeMap<u64, _> = all.map(|feed| (feed.client, feed)).collect();
        for feed in by_client.values() {
            feed.close(reason);
        }
    }

    fn receiver_count(&self, message: Message<'_>) -> usize {
        self.receivers(message).map(|(_, feeds)| feeds.len()).sum()
    }

    fn deliver(&self, message: Message<'_>) -> u64 {
        self.receivers(message).map(|(pattern, feeds)| push_to_all(message, pattern, feeds)).sum()
    }

    /// The subscribers of a message's channel, and those of each pattern that matches it.
    fn receivers(&self, message: Message<'_>) -> impl Iterator<Item = (Option<&[u8]>, &Vec<Arc<MessageFeed>>)> {
        let (direct, patterns) = match message.is_sharded {
            true => (&self.shard_channels, None),
            false => (&self.channels, Some(&self.patterns)),
        };
        let to_channel = direct.get(message.channel).map(|feeds| (None, feeds));
        let is_match = move |(pattern, _): &(&Bytes, _)| matches(pattern, message.channel, Case::Sensitive);
        let matching = patterns.into_iter().flatten().filter(is_match);
        to_channel.into_iter().chain(matching.map(|(pattern, feeds)| (Some(&**pattern), feeds)))
    }
}

fn push_to_all(message: Message<'_>, pattern: Option<&[u8]>, feeds: &[Arc<MessageFeed>]) -> u64 {
    let mut encoded = EncodedMessage::new(message, pattern);
    feeds.iter().map(|feed| u64::from(feed.push_message(&mut encoded))).sum()
}

#[cfg(test)]
mod tests {
    use super::SubscriptionKind::{Channel, Pattern, ShardChannel};
    use super::*;
    use crate::codec::Protocol;
    use crate::config::OutputLimit;

    fn feed(client: u64, protocol: Protocol) -> Arc<MessageFeed> {
        Arc::new(MessageFeed::new(client, protocol, OutputLimit::default(), Box::new(meter::Unmetered)))
    }

    fn name(name: &'static str) -> Bytes {
        Bytes::from_static(name.as_bytes())
    }

    fn message(channel: &'static str, is_sharded: bool) -> Message<'static> {
        Message { is_sharded, channel: channel.as_bytes(), payload: b"x" }
    }

    fn received(feed: &MessageFeed) -> String {
        String::from_utf8(feed.take_all().concat()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn a_message_reaches_its_channel_and_matching_patterns_in_each_protocol() {
        let subscriptions = Subscriptions::default();
        let (old, new) = (feed(1, Protocol::Resp2), feed(2, Protocol::Resp3));
        for feed in [&new, &old] {
            assert_eq!(subscriptions.subscribe(Channel, name("ab"), feed), None);
        }
        subscriptions.subscribe(Pattern, name("a*"), &new);
        subscriptions.subscribe(Pattern, name("b*"), &new);
        subscriptions.subscribe(ShardChannel, name("ab"), &old);

        assert_eq!(subscriptions.deliver(message("ab", false)), 3);
        assert_eq!(received(&old), "*3 $7 message $2 ab $1 x ");
        assert_eq!(received(&new), ">3 $7 message $2 ab $1 x >4 $8 pmessage $2 a* $2 ab $1 x ");
        assert_eq!(subscriptions.deliver(message("ab", true)), 1);
        assert_eq!(received(&old), "*3 $8 smessage $2 ab $1 x ");
        assert_eq!(subscriptions.deliver(message("c", false)), 0);
    }

    #[test]
    fn subscribers_of_one_protocol_share_the_bytes() {
        let subscriptions = Subscriptions::default();
        let feeds: Vec<_> = (0..100).map(|client| feed(client, Protocol::Resp3)).collect();
        for feed in &feeds {
            subscriptions.subscribe(Channel, name("c"), feed);
        }
        assert_eq!(subscriptions.deliver(message("c", false)), 100);
        let places: std::collections::HashSet<_> = feeds.iter().map(|feed| feed.take_all()[0].as_ptr()).collect();
        assert_eq!(places.len(), 1);
    }

    #[test]
    fn who_has_unsubscribed_gets_nothing_and_leaves_nothing() {
        let subscriptions = Subscriptions::default();
        let (one, other) = (feed(1, Protocol::Resp2), feed(2, Protocol::Resp2));
        for feed in [&one, &other, &one] {
            subscriptions.subscribe(Channel, name("c"), feed);
        }
        subscriptions.unsubscribe(Channel, b"c", &one);
        subscriptions.unsubscribe(Channel, b"nosuch", &one);
        assert_eq!(subscriptions.deliver(message("c", false)), 1);
        assert_eq!(received(&one), "");
        subscriptions.unsubscribe(Channel, b"c", &other);
        assert_eq!(subscriptions.deliver(message("c", false)), 0);
        assert_eq!((subscriptions.name_count(Channel), subscriptions.count.load(Ordering::Relaxed)), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_subscriber_waits_until_no_publisher_spares_the_node() {
        let subscriptions = Subscriptions::default();
        let feed = feed(1, Protocol::Resp2);
        assert_eq!(subscriptions.deliver_from_peer(message("c", false), None), None);
        let promised_until = Instant::now() + IDLE_PROMISE;
        tokio::time::advance(IDLE_PROMISE / 2).await;
        assert_eq!(subscriptions.subscribe(Channel, name("a"), &feed), Some(promised_until));
        assert_eq!(subscriptions.deliver_from_peer(message("c", false), None), Some(0), "no further promise");
        assert_eq!(subscriptions.subscribe(Channel, name("b"), &feed), Some(promised_until));
        tokio::time::advance(IDLE_PROMISE / 2).await;
        assert_eq!(subscriptions.subscribe(Channel, name("c"), &feed), None);
    }

    #[test]
    fn names_are_found_by_pattern_and_by_name() {
        let subscriptions = Subscriptions::default();
        let (one, other) = (feed(1, Protocol::Resp2), feed(2, Protocol::Resp2));
        for (channel, feed) in [("a1", &one), ("a1", &other), ("a2", &one), ("b", &one)] {
            subscriptions.subscribe(Channel, name(channel), feed);
        }
        let find = |kind, filter| {
            let mut found = subscriptions.find(&SubscriptionQuery { kind, filter }).unwrap();
            found.sort();
            found
        };
        assert_eq!(find(Channel, NameFilter::Any), [(name("a1"), 2), (name("a2"), 1), (name("b"), 1)]);
        assert_eq!(find(Channel, NameFilter::Matching(b"a*")), [(name("a1"), 2), (name("a2"), 1)]);
        assert_eq!(find(Channel, NameFilter::Names(vec![b"b", b"c"])), [(name("b"), 1)]);
        assert_eq!(find(ShardChannel, NameFilter::Any), []);
    }

    #[test]
    fn too_many_names_are_not_returned() {
        let subscriptions = Subscriptions::default();
        let feed = feed(1, Protocol::Resp2);
        for last in [b'a', b'b'] {
            let mut name = vec![b'x'; NAMES_BYTES_MAX / 2 + 1];
            name.push(last);
            subscriptions.subscribe(Channel, name.into(), &feed);
        }
        let find = |filter| subscriptions.find(&SubscriptionQuery { kind: Channel, filter });
        assert_eq!(find(NameFilter::Any), None);
        assert_eq!(find(NameFilter::Matching(b"*a")).unwrap().len(), 1);
    }
}
