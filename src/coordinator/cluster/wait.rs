//! WAIT: how many other replicas have what a connection has written.
//!
//! A write is acknowledged at its W-th ack; the other replicas get it a moment later, or as a hint, or by anti-entropy.
//! To remember for each write which replicas have it would cost every write something. So a connection remembers only
//! which slots it has written, and WAIT compares their digests on all reachable replicas. Replicas with the same digest
//! have the same records, and if there are N-W+1 of them, one was among those that acknowledged. So each has the
//! connection's writes or newer ones, whichever node coordinated them and however they came. Fewer equal replicas prove
//! nothing and count as none.
//!
//! The result is the minimum over the slots, less one: the other replicas. Writes of other connections may make
//! replicas differ for a moment; then they are asked again.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::written_slots::WrittenSlots;
use crate::coordinator::ConsistentHashingKvStore;
use crate::node::LogReports;
use crate::peer::{DigestState, PeerMessage, PeerReply, PeerRequest};
use crate::replica::{FanOut, Patience};
use crate::ring::{NodeNumber, Slot};
use crate::topology::Quorum;
use crate::version::{DigestKind, Version};

/// Slots per request.
const SLOTS_PER_REQUEST: usize = 512;
/// How long to wait before replicas are asked again: at first, and at most.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// A replica's digest of a slot: the newest FLUSHALL that it knows of, and the sum of its live records.
type ReplicaDigest = (Version, u64);

