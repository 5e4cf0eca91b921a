//! Lets the writes of updates reach their other replicas before a message that may report them.
//!
//! A subscriber with R = 1 reads one copy of a key, which the write of another node's proposer may not have reached yet.
//! Links keep their order, so that write has arrived once the proposer has had a later request answered on each of its
//! links.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::replica::FanOut;
use ringkv_peer::{BarrierRequest, PeerMessage, PeerRequest, ServerRequest};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::services::scripting::peers;

/// How long a node is waited for, as a fraction of `request_timeout`.
const PATIENCE_DIVISOR: u32 = 2;

/// The barriers that this node has begun.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    last_number: AtomicU64,
    /// The highest number that each peer has confirmed, which stands for the lower ones, too.
    confirmed: Mutex<VecMap<NodeNumber, u64>>,
    /// Wakes the publishers in the order in which they wait. A `watch` would choose a random one, which no seed can repeat.
    changed: Notify,
}

impl Barriers {
    /// Lets what these `proposers` have written to `slots` reach all replicas, but not for long. Equal digests show that in one round
    /// trip. Those of a busy slot are hardly ever equal, and a barrier takes two.
    pub(crate) async fn wait_for_updates(
        &self,
        coordinator: &ConsistentHashingKvStore,
        slots: &[Slot],
        proposers: Vec<NodeNumber>,
    ) {
        if proposers.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            () = coordinator.wait_for_updates(slots.iter().copied()) => {}
            () = self.wait_for(coordinator, proposers) => {}
        }
    }

    /// Returns when all that these nodes have sent so far has arrived, as far as they answer in time.
    async fn wait_for(&self, coordinator: &ConsistentHashingKvStore, mut nodes: Vec<NodeNumber>) {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let own = coordinator.replica.number;
        let has_own = nodes.contains(&own);
        nodes.retain(|&node| {
            node != own && coordinator.replica.topology.member(node).is_some() && coordinator.is_reached_by(node)
        });
        for &node in &nodes {
            send(coordinator, node, BarrierRequest::Begin(number));
        }
        let all = async {
            if has_own {
                wait_for_own_writes(coordinator).await;
            }
            loop {
                let changed = self.changed.notified();
                if nodes.iter().all(|node| self.confirmed.lock().get(node) >= Some(&number)) {
                    break;
                }
                changed.await;
            }
        };
        let patience = coordinator.replica.config.request_timeout() / PATIENCE_DIVISOR;
        if timeout(patience, all).await.is_err() {
            tracing::debug!("a message is published without waiting any longer for writes in flight");
        }
    }

    /// RBARRIER.
    pub(crate) fn serve_peer(
        &self,
        coordinator: &Arc<ConsistentHashingKvStore>,
        peer: NodeNumber,
        request: BarrierRequest,
    ) {
        match request {
            BarrierRequest::Begin(number) => {
                drop(tokio::spawn(task::boxed(confirm(Arc::clone(coordinator), peer, number))));
            }
            // It is meant for an earlier process of this node.
            BarrierRequest::Done(number) if number > self.last_number.load(Ordering::Relaxed) => {}
            BarrierRequest::Done(number) => {
                let mut confirmed = self.confirmed.lock();
                let highest = confirmed.get_or_insert_default(peer);
                *highest = number.max(*highest);
                self.changed.notify_waiters();
            }
        }
    }
}

/// Confirms a barrier once this node's writes have arrived.
async fn confirm(coordinator: Arc<ConsistentHashingKvStore>, asker: NodeNumber, number: u64) {
    let patience = coordinator.replica.config.request_timeout() / PATIENCE_DIVISOR;
    if timeout(patience, wait_for_own_writes(&coordinator)).await.is_ok() {
        send(&coordinator, asker, BarrierRequest::Done(number));
    }
}

/// Makes a round trip to each peer.
async fn wait_for_own_writes(coordinator: &ConsistentHashingKvStore) {
    let message = PeerMessage::from(PeerRequest::Heartbeat);
    FanOut::to_all(&*coordinator.peers, peers::alive(coordinator), &message).replies(coordinator.until_suspect()).await;
}

/// Sends a request whose loss only costs its time limit.
fn send(coordinator: &ConsistentHashingKvStore, to: NodeNumber, request: BarrierRequest) {
    drop(coordinator.peers.exchange(to, PeerMessage::from(ServerRequest::Barrier(request)).repeatable()));
}
