//! Delivers hints to peers that are reachable again: one batch at a time, with pauses for clients' requests.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::rate_limiter::RateLimiter;
use ringkv_peer::{LinkState, NodeCommunicator, PeerReply};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::replica::Replica;

/// Bytes of hints in flight to one peer at a time, or one hint if that is larger.
const BATCH_BYTES: usize = 64 << 10;
/// Bytes of hints that are sent to one peer per second.
const BYTES_PER_SECOND: u64 = 16 << 20;
/// How long to wait after a failure.
const RETRY: Duration = Duration::from_millis(100);
/// How long to wait after promises were in the way of a whole batch, as a fraction of `request_timeout`.
const CONFLICT_DIVISOR: u32 = 10;
/// How often hints for an unreachable peer are checked for their age.
const EXPIRE_INTERVAL: Duration = Duration::from_secs(1);

/// Delivers this node's hints until it is dropped.
pub(crate) async fn run(replica: Arc<Replica>, peers: Arc<dyn NodeCommunicator>) {
    if replica.topology.quorum.replicas == 1 || !replica.hints.is_enabled() {
        return;
    }
    // One task for each peer: one that hangs must not delay the others.
    let mut deliveries = JoinSet::new();
    for peer in replica.topology.numbers().filter(|&node| node != replica.number) {
        deliveries.spawn(deliver(peer, Arc::clone(&replica), Arc::clone(&peers)));
    }
    while deliveries.join_next().await.is_some() {}
}

async fn deliver(peer: NodeNumber, replica: Arc<Replica>, peers: Arc<dyn NodeCommunicator>) {
    // A change of members may have ended the last delivery while it waited for its replies.
    replica.hints.acknowledge(peer, &[]);
    let mut limiter = RateLimiter::new(Duration::ZERO, Instant::now());
    loop {
        replica.hints.wait_for_any(peer).await;
        let changed = replica.cluster_changed.notified();
        if peers.link_state(peer) == LinkState::Down {
            replica.hints.expire(peer, replica.hint_validity());
            // Woken early when a link comes up.
            let _ = timeout(EXPIRE_INTERVAL, changed).await;
            continue;
        }
        sleep(deliver_batch(peer, &replica, &*peers, &mut limiter).await).await;
    }
}

/// Delivers the next hints. Returns how long to wait before the following ones.
async fn deliver_batch(
    peer: NodeNumber,
    replica: &Replica,
    peers: &dyn NodeCommunicator,
    limiter: &mut RateLimiter,
) -> Duration {
    let batch = replica.hints.next_batch(peer, replica.hint_validity(), BATCH_BYTES);
    if batch.is_empty() {
        return Duration::ZERO;
    }
    replica.until_transactions_are_synced().await;
    let began = Instant::now();
    limiter.spend(batch.bytes().len() as u64, BYTES_PER_SECOND, began);
    let response = peers.exchange(peer, batch).await;
    let delivered = replica.hints.acknowledge(peer, &response.replies);
    replica.convergence.repairs_by_hint.fetch_add(delivered, Ordering::Relaxed);
    match response.fault {
        None if response.replies.iter().all(PeerReply::has_conflict) => {
            replica.config.request_timeout() / CONFLICT_DIVISOR
        }
        // Half of the time is left to others. An exchange takes longer the busier link and peer are.
        None => limiter.delay(BYTES_PER_SECOND, Instant::now()).max(began.elapsed()),
        Some(_) => RETRY,
    }
}
