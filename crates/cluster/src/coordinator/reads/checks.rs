//! Has another replica check the versions that this node has read. The checks of all connections share their messages.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::database::name_of;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_peer::{
    CheckRequest, CheckedKey, DatedAnswer, Departure, Difference, Health, PeerMessage, PeerReply, PeerRequest,
    PeerResponse, Release,
};
use tokio::sync::oneshot;

use super::check_groups::{Answer, ChangeCount, Group};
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

/// The last count that this peer has given out.
pub(super) fn last_count_of(coordinator: &ConsistentHashingKvStore, peer: NodeNumber) -> ChangeCount {
    coordinator.checks.0.lock().counts.get(&peer).copied().unwrap_or_default()
}

/// Adds keys to the next check by a peer, which may also ask whether they have changed `since` a count. The receiver
/// gets an error if that peer does not reply.
pub(super) fn check<'k>(
    coordinator: &Arc<ConsistentHashingKvStore>,
    to: NodeNumber,
    since: Option<ChangeCount>,
    keys: impl Iterator<Item = CheckedKey<'k>>,
) -> oneshot::Receiver<Answer> {
    let (waiter, answer) = oneshot::channel();
    let groups = &mut coordinator.checks.0.lock().groups;
    let is_open = |group: &Group| group.to == to && group.since == since && group.entries.len() < SHARED_BYTES_MAX;
    let position = groups.iter().rposition(is_open).unwrap_or_else(|| {
        tokio::spawn(send_next(Arc::clone(coordinator)));
        let entries = Vec::with_capacity(SHARED_BYTES_MAX / 8);
        groups.push(Group { to, since, entries, count: 0, waiters: Vec::new() });
        groups.len() - 1
    });
    let group = &mut groups[position];
    let first = group.count;
    keys.for_each(|key| {
        key.encode(&mut group.entries);
        group.count += 1;
    });
    group.waiters.push((first..group.count, waiter));
    answer
}

/// Sends the oldest group once no more readers join it, and passes on the reply. Each group has started one such task.
async fn send_next(coordinator: Arc<ConsistentHashingKvStore>) {
    gather(|| coordinator.checks.0.lock().groups[0].count).await;
    let Group { to, since, entries, mut waiters, .. } = coordinator.checks.0.lock().groups.remove(0);
    let replica = &coordinator.replica;
    let wants_early_answer =
        since.is_none() && coordinator.node.persistence.syncs_always() && replica.peer_has(to, Release::V0_7);
    let id = wants_early_answer.then(|| replica.next_id());
    let early_answer = id.map(|id| {
        let (sender, answer) = oneshot::channel();
        coordinator.checks.0.lock().unanswered.insert((to, id), sender);
        (id, answer)
    });
    let mut message = PeerMessage::with_capacity(2 * entries.len());
    message.push(&PeerRequest::Check(match since {
        Some(since) => CheckRequest::Since { entries: &entries, count: since.number },
        None => CheckRequest::Keys { entries: &entries, id },
    }));
    let exchange = coordinator.peers.exchange(to, message.departing(Departure::OnCall));
    coordinator.peers.send_now();
    let silence = coordinator.silence();
    let mut reply = pin!(silence.wait_for(to, exchange));

    // An early answer releases the readers of whose keys it confirms all. The others need the reply.
    let response = match early_answer {
        None => reply.await,
        Some((id, answer)) => tokio::select! {
            biased;
            response = &mut reply => {
                coordinator.checks.0.lock().unanswered.remove(&(to, id));
                response
            }
            Ok(differences) = answer => {
                let is_confirmed = |(positions, _): &mut (Range<usize>, _)| {
                    !differences.iter().any(|difference| positions.contains(&difference.position))
                };
                // A session may have ended.
                waiters.extract_if(.., is_confirmed).for_each(|(_, waiter)| drop(waiter.send(Answer::default())));
                if waiters.is_empty() {
                    return;
                }
                reply.await
            }
        },
    };
    let Some((differences, young)) = response.and_then(|response| take_reply(&coordinator, to, since, &response))
    else {
        return;
    };
    for (positions, waiter) in waiters {
        let own = differences.iter().filter(|difference| positions.contains(&difference.position));
        let own = own.map(|&Difference { position, shown }| Difference { position: position - positions.start, shown });
        let has_young_key = young.as_ref().is_none_or(|young| young.iter().any(|young| positions.contains(young)));
        // The session may have ended.
        drop(waiter.send(Answer { differences: own.collect(), has_young_key }));
    }
}

