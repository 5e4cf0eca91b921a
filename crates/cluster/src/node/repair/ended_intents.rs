//! Drops the intents of transactions that have ended without this node, because it has stopped.
//!
//! Otherwise it would have them settled after its next start, which interrupts the updates that use their keys by then.
//!
//! A replica gets a write of a transaction only when another node has the intent, too. That keeps it until the transaction is
//! resolved or settled, or fetches it again before it is in sync. So if all others are in sync and none has the intent, this node
//! holds no undecided write of it. Its promises do not matter: it counts again only after a catch-up, which brings the intents.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::Version;
use ringkv_peer::{LinkState, NodeCommunicator, PeerMessage, PeerReply, PeerRequest, TransactionRequest};
use tokio::time::{sleep, timeout};

use crate::replica::Replica;

/// The others are asked for this fraction of `request_timeout`, so that it is over before a catch-up fetches anything.
const TIME_DIVISOR: u32 = 2;
/// The first pause before they are asked again. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// The intents that a node has while no peer can reach it.
pub struct LeftIntents {
    replica: Arc<Replica>,
    peers: Arc<dyn NodeCommunicator>,
    ballots: Vec<Version>,
}

impl LeftIntents {
    /// Call it before the first request of a peer.
    pub fn new(replica: Arc<Replica>, peers: Arc<dyn NodeCommunicator>) -> Self {
        let mut ballots = replica.store.intent_ballots();
        ballots.retain(|ballot| (ballot.node(), ballot.incarnation()) != (replica.number, replica.incarnation()));
        // Each reply would have all keys of a large transaction.
        if replica.topology.quorum.replicas == 1 || replica.store.large_intents().any() {
            ballots.clear();
        }
        Self { replica, peers, ballots }
    }

    /// Drops those that no other node has. Those of which that is not known in time stay, and are settled.
    #[must_use]
    pub fn drop_ended(mut self) -> BoxedFuture<'static> {
        Box::pin(async move {
            let time = self.replica.config.request_timeout() / TIME_DIVISOR;
            if timeout(time, self.keep_asking()).await.is_err() {
                tracing::debug!(count = self.ballots.len(), "intents are left to be settled");
            }
        })
    }

    async fn keep_asking(&mut self) {
        let mut pause = FIRST_PAUSE;
        while !self.ballots.is_empty() {
            sleep(pause).await;
            pause *= 2;
            let Some(listed) = self.list_others().await else { continue };
            let has_ended =
                |ballot: &mut Version| listed.binary_search(ballot).is_err() || is_on(Mutation::ListedIntentIsDropped);
            for ballot in self.ballots.extract_if(.., has_ended) {
                self.replica.store.resolve_transaction(ballot, false);
            }
        }
    }

    /// The ballots of the intents of all other nodes, sorted. `None` unless each was in sync when it listed them.
    async fn list_others(&self) -> Option<Vec<Version>> {
        if !self.others().all(|node| self.is_in_sync(node)) {
            return None;
        }
        let message = PeerMessage::from(PeerRequest::Transaction(TransactionRequest::List));
        let ask = |node| (node, self.peers.incarnation(node), self.peers.exchange(node, message.clone()));
        let mut ballots = Vec::new();
        for (node, incarnation, exchange) in self.others().map(ask).collect::<Vec<_>>() {
            let PeerReply::Intents(intents) = exchange.await.replies.pop()? else { return None };
            if !self.is_in_sync(node) || self.peers.incarnation(node) != incarnation {
                return None;
            }
            ballots.extend(intents.iter().map(|intent| intent.ballot));
        }
        ballots.sort_unstable();
        Some(ballots)
    }

    fn others(&self) -> impl Iterator<Item = NodeNumber> {
        self.replica.topology.numbers().filter(|&node| node != self.replica.number)
    }

    fn is_in_sync(&self, node: NodeNumber) -> bool {
        self.peers.link_state(node) == LinkState::Up
            && (!self.replica.is_peer_syncing(node) || is_on(Mutation::SyncingNodeEndsIntent))
    }
}
