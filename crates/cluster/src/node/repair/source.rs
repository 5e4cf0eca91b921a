//! Merges what another replica holds now, while this node goes on counting.
//!
//! Anti-entropy never knows that it has got all of a slot that is written all the time. This ends even then, because it
//! needs no write that is later than its first question.

use std::sync::Arc;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::{Digest, DigestState, NodeCommunicator, PeerMessage, PeerReply, PeerRequest};

use super::fetch::{FetchResult, Fetcher, Purpose};
use crate::node::Node;
use crate::replica::Replica;

/// Another replica of some of this node's slots.
pub(super) struct Source {
    pub(super) node: NodeNumber,
    /// Its slots that are not merged yet.
    slots: Vec<Slot>,
    /// Its clock when it was first asked. Later writes need not be merged.
    up_to: Option<Hlc>,
}

impl Source {
    /// A source of which no slot is merged yet.
    pub(super) fn new(replica: &Replica, node: NodeNumber) -> Self {
        Self { node, slots: replica.shared_with(node).to_vec(), up_to: None }
    }

    pub(super) fn is_merged(&self) -> bool {
        self.slots.is_empty()
    }

    /// Tries once to merge each slot that is left.
    pub(super) async fn merge(&mut self, local: &Arc<Node>, peers: &Arc<dyn NodeCommunicator>) {
        let Some(clock) = self.remove_equal_slots(&local.replica, &**peers).await else { return };
        let purpose = Purpose::Cover(*self.up_to.get_or_insert(clock));
        let mut fetcher = Fetcher::new(Arc::clone(local), Arc::clone(peers), purpose);
        let wanted = self.slots.iter().map(|&slot| (slot, Incarnation::default()));
        let mut results = fetcher.fetch_slots(self.node, wanted, None).await.into_iter();
        self.slots.retain(|_| !matches!(results.next(), Some(FetchResult::Merged(_))));
    }

    /// Returns the member's clock; `None` if it does not reply.
    async fn remove_equal_slots(&mut self, replica: &Replica, peers: &dyn NodeCommunicator) -> Option<Hlc> {
        let mut message = PeerMessage::new();
        message.push(&PeerRequest::SlotDigests(self.slots.clone()));
        message.push(&PeerRequest::Clock);
        let mut replies = peers.exchange(self.node, message).await.replies;
        let PeerReply::Integer(clock) = replies.pop()? else { return None };
        let theirs = digests_in(replies.pop()?)?;
        let ours = digests_in(replica.slot_digests(&self.slots, replica.wall.now()))?;
        let is_equal =
            |(ours, theirs): (Digest, Digest)| ours.sum == theirs.sum && theirs.state != DigestState::Syncing;
        let mut pairs = ours.into_iter().zip(theirs);
        self.slots.retain(|_| !pairs.next().is_some_and(is_equal) && !is_on(Mutation::AbsenceIsNotCovered));
        Some(Hlc(clock))
    }
}

fn digests_in(reply: PeerReply) -> Option<Vec<Digest>> {
    if let PeerReply::Digests { digests, .. } = reply { Some(digests) } else { None }
}
