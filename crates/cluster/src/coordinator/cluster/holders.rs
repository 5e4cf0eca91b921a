//! Finds the replicas that hold all writes of some slots that were acknowledged before the search began.
//!
//! Each such write is on W replicas, so any N-W+1 of them, the *witnesses*, include one that has it. Replicas with the same digest
//! have the same records. If they are enough for witnesses, each has these writes or newer ones.
//!
//! The replicas of a busy slot are never equal, since some write is always on its way. They are then compared *key by key*:
//!
//! 1. Each replica begins to log the changes of the slot (`store/changes/recent.rs`).
//! 2. Each names the keys that have changed since. A write that was on its way has arrived by now, so its key is among them.
//! 3. Each tells what these keys held at the beginning and hold now, and the digest that all other keys had at the beginning.
//!
//! If these digests are equal, only the named keys matter. A replica holds the writes if it has, for each of them, the newest version
//! that some witnesses had at the beginning, or a later one. Writes that began later cannot delay that. The last step is repeated for
//! a replica that lags.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::sort;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Base, Incarnation, Version};
use ringkv_peer::{
    DigestState, KeyStates, PeerMessage, PeerReply, PeerRequest, PeerResponse, SlotAnswer, SlotQuestion,
};
use smallvec::SmallVec;
use tokio::time::{Instant, sleep, timeout_at};

use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::{FanOut, Patience};

/// Slots per request for digests.
const SLOTS_PER_REQUEST: usize = 512;
/// So many slots are compared key by key at a time, with about so many bytes for the keys of all. The others follow in later attempts.
const BUSY_SLOTS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 512 << 10;
/// The steps of a comparison key by key.
const STEPS: usize = 3;
/// The patience of the first attempt. It doubles with each one, up to `request_timeout`.
const PATIENCE_FIRST: Duration = Duration::from_millis(4);
/// How often the last step is repeated within the patience.
const REPEATS_PER_PATIENCE: u32 = 8;

pub(super) type Nodes = SmallVec<[NodeNumber; 4]>;

/// Whether these holders of a slot are enough.
pub(super) type Goal<'a> = &'a (dyn Fn(Slot, &[NodeNumber]) -> bool + Sync);

/// How replicas are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Only by their digests, which costs the writers of the slots nothing.
    Digests,
    /// Key by key if the digests differ.
    KeyByKey,
}

/// The replicas that are known to hold the writes of each slot.
pub(super) struct Holders<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    method: Method,
    /// How many replicas include one that has acknowledged a write.
    witnesses: usize,
    /// How long an attempt waits for a replica that it may do without, and for writes that are on their way.
    patience: Duration,
    by_slot: Vec<(Slot, Nodes)>,
}

/// The comparison of one slot key by key.
struct BusySlot {
    /// Its place in [`Holders::by_slot`].
    index: usize,
    keys: BTreeSet<Bytes>,
    room: usize,
    /// Where the comparison has begun in the log of each replica. A position means nothing to another process.
    positions: VecMap<NodeNumber, (Incarnation, u64)>,
    /// Those to the last question.
    answers: Vec<(NodeNumber, SlotAnswer)>,
}

impl<'a> Holders<'a> {
    pub(super) fn new(
        coordinator: &'a ConsistentHashingKvStore,
        slots: impl Iterator<Item = Slot>,
        witnesses: u16,
        method: Method,
    ) -> Self {
        let by_slot = slots.map(|slot| (slot, Nodes::new())).collect();
        Self { coordinator, method, witnesses: witnesses.into(), patience: PATIENCE_FIRST, by_slot }
    }

    /// Each slot with those of its known holders that are among `nodes`.
    pub(super) fn among(&self, nodes: &[NodeNumber]) -> impl Iterator<Item = (Slot, Nodes)> {
        (0..self.by_slot.len()).map(move |index| (self.by_slot[index].0, self.known(index, nodes)))
    }

    /// Makes one attempt to find enough holders among `nodes`. What it has found stays known if the future is dropped.
    pub(super) async fn search(&mut self, nodes: &[NodeNumber], goal: Goal<'_>) {
        let replied = self.compare_digests(nodes, goal).await;
        if self.method == Method::KeyByKey {
            self.compare_keys(replied, nodes, goal).await;
            self.patience = (2 * self.patience).min(self.coordinator.replica.config.request_timeout());
        }
    }

    fn known(&self, index: usize, nodes: &[NodeNumber]) -> Nodes {
        let (slot, holders) = &self.by_slot[index];
        self.coordinator.replicas_among(*slot, nodes).filter(|node| holders.contains(node)).collect()
    }

