//! Messages and questions of other nodes for this node's subscribers.

use crate::peer::PeerReply;
use crate::pubsub::{Message, SubscriptionQuery};
use crate::replica::Replica;

impl Replica {
    pub(in crate::replica) fn deliver(&self, message: Message<'_>) -> PeerReply {
        self.subscriptions.deliver_from_peer(message).map_or(PeerReply::Missing, PeerReply::Integer)
    }

    pub(super) fn find_subscriptions(&self, query: &SubscriptionQuery<'_>) -> PeerReply {
        match self.subscriptions.find(query) {
            Some(found) => PeerReply::Subscribers(found),
            None => PeerReply::Refused("ERR the names take too much memory".to_owned()),
        }
    }
}
