//! Which node settles a transaction, for which of its keys, and the keys that this node is settling.
//!
//! Two settling transactions with a key in common would keep each other from it. So each node asks the replica with the
//! lowest number to settle (`update/proposer/mod.rs`), and there keys that have to be settled together with one of these join the next
//! attempt of the transaction that has it. `docs/internals/updates.md` says why settling ends.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::quality::FixedState;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::timeouts::SETTLING_BACKOFF_TIMEOUTS;
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest, TransactionRequest};
use ringkv_store::{is_commit_record, is_large_record};
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::coordinator::UpdateEngine;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::replica::SettleCause;

impl UpdateEngine {
    /// Asks the replicas of these keys to settle them, in the order of their numbers and up to this node. Returns whether
    /// one is going to.
    pub(in crate::coordinator::update) async fn hand_over_settling(&self, keys: &[Bytes]) -> bool {
        let replicas = self.coordinator.replicas_of(keys.iter().map(|key| Slot::of_key(key)));
        for node in replicas.into_iter().take_while(|&node| node != self.replica.number) {
            if self.is_linked(node) {
                let keys = keys.iter().map(|key| &**key).collect();
                let message = PeerMessage::from(PeerRequest::Transaction(TransactionRequest::Settle { keys }));
                let response =
                    self.coordinator.silence().wait_for(node, self.coordinator.peers.exchange(node, message)).await;
                if response.is_some_and(|response| response.replies == [PeerReply::Ok]) {
                    return true;
                }
            }
        }
        false
    }

    /// How long this node waits before it settles these keys, since a node to which it has no link may be settling them, too.
    pub(in crate::coordinator::update) fn settling_backoff(&self, keys: &[Bytes]) -> Option<Duration> {
        let replica = &*self.replica;
        if replica.topology.numbers().all(|node| self.is_linked(node)) || is_on(Mutation::SettlingHasNoBackoff) {
            return None;
        }
        let limit = replica.config.request_timeout() * SETTLING_BACKOFF_TIMEOUTS;
        self.settling.back_off(&keys[0], Instant::now(), limit, replica.next_id().hash64())
    }

    /// The keys that this node has to leave out when it settles these, as they have no quorum. `None` if it can settle none.
    ///
    /// Leaving any out takes all commit records, which say what the other keys are to hold. Their intents have to be two
    /// `request_timeout`s old: by then each replica that has promised a key that is left out takes its own for overdue
    /// (`store/updates/intents.rs`). Nodes with higher numbers wait longer, so that mostly one does it. A large
    /// transaction is settled whole.
    pub(in crate::coordinator::update) fn keys_to_leave_out(&self, keys: &[Bytes]) -> Option<Vec<Bytes>> {
        let replica = &*self.replica;
        let has_quorums = |keys: &[&Bytes]| replica.reaches_quorums(keys.iter().map(|key| &key[..]));
        let (records, others): (Vec<&Bytes>, Vec<&Bytes>) = keys.iter().partition(|key| is_commit_record(key));
        if !has_quorums(&records) || keys.iter().any(|key| replica.backlog.has_withdrawn_from(key)) {
            return None;
        }
        if has_quorums(&others) {
            return Some(Vec::new());
        }
        let replicas = self.coordinator.replicas_of(keys.iter().map(|key| Slot::of_key(key)));
        let rank = replicas.into_iter().filter(|&node| node < replica.number && self.is_linked(node)).count() as u64;
        let (age_ms, now) = (replica.config.request_timeout_ms * (4 + rank) / 2, replica.wall.now());
        let may_leave_out = !records.is_empty()
            && !records.iter().any(|record| is_large_record(record))
            && records.iter().all(|record| replica.store.has_old_intent(record, age_ms, now));
        // Keys with the same replicas may have been written together, without the commit record.
        let groups = ClusterView::of(replica).group_by_replicas(others.iter().copied(), |key| Slot::of_key(key));
        let mut left_out: Vec<Bytes> =
            groups.into_iter().filter(|keys| !has_quorums(keys)).flatten().cloned().collect();
        left_out.sort_unstable();
        (may_leave_out && left_out.len() < others.len()).then_some(left_out)
    }
}

