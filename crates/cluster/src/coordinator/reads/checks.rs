//! Has another replica check the versions that this node has read. The checks of all connections share their messages.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_peer::{CheckedKey, Departure, Difference, Health, PeerMessage, PeerReply, PeerRequest};
use tokio::sync::oneshot;

use super::check_groups::Group;
use crate::coordinator::batch::message_builder::SHARED_BYTES_MAX;
use crate::coordinator::writes::write_coalescer::gather;
use crate::coordinator::{ConsistentHashingKvStore, Operation};

/// For this long the order of the peers is kept.
const RANKING_MS: u64 = 250;

/// Round trips are compared in such steps. Peers in one step share the checks of the cluster evenly.
const ROUND_TRIP_STEP: Duration = Duration::from_micros(500);

/// The quickest healthy peer that keeps all these keys, provided that this node does, too.
pub(super) fn choose_peer(
    coordinator: &ConsistentHashingKvStore,
    reads: &[Operation],
    now: UnixMs,
) -> Option<NodeNumber> {
    let replica = &coordinator.replica;
    let keeps_all = |node| match replica.topology.is_fully_replicated() {
        // Looking up the slots would only miss the cache.
        true => replica.topology.replicas(Slot::FIRST).contains(node),
        false => reads.iter().all(|read| replica.topology.replicas(read.slot).contains(node)),
    };
    if !keeps_all(replica.number) {
        return None;
    }
    with_ranking(coordinator, now, |ranking| {
        ranking.iter().copied().find(|&node| keeps_all(node) && coordinator.is_healthy(node, reads[0].slot))
    })
}

/// Two replicas for each key, which are this node and the quickest healthy peers. Returns the positions of the keys by
/// their nodes; `None` if a key has too few of these.
pub(super) fn choose_pairs(
    coordinator: &ConsistentHashingKvStore,
    reads: &[Operation],
    now: UnixMs,
) -> Option<Vec<(NodeNumber, Vec<usize>)>> {
    let replica = &coordinator.replica;
    let is_alive =
        |&node: &NodeNumber| coordinator.peers.health(node) == Health::Alive && !replica.slow_nodes.contains(node);
    let peers = with_ranking(coordinator, now, <[NodeNumber]>::to_vec).into_iter().filter(is_alive);
    let mut by_node: Vec<_> = std::iter::once(replica.number).chain(peers).map(|node| (node, Vec::new())).collect();
    for (position, read) in reads.iter().enumerate() {
        let replicas = replica.topology.replicas(read.slot);
        let mut chosen = by_node.iter_mut().filter(|(node, _)| replicas.contains(*node));
        for _ in 0..2 {
            chosen.next()?.1.push(position);
        }
    }
    by_node.retain(|(_, positions)| !positions.is_empty());
    Some(by_node)
}

/// Calls `act` with the peers, the quickest first.
#[inline]
fn with_ranking<T>(coordinator: &ConsistentHashingKvStore, now: UnixMs, act: impl FnOnce(&[NodeNumber]) -> T) -> T {
    let mut state = coordinator.checks.0.lock();
    if now.0.abs_diff(state.ranked_at.0) >= RANKING_MS {
        state.ranking = rank_peers(coordinator);
        state.ranked_at = now;
    }
    act(&state.ranking)
}

#[cold]
fn rank_peers(ConsistentHashingKvStore { replica, peers, .. }: &ConsistentHashingKvStore) -> Vec<NodeNumber> {
    if !replica.decides_doubts() {
        return Vec::new();
    }
    let rank = |node| {
        let steps = peers.status(node)?.round_trip.as_micros() / ROUND_TRIP_STEP.as_micros();
        Some((steps, node < replica.number, node))
    };
    let mut ranks: Vec<_> =
        replica.topology.numbers().filter(|&node| node != replica.number).filter_map(rank).collect();
    ranks.sort_unstable();
    ranks.into_iter().map(|(.., node)| node).collect()
}

/// Adds keys to the next check by a peer. The receiver gets their differences, or an error if that peer does not reply.
pub(super) fn check<'k>(
    coordinator: &Arc<ConsistentHashingKvStore>,
    to: NodeNumber,
    keys: impl Iterator<Item = CheckedKey<'k>>,
) -> oneshot::Receiver<Vec<Difference>> {
    let (waiter, differences) = oneshot::channel();
    let groups = &mut coordinator.checks.0.lock().groups;
    let open = groups.iter().rposition(|group| group.to == to && group.entries.len() < SHARED_BYTES_MAX);
    let position = open.unwrap_or_else(|| {
        tokio::spawn(send_next(Arc::clone(coordinator)));
        groups.push(Group { to, entries: Vec::with_capacity(SHARED_BYTES_MAX / 8), count: 0, waiters: Vec::new() });
        groups.len() - 1
    });
    let group = &mut groups[position];
    let first = group.count;
    keys.for_each(|key| {
        key.encode(&mut group.entries);
        group.count += 1;
    });
    group.waiters.push((first..group.count, waiter));
    differences
}

/// Sends the oldest group once no more readers join it, and passes on the reply. Each group has started one such task.
async fn send_next(coordinator: Arc<ConsistentHashingKvStore>) {
    gather(|| coordinator.checks.0.lock().groups[0].count).await;
    let Group { to, entries, waiters, .. } = coordinator.checks.0.lock().groups.remove(0);
    let mut message = PeerMessage::with_capacity(2 * entries.len());
    message.push(&PeerRequest::Check(&entries));
    let exchange = coordinator.peers.exchange(to, message.departing(Departure::OnCall));
    coordinator.peers.send_now();
    if let Some(response) = coordinator.silence().wait_for(to, exchange).await
        && let [PeerReply::Text(reply)] = &response.replies[..]
        && let Some(differences) = Difference::decode_all(reply)
    {
        for (positions, waiter) in waiters {
            let own = differences.iter().filter(|difference| positions.contains(&difference.position));
            let own =
                own.map(|&Difference { position, shown }| Difference { position: position - positions.start, shown });
            // The session may have ended.
            drop(waiter.send(own.collect()));
        }
    }
}