impl ConsistentHashingKvStore {
    /// Waits until at least `wanted` other replicas have what was written to `written`, or until `deadline`, and
    /// returns how many do. Slots that all their replicas have are removed.
    ///
    /// Without any write: as many as could have one. If none is wanted: as many as one comparison finds. Else the most
    /// that any has found: a replica keeps what it has as long as it runs, and the last comparison may be cut short.
    pub async fn wait(&self, written: &mut WrittenSlots, wanted: u64, deadline: Option<Instant>) -> u16 {
        let (mut pause, mut others) = (PAUSE_FIRST, 0);
        loop {
            let nodes = self.in_sync_nodes(&[]);
            let held = if written.is_empty() {
                self.possible_holders(&nodes)
            } else {
                self.count_holders(written, &nodes, wanted, deadline).await
            };
            others = others.max(held.saturating_sub(1));
            let next = Instant::now() + pause;
            if u64::from(others) >= wanted {
                return others;
            }
            match deadline.filter(|&deadline| deadline <= next) {
                Some(deadline) => {
                    sleep_until(deadline).await;
                    return others;
                }
                None => sleep_until(next).await,
            }
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// WAITAOF: waits until this node, if `wanted.0`, and `wanted.1` other replicas have synced what was written to
    /// `written`, or until `deadline`, and returns how many have. If none is wanted: what one attempt finds.
    pub async fn wait_until_durable(
        &self,
        written: &WrittenSlots,
        wanted: (bool, u64),
        deadline: Option<Instant>,
    ) -> (bool, u16) {
        let (slots, mut found): (Vec<Slot>, _) = (written.iter().collect(), (false, 0));
        loop {
            let limit = Instant::now() + self.replica.config.request_timeout();
            let attempt = self.make_durable(&slots, deadline.map_or(limit, |deadline| deadline.min(limit)));
            let Some((is_local, others)) = with_deadline(attempt, deadline).await else { return found };
            found = (found.0 | is_local, found.1.max(others));
            let is_enough = (found.0 || !wanted.0) && u64::from(found.1) >= wanted.1;
            if is_enough || with_deadline(sleep(PAUSE_MAX), deadline).await.is_none() {
                return found;
            }
        }
    }

    /// Waits until all reachable replicas of `slots` have been equal, and then has them sync. Returns whether this node
    /// has, and the fewest other replicas of any slot.
    async fn make_durable(&self, slots: &[Slot], deadline: Instant) -> (bool, u16) {
        let (nodes, here) = (self.in_sync_nodes(&[]), self.replica.number);
        let (mut differing, mut pause) = (slots.to_vec(), PAUSE_FIRST);
        loop {
            let digests = self.fetch_digests(&differing, &nodes, Some(deadline), |_| false).await;
            let mut equal = digests.iter().map(|shown| usize::from(holders(shown, self.quorum())));
            differing.retain(|&slot| equal.next() != Some(self.replicas_among(slot, &nodes).count()));
            if differing.is_empty() {
                break;
            }
            if timeout_at(deadline, sleep(pause)).await.is_err() {
                return (false, 0);
            }
            pause = (2 * pause).min(PAUSE_MAX);
        }
        let synced = LogReports { node: &self.node, peers: &*self.peers }.sync(&nodes, deadline).await;
        let synced: Vec<NodeNumber> = synced.into_iter().map(|(node, _)| node).collect();
        // Of a key that this node does not keep, one of the replicas stands for the local copy.
        let count = |slot: Slot| {
            let all: u16 = self.replicas_among(slot, &synced).map(|_| 1).sum();
            let is_local = if self.is_replica(slot) { synced.contains(&here) } else { all > 0 };
            (is_local, all - u16::from(is_local))
        };
        let fewest = |one: (bool, u16), other: (bool, u16)| (one.0 & other.0, one.1.min(other.1));
        // WAIT forgets the slots that all replicas have in memory, so every slot may have been written.
        let distinct = if self.replica.topology.is_fully_replicated() { 1 } else { usize::MAX };
        Slot::all().take(distinct).map(count).reduce(fewest).unwrap_or_default()
    }

    /// The fewest replicas of any slot that are among `nodes`.
    fn possible_holders(&self, nodes: &[NodeNumber]) -> u16 {
        let replicas = self.quorum().replicas;
        if usize::from(replicas) == self.replica.topology.members().len() {
            return u16::try_from(nodes.len()).unwrap_or(replicas);
        }
        let among = |slot: Slot| self.replicas_among(slot, nodes).map(|_| 1).sum();
        Slot::all().map(among).min().unwrap_or_default()
    }

    /// The fewest replicas that are known to have a slot's writes. Slots that all have are removed from `written`.
    async fn count_holders(
        &self,
        written: &mut WrittenSlots,
        nodes: &[NodeNumber],
        wanted: u64,
        deadline: Option<Instant>,
    ) -> u16 {
        let slots: Vec<Slot> = written.iter().collect();
        let is_enough = |digests: &[Vec<ReplicaDigest>]| {
            wanted > 0
                && digests.iter().all(|shown| u64::from(holders(shown, self.quorum()).saturating_sub(1)) >= wanted)
        };
        let digests = self.fetch_digests(&slots, nodes, deadline, is_enough).await;
        let mut fewest = self.quorum().replicas;
        for (slot, of_slot) in slots.into_iter().zip(digests) {
            let held = holders(&of_slot, self.quorum());
            fewest = fewest.min(held);
            if held == self.quorum().replicas {
                written.remove(slot);
            }
        }
        fewest
    }

    /// The digests of each slot, from the replicas that reply in time, or until `is_enough` holds.
    async fn fetch_digests(
        &self,
        slots: &[Slot],
        nodes: &[NodeNumber],
        deadline: Option<Instant>,
        is_enough: impl Fn(&[Vec<ReplicaDigest>]) -> bool,
    ) -> Vec<Vec<ReplicaDigest>> {
        let kept_by = |node| -> Vec<usize> {
            (0..slots.len()).filter(|&index| self.replica.topology.replicas(slots[index]).contains(node)).collect()
        };
        let mut asked = FanOut::default();
        let mut digests = vec![Vec::with_capacity(nodes.len()); slots.len()];
        for &node in nodes {
            let kept = kept_by(node);
            let slots: Vec<Slot> = kept.iter().map(|&index| slots[index]).collect();
            if node == self.replica.number {
                add_digests(
                    &mut digests,
                    &kept,
                    self.replica.slot_digests(&slots, DigestKind::Keyed, self.replica.wall.now()),
                );
            } else if !kept.is_empty() {
                asked.send(&*self.peers, node, digest_request(&slots));
            }
        }
        while !is_enough(&digests)
            && let Some(Some((node, response))) = with_deadline(asked.next(Patience::UntilDown), deadline).await
        {
            for (part, reply) in kept_by(node).chunks(SLOTS_PER_REQUEST).zip(response.replies) {
                add_digests(&mut digests, part, reply);
            }
        }
        digests
    }

    pub(super) fn replicas_among<'a>(
        &'a self,
        slot: Slot,
        nodes: &'a [NodeNumber],
    ) -> impl Iterator<Item = NodeNumber> + 'a {
        let replicas = self.replica.topology.replicas(slot).as_slice();
        replicas.iter().copied().filter(|node| nodes.contains(node))
    }
}