/// How many transactions of a node may settle others at a time. More would make each other late.
const RUNNING_MAX: usize = 256;

/// The transactions of this node that settle others.
#[derive(Default)]
pub(in crate::coordinator::update) struct Settling(Mutex<Running>);

#[derive(Default)]
struct Running {
    /// The keys of the next attempt of each, by its first key. No other can begin with that key meanwhile.
    next: HashMap<Bytes, NextKeys>,
    /// For each of these keys, the first keys of the transactions that have it.
    owners: HashMap<Bytes, SmallVec<[Bytes; 1]>>,
    /// The last [`RUNNING_MAX`] that have succeeded: a hash of their keys, and until when a request for these is late.
    succeeded: VecDeque<(u64, Instant)>,
    /// The first key and the beginning of those that have not succeeded while a link was down, the latest first. Intents do not serve
    /// here, since an attempt whose writes were all refused leaves none.
    interrupted: VecDeque<(Bytes, Instant)>,
}

struct NextKeys {
    /// Those of the current attempt, sorted.
    current: Vec<Bytes>,
    all: BTreeSet<Bytes>,
    /// When the current attempt began; `None` before the first.
    began: Option<Instant>,
}

impl Running {
    /// The first key of the transaction whose current attempt has these.
    fn find(&self, current: &[Bytes]) -> Option<Bytes> {
        self.owners.get(current.first()?)?.iter().find(|owner| self.next[*owner].current == current).cloned()
    }

    /// Adds keys to the next attempt of a transaction.
    fn add(&mut self, owner: &Bytes, keys: &mut dyn Iterator<Item = &Bytes>) {
        let next = self.next.get_mut(owner).expect("an owner is running");
        for key in keys.filter(|&key| next.all.insert(key.clone())) {
            self.owners.entry(key.clone()).or_default().push(owner.clone());
        }
    }

    /// Forgets a transaction, and returns the keys of its next attempt.
    fn remove(&mut self, owner: &Bytes) -> BTreeSet<Bytes> {
        let keys = self.next.remove(owner).expect("an owner is running").all;
        for key in &keys {
            if let Entry::Occupied(mut owners) = self.owners.entry(key.clone()) {
                owners.get_mut().retain(|other| other != owner);
                if owners.get().is_empty() {
                    owners.remove();
                }
            }
        }
        keys
    }

    /// Another transaction with which this one has come to share a key.
    fn overlapping(&self, owner: &Bytes) -> Option<Bytes> {
        self.next[owner].all.iter().flat_map(|key| &self.owners[key]).find(|&other| other != owner).cloned()
    }
}

impl Settling {
    /// How many more may begin.
    fn room(&self) -> usize {
        RUNNING_MAX.saturating_sub(self.0.lock().next.len())
    }

    /// Takes as many of these requests as may begin, and drops the late ones before them. Mostly there is none, and then the
    /// clock is not read.
    pub(in crate::coordinator::update) fn admit(
        &self,
        requests: impl Iterator<Item = (Vec<Bytes>, SettleCause)>,
        now: impl Fn() -> Instant,
    ) -> Vec<(Vec<Bytes>, SettleCause)> {
        let due =
            requests.filter(|(keys, cause)| *cause != SettleCause::PeerRequest || !self.is_late_request(keys, now()));
        due.take(self.room()).collect()
    }

