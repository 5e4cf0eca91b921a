//! Waits until the writes that were acknowledged so far have reached their other replicas, too.
//!
//! A script that lists or counts keys reads one copy of each, which a write of its own client may not have reached yet. Links
//! keep their order, so that write has arrived once every node has had a later request answered on each of its links.
//! A replica may have refused it because of a promise. Then it comes as a hint, so the barrier waits for hints as well.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task;
use ringkv_base::util::vec_map::VecMap;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::replica::FanOut;
use ringkv_peer::{BarrierRequest, PeerMessage, PeerRequest, ServerRequest};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::peers;

/// How long a node is waited for, as a fraction of `request_timeout`.
const PATIENCE_DIVISOR: u32 = 2;
/// How often a node checks whether its hints are delivered, as a fraction of `request_timeout`.
const HINT_CHECK_DIVISOR: u32 = 200;

/// The barriers that this node has begun.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    last_number: AtomicU64,
    /// The highest number that each peer has confirmed, which stands for the lower ones, too.
    confirmed: Mutex<VecMap<NodeNumber, u64>>,
    /// Wakes the scripts in the order in which they wait. A `watch` would choose a random one, which no seed can repeat.
    changed: Notify,
}

impl Barriers {
    /// Returns when all that nodes have sent each other so far has arrived, as far as they answer in time.
    pub(crate) async fn wait(&self, coordinator: &ConsistentHashingKvStore) {
        let nodes = peers::alive(coordinator).chain([coordinator.replica.number]);
        self.wait_for(coordinator, nodes.collect()).await;
    }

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

    /// As [`Self::wait`], for what these nodes have sent.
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
            tracing::debug!("a script lists keys without waiting any longer for writes in flight");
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

/// Makes a round trip to each peer, and then waits for the hints of the writes that they have refused or missed.
async fn wait_for_own_writes(coordinator: &ConsistentHashingKvStore) {
    let replica = &coordinator.replica;
    let alive = || peers::alive(coordinator);
    let message = PeerMessage::from(PeerRequest::Heartbeat);
    FanOut::to_all(&*coordinator.peers, alive(), &message).replies(coordinator.until_suspect()).await;
    let is_owed_a_hint = replica.watch_present_hints();
    while alive().any(&is_owed_a_hint) && !is_on(Mutation::BarrierIgnoresHints) {
        sleep(replica.config.request_timeout() / HINT_CHECK_DIVISOR).await;
    }
}

/// Sends a request whose loss only costs its time limit.
fn send(coordinator: &ConsistentHashingKvStore, to: NodeNumber, request: BarrierRequest) {
    drop(coordinator.peers.exchange(to, PeerMessage::from(ServerRequest::Barrier(request)).repeatable()));
}