/// Requests a node's digests of these slots.
fn digest_request(slots: &[Slot]) -> PeerMessage {
    let mut message = PeerMessage::default();
    for part in slots.chunks(SLOTS_PER_REQUEST) {
        message.push(&PeerRequest::SlotDigests { slots: part.to_vec(), kind: DigestKind::Keyed });
    }
    message
}

async fn with_deadline<T>(future: impl Future<Output = T>, deadline: Option<Instant>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

/// Adds the digests that a node has sent of the slots at `kept`.
fn add_digests(by_slot: &mut [Vec<ReplicaDigest>], kept: &[usize], reply: PeerReply) {
    let PeerReply::Digests { flush_markers, digests } = reply else { return };
    for (&index, digest) in kept.iter().zip(digests) {
        if digest.state != DigestState::Syncing {
            by_slot[index].push((flush_markers.started.newest(), digest.sum));
        }
    }
}

/// How many replicas are known to have a slot's acknowledged writes, by the digests of those that replied.
fn holders(digests: &[ReplicaDigest], quorum: Quorum) -> u16 {
    let equal = |one: &ReplicaDigest| digests.iter().filter(|other| *other == one).count();
    let most = digests.iter().map(equal).max().unwrap_or_default();
    u16::try_from(most).ok().filter(|&most| most >= quorum.stale_limit()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_replicas_have_all_writes_if_one_of_them_must_have_acknowledged() {
        let marker = Version::default();
        let table: [((u16, u16), &[u64], u16); 12] = [
            ((3, 2), &[7, 7, 7], 3),
            ((3, 2), &[7, 7, 8], 2),
            ((3, 2), &[7, 8, 9], 0),
            ((3, 2), &[7, 7], 2),
            ((3, 2), &[7], 0),
            ((3, 2), &[], 0),
            ((3, 3), &[7, 8, 9], 1),
            ((3, 1), &[7, 7, 8], 0),
            ((3, 1), &[7, 7, 7], 3),
            ((2, 1), &[7, 7], 2),
            ((5, 3), &[7, 7, 7, 8, 8], 3),
            ((5, 3), &[7, 7, 8, 8, 9], 0),
        ];
        for ((replicas, write), sums, expected) in table {
            let digests: Vec<ReplicaDigest> = sums.iter().map(|&sum| (marker, sum)).collect();
            assert_eq!(holders(&digests, Quorum { replicas, write, read: 1 }), expected, "{replicas} {write} {sums:?}");
        }
    }

    #[test]
    fn a_replica_that_missed_a_flush_has_another_digest() {
        let later = Version::new(crate::version::Hlc(1), NodeNumber(0), crate::version::Incarnation::FIRST);
        let quorum = Quorum { replicas: 3, write: 2, read: 1 };
        assert_eq!(holders(&[(later, 0), (Version::default(), 0), (later, 0)], quorum), 2);
    }
}