    /// Notes a transaction with this first key, and returns its wait. From the third on, the time from one to the next grows by a
    /// random factor of up to three. So two nodes soon leave each other the time for a whole attempt, however far apart they are.
    fn back_off(&self, key: &Bytes, now: Instant, limit: Duration, seed: u64) -> Option<Duration> {
        let interrupted = &mut self.0.lock().interrupted;
        let mut earlier = interrupted.iter().filter(|(first, at)| first == key && now < *at + 2 * limit);
        let wait = earlier.next().zip(earlier.next()).and_then(|(&(_, last), &(_, previous))| {
            let factor = 1.0 + 2.0 * fastrand::Rng::with_seed(seed).f64();
            (last + (last - previous).min(limit / 3).mul_f64(factor)).checked_duration_since(now)
        });
        interrupted.truncate(2 * RUNNING_MAX);
        interrupted.push_front((key.clone(), now + wait.unwrap_or_default()));
        wait
    }

    /// Has these sorted keys settled. Returns whether they need a transaction of their own.
    pub(in crate::coordinator::update) fn begin(&self, keys: &[Bytes]) -> bool {
        let mut running = self.0.lock();
        let known = keys.iter().find_map(|key| running.owners.get(key)?.first().cloned());
        if known.is_none() {
            running
                .next
                .insert(keys[0].clone(), NextKeys { current: keys.to_vec(), all: BTreeSet::new(), began: None });
        }
        running.add(known.as_ref().unwrap_or(&keys[0]), &mut keys.iter());
        known.is_none()
    }

    /// The keys of the next attempt of the transaction that has `current`, sorted. `None` if another transaction has one of
    /// them, too. That one has then got them all, and this one has ended.
    pub(in crate::coordinator::update) fn next_attempt(&self, current: &[Bytes], now: Instant) -> Option<Vec<Bytes>> {
        let mut running = self.0.lock();
        let Some(owner) = running.find(current) else { return Some(current.to_vec()) };
        if let Some(other) = running.overlapping(&owner).filter(|_| !is_on(Mutation::OverlappingSettlingGoesOn)) {
            let keys = running.remove(&owner);
            running.add(&other, &mut keys.iter());
            return None;
        }
        let next = running.next.get_mut(&owner).expect("an owner is running");
        next.current = next.all.iter().cloned().collect();
        next.began = Some(now);
        Some(next.current.clone())
    }

    /// Whether keys have joined the transaction that has `current` since its attempt began.
    pub(in crate::coordinator::update) fn has_grown(&self, current: &[Bytes]) -> bool {
        let running = self.0.lock();
        running.find(current).is_some_and(|owner| running.next[&owner].all.len() > current.len())
    }

    /// Notes that the attempt that has `current` has succeeded.
    pub(in crate::coordinator::update) fn note_success(&self, current: &[Bytes], now: Instant) {
        let mut running = self.0.lock();
        let Some(began) = running.find(current).and_then(|owner| running.next[&owner].began) else { return };
        running.interrupted.retain(|(key, _)| current.binary_search(key).is_err());
        running.succeeded.truncate(RUNNING_MAX - 1);
        running.succeeded.push_front((FixedState::default().hash_one(current), now + (now - began)));
    }

    /// Whether a peer's request for these sorted keys has probably crossed the news that they are settled. That is assumed
    /// for as long as the attempt took. Replicas take a slow attempt for abandoned, so otherwise each would cause the next.
    fn is_late_request(&self, keys: &[Bytes], now: Instant) -> bool {
        let hash = FixedState::default().hash_one(keys);
        self.0.lock().succeeded.iter().any(|&(settled, until)| settled == hash && now < until)
            && !is_on(Mutation::LateRequestIsSettled)
    }

