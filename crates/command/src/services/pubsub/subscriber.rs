//! The subscriptions of a connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::pubsub::{MessageFeed, SubscriptionKind};

use crate::admin::client::tracking_options::TrackingOptions;

/// About what a subscription takes beside its name, here and in the node's table, which may be half empty.
pub(super) const SUBSCRIPTION_BYTES: usize = 300;

/// A client's subscriptions, and the messages for it. Kept until the connection ends or is reset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscriber {
    /// The messages that are still to be sent to the client.
    pub feed: Arc<MessageFeed>,
    pub(super) channels: BTreeSet<Bytes>,
    pub(super) patterns: BTreeSet<Bytes>,
    pub(super) shard_channels: BTreeSet<Bytes>,
    /// The memory of these subscriptions.
    pub(super) subscription_bytes: usize,
    /// How much of that the node has counted.
    pub(super) counted_bytes: usize,
    /// Set while it tracks keys.
    pub(crate) tracking: Option<TrackingOptions>,
}

/// The number of a client's subscriptions of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SubscriptionCounts {
    /// Channels.
    pub(crate) channels: usize,
    /// Patterns.
    pub(crate) patterns: usize,
    /// Shard channels.
    pub(crate) shard_channels: usize,
}

impl SubscriptionCounts {
    /// Whether there is any subscription.
    #[must_use]
    pub(crate) fn any(self) -> bool {
        self.channels + self.patterns + self.shard_channels > 0
    }
}

impl Subscriber {
    /// A subscriber without subscriptions, whose messages go to `feed`.
    pub fn new(feed: Arc<MessageFeed>) -> Self {
        Self {
            feed,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            shard_channels: BTreeSet::new(),
            subscription_bytes: 0,
            counted_bytes: 0,
            tracking: None,
        }
    }

    pub(super) fn names(&mut self, kind: SubscriptionKind) -> &mut BTreeSet<Bytes> {
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
            SubscriptionKind::ShardChannel => &mut self.shard_channels,
        }
    }

    /// Adds a subscription. Returns whether it is new.
    pub(super) fn insert(&mut self, kind: SubscriptionKind, name: Bytes) -> bool {
        let bytes = SUBSCRIPTION_BYTES + name.len();
        let is_new = self.names(kind).insert(name);
        if is_new {
            self.subscription_bytes += bytes;
        }
        is_new
    }

    /// Ends a subscription. Returns whether it existed.
    pub(super) fn remove(&mut self, kind: SubscriptionKind, name: &[u8]) -> bool {
        let existed = self.names(kind).remove(name);
        if existed {
            self.subscription_bytes -= SUBSCRIPTION_BYTES + name.len();
        }
        existed
    }

    /// The memory of its subscriptions, which the node counts for all clients together.
    pub(crate) fn subscription_bytes(&self) -> usize {
        self.subscription_bytes
    }

    /// The memory of the prefixes that it tracks.
    pub(crate) fn prefix_bytes(&self) -> usize {
        self.tracking.as_ref().map_or(0, TrackingOptions::bytes)
    }

    /// Each name that it is subscribed to, and whether that is a pattern.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = (&Bytes, bool)> {
        let channels = self.channels.iter().chain(&self.shard_channels).map(|name| (name, false));
        channels.chain(self.patterns.iter().map(|name| (name, true)))
    }

    pub(super) fn counts(&self) -> SubscriptionCounts {
        SubscriptionCounts {
            channels: self.channels.len(),
            patterns: self.patterns.len(),
            shard_channels: self.shard_channels.len(),
        }
    }
}