    /// Whether a slot lacks holders among `nodes`, and a comparison of the `asked` ones could find more.
    fn is_open(&self, index: usize, asked: &[NodeNumber], nodes: &[NodeNumber], goal: Goal<'_>) -> bool {
        let (slot, holders) = &self.by_slot[index];
        let replicas = || self.coordinator.replicas_among(*slot, asked);
        replicas().count() >= self.witnesses
            && replicas().any(|node| !holders.contains(&node))
            && !goal(*slot, &self.known(index, nodes))
    }

    fn add(&mut self, index: usize, found: Nodes) {
        let holders = &mut self.by_slot[index].1;
        for node in found {
            if !holders.contains(&node) {
                holders.push(node);
            }
        }
    }

    fn keeps(&self, node: NodeNumber, index: usize) -> bool {
        self.coordinator.replica.topology.replicas(self.by_slot[index].0).contains(node)
    }

    /// The next response to questions about the `open` slots that were sent at `sent_at`. A node that hangs is not waited for, if
    /// those that have `replied` could be enough. They may not be, so later attempts have more patience.
    async fn next_response(
        &self,
        (asked, sent_at): (&mut FanOut, Instant),
        open: &[usize],
        replied: &[NodeNumber],
        goal: Goal<'_>,
    ) -> Option<(NodeNumber, PeerResponse)> {
        let could_be_enough = |&index: &usize| {
            let slot = self.by_slot[index].0;
            let replicas: Nodes = self.coordinator.replicas_among(slot, replied).collect();
            replicas.len() >= self.witnesses && goal(slot, &replicas)
        };
        match self.method {
            Method::Digests => asked.next(Patience::UntilDown).await,
            Method::KeyByKey if open.iter().all(could_be_enough) => {
                timeout_at(sent_at + self.patience, asked.next(Patience::UntilDown)).await.ok()?
            }
            // The others are still compared, for the count at the timeout.
            Method::KeyByKey => asked.next(self.coordinator.until_suspect()).await,
        }
    }

    /// Returns the nodes that have replied.
    async fn compare_digests(&mut self, nodes: &[NodeNumber], goal: Goal<'_>) -> Nodes {
        let ConsistentHashingKvStore { replica, peers, .. } = self.coordinator;
        let mut open: Vec<usize> = (0..self.by_slot.len()).filter(|&at| self.is_open(at, nodes, nodes, goal)).collect();
        let (mut asked, sent_at) = (FanOut::default(), Instant::now());
        let mut kept_by = VecMap::new();
        let mut own = None;
        for &node in nodes {
            let kept: Vec<usize> = open.iter().copied().filter(|&index| self.keeps(node, index)).collect();
            let slots: Vec<Slot> = kept.iter().map(|&index| self.by_slot[index].0).collect();
            if node == replica.number {
                let digests = |part| replica.slot_digests(part, replica.wall.now());
                own = Some((node, slots.chunks(SLOTS_PER_REQUEST).map(digests).collect()));
            } else if !slots.is_empty() {
                asked.send(&**peers, node, digest_request(&slots));
            }
            kept_by.insert(node, kept);
        }
        let mut digests = vec![SmallVec::<[_; 3]>::new(); self.by_slot.len()];
        let mut replied = Nodes::new();
        while !open.is_empty() {
            let (node, replies) = match own.take() {
                Some(own) => own,
                None => match self.next_response((&mut asked, sent_at), &open, &replied, goal).await {
                    Some((node, response)) => (node, response.replies),
                    None => break,
                },
            };
            if !replies.is_empty() {
                replied.push(node);
            }
            for (index, digest) in kept_by[&node].chunks(SLOTS_PER_REQUEST).zip(replies).flat_map(digests_in) {
                digests[index].push((node, digest));
                self.add(index, equal_replicas(&digests[index], self.witnesses));
            }
            open.retain(|&index| self.is_open(index, nodes, nodes, goal));
        }
        replied
    }

    /// Compares the slots that still lack holders among `nodes` at the `asked` ones, until the patience ends.
    async fn compare_keys(&mut self, mut asked: Nodes, nodes: &[NodeNumber], goal: Goal<'_>) {
        let open = (0..self.by_slot.len()).filter(|&index| self.is_open(index, &asked, nodes, goal));
        let open: Vec<usize> = open.take(BUSY_SLOTS_MAX).collect();
        let mut slots: Vec<BusySlot> = open.iter().map(|&at| BusySlot::new(at, KEY_BYTES_MAX / open.len())).collect();
        let began = Instant::now();
        for step in 0.. {
            if slots.is_empty() || step >= STEPS && began.elapsed() >= self.patience {
                break;
            } else if step >= STEPS {
                sleep(self.patience / REPEATS_PER_PATIENCE).await;
            }
            asked = self.ask_for_keys(&mut slots, &asked, goal).await;
            for slot in &mut slots {
                self.add(slot.index, holders_by_keys(&slot.answers, self.witnesses));
                slot.take_further_keys();
            }
            slots.retain(|slot| self.is_open(slot.index, &asked, nodes, goal));
        }
    }