    /// Forgets a transaction that has ended. Replicas ask again for what it has left unsettled.
    pub(in crate::coordinator::update) fn end(&self, current: &[Bytes]) {
        let mut running = self.0.lock();
        if let Some(owner) = running.find(current) {
            running.remove(&owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &'static str) -> Vec<Bytes> {
        names.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn a_request_for_the_keys_of_a_success_is_late_for_as_long_as_that_took() {
        let (settling, start) = (Settling::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for names in ["a b", "x y"] {
            assert!(settling.begin(&keys(names)));
            settling.next_attempt(&keys(names), start);
        }
        settling.note_success(&keys("a b"), at(100));
        settling.end(&keys("a b"));
        settling.end(&keys("x y"));
        let is_late = |(names, ms)| settling.is_late_request(&keys(names), at(ms));
        assert_eq!(
            [("a b", 199), ("a b", 200), ("a b c", 100), ("x y", 100)].map(is_late),
            [true, false, false, false]
        );
    }

    #[test]
    fn the_backoff_begins_after_two_interrupted_attempts_and_is_bounded() {
        let wait_ms = |times: &[u64]| {
            let (settling, start, limit) = (Settling::default(), Instant::now(), Duration::from_secs(6));
            let begin = |&ms: &u64| settling.back_off(&"a".into(), start + Duration::from_millis(ms), limit, ms);
            times.iter().map(begin).collect::<Vec<_>>().pop()?.map(|wait| wait.as_millis())
        };
        assert_eq!([&[0][..], &[100, 100], &[100, 200, 501], &[0, 60_000, 60_000]].map(wait_ms), [None; 4]);
        assert!(matches!(wait_ms(&[1_000, 1_100, 1_150]), Some(50..=250)));
        assert!(matches!(wait_ms(&[0, 9_000, 9_000]), Some(2_000..=6_000)));
    }

    #[test]
    fn late_requests_take_no_room_from_those_behind_them() {
        let (settling, start) = (Settling::default(), Instant::now());
        let now = start + Duration::from_millis(100);
        assert!(settling.begin(&keys("a b")));
        settling.note_success(&settling.next_attempt(&keys("a b"), start).unwrap(), now);
        settling.end(&keys("a b"));
        let requests = |names, count| vec![(keys(names), SettleCause::PeerRequest); count];
        let mut waiting = requests("a b", RUNNING_MAX).into_iter().chain(requests("x y", RUNNING_MAX + 1));
        assert_eq!(settling.admit(&mut waiting, || now), requests("x y", RUNNING_MAX));
        assert_eq!(waiting.count(), 1);
    }

    #[test]
    fn of_two_transactions_that_have_come_to_share_a_key_only_one_goes_on() {
        for (first, second) in [("a b", "x y"), ("x y", "a b")] {
            let (settling, now) = (Settling::default(), Instant::now());
            assert!(settling.begin(&keys("a b")) && settling.begin(&keys("x y")) && !settling.begin(&keys("b x")));
            assert_eq!(settling.next_attempt(&keys(first), now), None);
            assert!(settling.has_grown(&keys(second)));
            assert_eq!(settling.next_attempt(&keys(second), now), Some(keys("a b x y")));
            settling.end(&keys(first));
            assert_eq!(settling.room(), RUNNING_MAX - 1);
            settling.end(&keys("a b x y"));
            assert!(settling.0.lock().owners.is_empty());
        }
    }

    #[test]
    fn keys_join_the_transaction_that_has_one_of_them() {
        let settling = Settling::default();
        assert!(settling.begin(&keys("b c")) && settling.begin(&keys("x y")) && !settling.begin(&keys("a b")));
        assert!(settling.has_grown(&keys("b c")) && !settling.has_grown(&keys("x y")));
        assert_eq!(settling.next_attempt(&keys("b c"), Instant::now()), Some(keys("a b c")));
        assert!(!settling.has_grown(&keys("a b c")));
        settling.end(&keys("a b c"));
        assert!(settling.begin(&keys("a b")) && !settling.begin(&keys("x y")));
        assert!(!settling.begin(&keys("b x")));
        assert_eq!(settling.room(), RUNNING_MAX - 2);
        settling.end(&keys("x y"));
        assert!(!settling.begin(&keys("x z")), "the other one has that key, too");
        settling.end(&keys("a b"));
        assert!(settling.room() == RUNNING_MAX && settling.0.lock().owners.is_empty());
    }
}