/// Reads the reply to a check, and notes its count. Returns the differences, and the positions of the young keys unless
/// any may be.
fn take_reply(
    coordinator: &ConsistentHashingKvStore,
    from: NodeNumber,
    since: Option<ChangeCount>,
    response: &PeerResponse,
) -> Option<(Vec<Difference>, Option<Vec<usize>>)> {
    let [PeerReply::Text(reply)] = &response.replies[..] else { return None };
    let Some(since) = since else { return Some((Difference::decode_all(reply)?, None)) };
    let DatedAnswer { count, young, differences } = DatedAnswer::decode(reply)?;
    let count = ChangeCount { incarnation: response.incarnation, number: count };
    coordinator.checks.0.lock().counts.insert(from, count);
    Some((differences, (count.incarnation == since.incarnation).then_some(young)))
}

/// Serves a check of the peer `from`, or its early answer to a check of this node. Returns the reply.
pub fn serve(
    coordinator: &ConsistentHashingKvStore,
    from: NodeNumber,
    request: CheckRequest<'_>,
    now: UnixMs,
) -> PeerReply {
    let malformed = || PeerReply::Refused("ERR the entries of a check are malformed".to_owned());
    match request {
        CheckRequest::Keys { entries, id } => {
            let Some(keys) = CheckedKey::decode_all(entries) else { return malformed() };
            let mut differences = Vec::new();
            for difference in coordinator.replica.check(&keys, now) {
                difference.encode(&mut differences);
            }
            if let Some(id) = id
                && coordinator.node.persistence.may_reads_go_ahead()
            {
                answer_early(coordinator, from, id, &keys, differences.clone());
            }
            PeerReply::Text(differences.into())
        }
        CheckRequest::Since { entries, count } => {
            let Some(keys) = CheckedKey::decode_all(entries) else { return malformed() };
            let replica = &coordinator.replica;
            let differences = replica.check(&keys, now);
            let is_young = |&position: &usize| replica.is_young(keys[position].key, keys[position].state, count, now);
            let young = (0..keys.len()).filter(is_young).collect();
            PeerReply::Text(
                DatedAnswer { count: replica.store.observers().count_changes(), young, differences }.encode().into(),
            )
        }
        CheckRequest::EarlyAnswer { differences, id } => {
            let Some(differences) = Difference::decode_all(differences) else { return malformed() };
            // The check may have had its reply, or have given it up.
            if let Some(check) = coordinator.checks.0.lock().unanswered.remove(&(from, id)) {
                drop(check.send(differences));
            }
            PeerReply::Ok
        }
    }
}

/// Sends the encoded `differences` of a check ahead of its reply, together with those `keys` that are not synced.
#[inline(never)]
fn answer_early(
    coordinator: &ConsistentHashingKvStore,
    to: NodeNumber,
    id: Version,
    keys: &[CheckedKey<'_>],
    mut differences: Vec<u8>,
) {
    let mut has_synced_key = false;
    for (position, checked) in keys.iter().enumerate() {
        if coordinator.node.persistence.is_key_synced(name_of(checked.key)) {
            has_synced_key = true;
        } else {
            Difference { position, shown: None }.encode(&mut differences);
        }
    }
    if has_synced_key {
        // If the answer is lost, the reply still follows.
        let answer = PeerRequest::Check(CheckRequest::EarlyAnswer { differences: &differences, id });
        drop(coordinator.peers.exchange(to, answer.into()));
    }
}