    /// Gets the answers of `nodes` about these slots. Returns the nodes that have replied.
    async fn ask_for_keys(&self, slots: &mut [BusySlot], nodes: &[NodeNumber], goal: Goal<'_>) -> Nodes {
        let ConsistentHashingKvStore { replica, peers, .. } = self.coordinator;
        let (mut asked, sent_at) = (FanOut::default(), Instant::now());
        let mut replied = Nodes::new();
        for &node in nodes {
            let mut message = PeerMessage::new();
            for slot in slots.iter_mut().filter(|slot| self.keeps(node, slot.index)) {
                let question = slot.question(self.by_slot[slot.index].0, node);
                if node == replica.number {
                    let reply = replica.slot_changes(&question, replica.wall.now());
                    slot.take_reply(node, replica.incarnation(), &reply);
                } else {
                    message.push(&PeerRequest::SlotChanges(&question));
                }
            }
            if node == replica.number {
                replied.push(node);
            } else if !message.is_empty() {
                asked.send(&**peers, node, message);
            }
        }
        let open: Vec<usize> = slots.iter().map(|slot| slot.index).collect();
        while let Some((node, response)) = self.next_response((&mut asked, sent_at), &open, &replied, goal).await {
            if response.fault.is_none() {
                replied.push(node);
            }
            for (slot, reply) in slots.iter_mut().filter(|slot| self.keeps(node, slot.index)).zip(&response.replies) {
                slot.take_reply(node, response.incarnation, reply);
            }
        }
        replied
    }
}

impl BusySlot {
    fn new(index: usize, room: usize) -> Self {
        Self { index, keys: BTreeSet::new(), room, positions: VecMap::new(), answers: Vec::new() }
    }

    fn question(&self, slot: Slot, node: NodeNumber) -> Vec<u8> {
        let since = self.positions.get(&node).map(|&(_, position)| position);
        SlotQuestion { slot, since, room: self.room, keys: self.keys.iter().map(|key| &**key).collect() }.encode()
    }

    fn take_reply(&mut self, node: NodeNumber, incarnation: Incarnation, reply: &PeerReply) {
        let PeerReply::Text(bytes) = reply else { return };
        if let Some(answer) = SlotAnswer::decode(bytes).filter(|answer| answer.states.len() == self.keys.len())
            && self.positions.get_or_insert_with(node, || (incarnation, answer.position)).0 == incarnation
        {
            self.answers.push((node, answer));
        }
    }

    /// Ends a step. The next one also compares the keys that have changed, unless the replicas agree on all of these.
    fn take_further_keys(&mut self) {
        let answers = std::mem::take(&mut self.answers);
        if answers.iter().all(|(_, answer)| answer.rest == answers[0].1.rest) {
            return;
        }
        for key in answers.into_iter().flat_map(|(_, answer)| answer.further_keys) {
            let bytes = SlotQuestion::bytes_of(&key);
            if self.keys.insert(key) {
                self.room = self.room.saturating_sub(bytes);
            }
        }
    }
}

/// A replica's digest of a slot: the newest flush that it knows of, and the sum of its live records.
type ReplicaDigest = (Version, u64);

/// Requests a node's digests of these slots.
fn digest_request(slots: &[Slot]) -> PeerMessage {
    let mut message = PeerMessage::default();
    for part in slots.chunks(SLOTS_PER_REQUEST) {
        message.push(&PeerRequest::SlotDigests(part.to_vec()));
    }
    message
}

/// The digests in the reply to a request for the slots at `indices`.
fn digests_in((indices, reply): (&[usize], PeerReply)) -> Vec<(usize, ReplicaDigest)> {
    let PeerReply::Digests { flush_markers, digests } = reply else { return Vec::new() };
    let counting = indices.iter().zip(digests).filter(|(_, digest)| digest.state != DigestState::Syncing);
    counting.map(|(&index, digest)| (index, (flush_markers.started.newest(), digest.sum))).collect()
}

/// The replicas whose digest at least so many `witnesses` have.
fn equal_replicas(digests: &[(NodeNumber, ReplicaDigest)], witnesses: usize) -> Nodes {
    let is_common = |digest: ReplicaDigest| digests.iter().filter(|(_, other)| *other == digest).count() >= witnesses;
    digests.iter().filter(|(_, digest)| is_common(*digest)).map(|(node, _)| *node).collect()
}

/// The replicas that hold a slot's writes, by their answers to the same question.
fn holders_by_keys(answers: &[(NodeNumber, SlotAnswer)], witnesses: usize) -> Nodes {
    let is_holder = |own: &SlotAnswer| {
        let is_equal = |other: &&SlotAnswer| (other.flush_marker, other.rest) == (own.flush_marker, own.rest);
        let equal: Vec<&SlotAnswer> = answers.iter().map(|(_, answer)| answer).filter(is_equal).collect();
        let has_key = |(at, &states): (usize, &KeyStates)| {
            let mut earlier: SmallVec<[Base; 4]> = equal.iter().map(|answer| answer.states[at].earlier).collect();
            sort::by_key(&mut earlier, |state| state.version);
            // Any witnesses will do, so those with the oldest versions are taken.
            has_reached(states, earlier[witnesses - 1])
        };
        equal.len() >= witnesses && own.states.iter().enumerate().all(has_key)
    };
    answers.iter().filter(|(_, answer)| is_holder(answer)).map(|(node, _)| *node).collect()
}

/// Whether a replica has had the `wanted` state of a key, or has a later one for good. Replicas drop tombstones at different times,
/// so all states without a value are alike, as in a digest.
fn has_reached(KeyStates { earlier, present }: KeyStates, wanted: Base) -> bool {
    let is_alike = |state: Base| state.version == wanted.version || !state.is_live && !wanted.is_live;
    is_alike(earlier) || present.is_some_and(|present| is_alike(present) || present.version > wanted.version)
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    fn version(time: u64) -> Version {
        Version::new(Hlc(time), NodeNumber(0), Incarnation::FIRST)
    }

    fn numbers(nodes: &Nodes) -> Vec<u16> {
        nodes.iter().map(|node| node.0).collect()
    }

    #[test]
    fn equal_replicas_have_all_writes_if_one_of_them_must_have_acknowledged() {
        let table: [(usize, &[u64], usize); 11] = [
            (2, &[7, 7, 7], 3),
            (2, &[7, 7, 8], 2),
            (2, &[7, 8, 9], 0),
            (2, &[7, 7], 2),
            (2, &[7], 0),
            (2, &[], 0),
            (1, &[7, 8, 9], 3),
            (3, &[7, 7, 8], 0),
            (3, &[7, 7, 7], 3),
            (3, &[7, 7, 7, 8, 8], 3),
            (3, &[7, 7, 8, 8, 9], 0),
        ];
        for (witnesses, sums, expected) in table {
            let digests: Vec<_> = (0..).map(NodeNumber).zip(sums.iter().map(|&sum| (version(0), sum))).collect();
            assert_eq!(equal_replicas(&digests, witnesses).len(), expected, "{witnesses} {sums:?}");
        }
    }

    #[test]
    fn a_replica_that_missed_a_flush_has_another_digest() {
        let digests: Vec<_> = (0..).map(NodeNumber).zip([1, 0, 1].map(|time| (version(time), 0))).collect();
        assert_eq!(numbers(&equal_replicas(&digests, 2)), [0, 2]);
    }

    #[test]
    fn a_replica_holds_a_key_once_it_has_what_the_witnesses_had() {
        // For each replica: the digest of the other keys, and the earlier and the present version of one key.
        type Shown = [(u64, u64, u64); 3];
        let table: [(Shown, &[u16]); 6] = [
            ([(7, 5, 9), (7, 5, 8), (7, 4, 5)], &[0, 1, 2]),
            ([(7, 5, 9), (7, 5, 8), (7, 3, 4)], &[0, 1]),
            ([(7, 6, 9), (7, 5, 5), (7, 3, 7)], &[0, 1, 2]),
            ([(7, 5, 9), (7, 5, 9), (8, 5, 9)], &[0, 1]),
            ([(7, 5, 5), (7, 3, 4), (8, 5, 9)], &[0]),
            ([(6, 5, 9), (7, 5, 9), (8, 5, 9)], &[]),
        ];
        for (shown, expected) in table {
            let state = |time| Base { version: version(time), is_live: true };
            let answer = |(rest, earlier, present)| SlotAnswer {
                rest,
                states: vec![KeyStates { earlier: state(earlier), present: Some(state(present)) }],
                ..SlotAnswer::default()
            };
            let answers: Vec<_> = (0..).map(NodeNumber).zip(shown.map(answer)).collect();
            assert_eq!(numbers(&holders_by_keys(&answers, 2)), expected, "{shown:?}");
        }
    }

    #[test]
    fn a_newer_write_that_may_be_reverted_does_not_stand_for_an_older_one() {
        let [wanted, newer] = [5, 6].map(|time| Base { version: version(time), is_live: true });
        assert!(!has_reached(KeyStates { earlier: newer, present: None }, wanted));
        assert!(has_reached(KeyStates { earlier: newer, present: Some(newer) }, wanted));
    }
}
