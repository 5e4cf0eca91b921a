//! The reads of a strict connection: cheap where this node has the keys, and of one moment where that is wanted.
//!
//! With R = W = 2 a node reads its own copy, and another replica only checks the version. What that does not confirm is read
//! like any key, by the records of a quorum.
//!
//! Keys are of *one moment* if they have not changed between two reads of them all. A check can be both: the peer goes through the
//! keys twice, and this node looks at its copies before and after. If no peer keeps all the keys, one read is enough
//! unless a key is young (`one_pass.rs`). Otherwise the second read is a check by two replicas of each key.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashMap;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{Permit, Quorum};
use ringkv_base::util::phases;
use ringkv_base::version::Base;
use ringkv_peer::{CheckedKey, Difference, ReadRecord, ReadValue, Release};

use super::check_groups::Answer;
use super::checks::{check, choose_pairs, choose_peer};
use super::one_pass::Looks;
use super::own_copies::{KEYS_AT_ONCE, OwnCopies, OwnCopy, is_quorum_of_two};
use crate::coordinator::claims::RenewedClaim;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, Outcomes};
use crate::replica::Replica;

/// How often a key is checked while its copy here keeps changing.
const CHECKS_MAX: usize = 3;

/// Reads of one connection.
pub struct StrictReads<'a> {
    coordinator: &'a Arc<ConsistentHashingKvStore>,
    quorum: Quorum,
    reads: &'a [Operation],
    /// Changes before any tombstone is dropped that is younger than these reads.
    generation: u64,
    /// The own copies that a check has not confirmed; `None` if there was no check.
    differences: Option<Vec<Difference>>,
    /// Whether their outcomes have to be of one moment, and whether the first pass has shown that.
    wants_one_moment: bool,
    is_one_moment: bool,
    /// Whether eviction counts them. It does in any case where records have to be read from a quorum.
    is_use: bool,
}

impl<'a> StrictReads<'a> {
    /// Prepares `reads` without sending anything. Eviction counts them as uses of their keys.
    pub fn new(coordinator: &'a Arc<ConsistentHashingKvStore>, quorum: Quorum, reads: &'a [Operation]) -> Self {
        let generation = coordinator.replica.topology.generation_after_present_permits();
        Self {
            coordinator,
            quorum,
            reads,
            generation,
            differences: None,
            wants_one_moment: false,
            is_one_moment: false,
            is_use: true,
        }
    }

    /// The same reads, which do not keep their keys from being evicted.
    #[must_use]
    pub fn without_use(self) -> Self {
        Self { is_use: false, ..self }
    }

    /// Reads the keys. Equal reads get the same outcome. If it `wants_one_moment`, [`Self::first_change`] mostly needs no message.
    pub async fn read(&mut self, wants_one_moment: bool, now: UnixMs) -> Outcomes {
        let copies = self.own_copies(now);
        self.check_copies(&copies, wants_one_moment, now).await;
        self.complete(&copies).await
    }

    fn own_copies(&self, now: UnixMs) -> OwnCopies {
        let mut copies = OwnCopies::default();
        copies.read(&self.coordinator.replica, self.quorum, self.reads, self.is_use, now);
        copies
    }

    /// The first half of [`Self::read`], for a caller that has read the own `copies` itself: has another replica check
    /// them. Returns whether they are the result, which includes that they are of one moment if that is wanted.
    pub async fn check_copies(&mut self, copies: &OwnCopies, wants_one_moment: bool, now: UnixMs) -> bool {
        self.wants_one_moment = wants_one_moment;
        let Self { coordinator, reads, is_use, .. } = *self;
        let replica = &*coordinator.replica;
        let Some(_permit) = self.permit_to_check() else { return false };
        if copies.len() < reads.len() || copies.epoch != replica.topology.epoch {
            return false;
        }
        let Some(peer) = choose_peer(coordinator, reads, now) else { return false };
        let keys = reads.iter().zip(copies.iter()).map(|(read, copy)| CheckedKey {
            key: &read.key,
            state: copy.state,
            is_use,
            is_read_twice: wants_one_moment,
        });
        let answer = check(coordinator, peer, None, keys).await;
        phases::waited_for(peer.0);
        let Ok(Answer { mut differences, .. }) = answer else { return false };
        mark_confirmed(replica, reads, copies, &mut differences);

        let is_unchanged = |(read, copy): (&Operation, &OwnCopy)| {
            replica.checked_state(read.slot, &read.key, is_use, now) == Some(copy.state)
                || is_on(Mutation::OwnCopiesAreReadOnce)
        };
        let is_confirmed = differences.is_empty();
        self.differences = Some(differences);
        self.is_one_moment = wants_one_moment
            && is_confirmed
            && replica.peer_has(peer, Release::V0_7)
            && reads.iter().zip(copies.iter()).all(is_unchanged);
        if wants_one_moment { self.is_one_moment } else { is_confirmed }
    }

    /// The second half of [`Self::read`]: returns the `copies` that were confirmed, and reads the other keys.
    pub async fn complete(&mut self, copies: &OwnCopies) -> Outcomes {
        let mut outcomes = Outcomes::with_capacity(self.reads.len());
        let left = match self.differences.take() {
            Some(differences) => {
                outcomes.extend(self.reads.iter().zip(copies.iter()).map(|(read, copy)| copy.to_outcome(read)));
                if differences.is_empty() {
                    return outcomes;
                }
                Box::pin(self.check_again(differences, &mut outcomes)).await
            }
            None => {
                outcomes.resize(self.reads.len(), Outcome::Read(None));
                let Some(looks) = self.begin_looks() else {
                    Box::pin(self.read_records((0..self.reads.len()).collect(), &mut outcomes)).await;
                    return outcomes;
                };
                let differences = Box::pin(self.read_in_one_pass(looks, &mut outcomes)).await;
                if differences.is_empty() {
                    return outcomes;
                }
                Box::pin(self.check_again(differences, &mut outcomes)).await
            }
        };
        Box::pin(self.read_records(left, &mut outcomes)).await;
        outcomes
    }

    /// Has two replicas look at each key, if that can save a second pass. Where all nodes keep all keys, a check has
    /// failed already.
    fn begin_looks(&self) -> Option<Looks<'a>> {
        let is_worthwhile = self.wants_one_moment
            && !self.coordinator.replica.topology.is_fully_replicated()
            && self.reads.iter().any(|read| read.key != self.reads[0].key);
        is_worthwhile.then(|| Looks::begin(self.coordinator, self.reads, self.is_use, self.permit_to_check()?))?
    }

    /// Reads the keys that have no own copy while the replicas look. Returns the own copies that are not confirmed.
    async fn read_in_one_pass(&mut self, looks: Looks<'_>, outcomes: &mut [Outcome]) -> Vec<Difference> {
        let mut without_copy = Vec::new();
        for (position, copy) in looks.copies().iter().enumerate() {
            match copy {
                Some(copy) => outcomes[position] = copy.to_outcome(&self.reads[position]),
                None => without_copy.push(position),
            }
        }
        // The looks have to end by themselves, since they hold up a switch for which the reads may wait.
        let ((), findings) = tokio::join!(biased; self.read_records(without_copy, outcomes), looks.finish());
        // A query of a summary is answered later, by another node.
        let is_found = |&(position, shown): &(usize, Option<Base>)| {
            shown.is_some() && shown == state_of(&outcomes[position]) && !is_summary(&outcomes[position])
        };
        self.is_one_moment =
            findings.are_all_old && findings.differences.is_empty() && findings.states.iter().all(is_found);
        findings.differences
    }

    /// The position of the first key that may have changed since it was read with these outcomes. All before it are of one moment.
    /// So are the replies that other nodes have made meanwhile from values of which an outcome has only the summary.
    pub async fn first_change(&self, outcomes: &[Outcome]) -> Option<usize> {
        let is_like_first = |(read, outcome): (&Operation, &Outcome)| {
            read.key == self.reads[0].key && state_of(outcome) == state_of(&outcomes[0]) && !is_summary(outcome)
        };
        if self.is_one_moment || self.reads.iter().zip(outcomes).all(is_like_first) || is_on(Mutation::KeysAreReadOnce)
        {
            return None;
        }
        let replica = &self.coordinator.replica;
        let mut states: Vec<_> = outcomes.iter().map(state_of).collect();
        let unchecked = || (0..outcomes.len()).map(|position| Difference { position, shown: None }).collect();
        let differences = self.check_in_pairs(outcomes).await.unwrap_or_else(unchecked);
        let is_newer = |&Difference { position, shown }: &Difference| {
            shown.zip(states[position]).is_some_and(|(shown, first)| shown.version > first.version)
        };
        // Beside a writer, a third read would only cost a round trip. A replica that is behind tells nothing.
        let has_changed = differences.iter().any(is_newer);
        let left: BTreeSet<usize> = differences.iter().map(|difference| difference.position).collect();
        if has_changed {
            for position in left {
                states[position] = None;
            }
        } else if !left.is_empty() {
            let brief =
                |&position: &usize| Operation { kind: OperationKind::ReadBrief, ..self.reads[position].clone() };
            let reads: Vec<_> = left.iter().map(brief).collect();
            let again = StrictReads::new(self.coordinator, self.quorum, &reads).read(false, replica.wall.now()).await;
            left.into_iter().zip(&again).for_each(|(position, outcome)| states[position] = state_of(outcome));
        }
        // A key that was written and deleted shows no trace of that once its tombstone is gone.
        let may_lack_tombstones = replica.topology.generation_after_present_permits() != self.generation;
        outcomes.iter().zip(states).position(|(first, second)| {
            state_of(first).is_some_and(|state| second != Some(state) || !state.is_live && may_lack_tombstones)
        })
    }

    /// Has two replicas of each key check its outcome, with one request for each node. Returns what they do not confirm;
    /// `None` if there was no check.
    async fn check_in_pairs(&self, outcomes: &[Outcome]) -> Option<Vec<Difference>> {
        let Self { coordinator, reads, .. } = *self;
        let (replica, now) = (&*coordinator.replica, coordinator.replica.wall.now());
        let _permit = self.permit_to_check()?;
        let (mut differences, mut checks) = (Vec::new(), Vec::new());
        for (node, positions) in choose_pairs(coordinator, reads, now)? {
            if node == replica.number {
                let own = |position: usize| Difference {
                    position,
                    shown: replica.checked_state(reads[position].slot, &reads[position].key, self.is_use, now),
                };
                differences.extend(
                    positions.into_iter().map(own).filter(|own| own.shown != state_of(&outcomes[own.position])),
                );
            } else {
                let keys =
                    positions.iter().map(|&position| checked_key(&reads[position], &outcomes[position], self.is_use));
                checks.push((node, check(coordinator, node, None, keys), positions));
            }
        }
        for (node, reply, positions) in checks {
            let reply = reply.await;
            phases::waited_for(node.0);
            match reply {
                Ok(found) => differences.extend(
                    found.differences.into_iter().map(|one| Difference { position: positions[one.position], ..one }),
                ),
                Err(_) => {
                    differences.extend(positions.into_iter().map(|position| Difference { position, shown: None }));
                }
            }
        }
        Some(differences)
    }

    /// Keeps the quorums as they are, if two replicas make a quorum and the keys fit into one check.
    #[inline]
    fn permit_to_check(&self) -> Option<Permit<'a>> {
        let permit = self.coordinator.replica.topology.try_permit()?;
        let quorum = permit.fit(self.quorum).for_read(self.coordinator.quorum());
        (is_quorum_of_two(quorum) && self.reads.len() <= KEYS_AT_ONCE).then_some(permit)
    }

    /// Whether they are so many that a transaction of their keys would take much longer than reading them again.
    #[must_use]
    pub fn are_many(&self) -> bool {
        self.coordinator.is_large_transaction(self.reads.len())
    }

    /// Reads the keys again while they are claimed. Returns the outcomes, and what [`Self::first_change`] says of them.
    pub async fn read_claimed(&self) -> (Outcomes, Option<usize>) {
        let replica = &self.coordinator.replica;
        let _claim = self.claim(false).await;
        let mut again = Self::new(self.coordinator, self.quorum, self.reads);
        let outcomes = again.read(true, replica.wall.now()).await;
        let changed = again.first_change(&outcomes).await;
        (outcomes, changed)
    }

    /// Makes later writes of the keys wait at all nodes, until the result is dropped. If it `awaits_writes`, those that
    /// are under way get some time to arrive.
    pub async fn claim(&self, awaits_writes: bool) -> impl Send + Sync + use<> {
        let renewed = RenewedClaim::new(self.coordinator, self.coordinator.replica.next_id());
        renewed.claim.set_keys(&mut self.reads.iter().map(|read| &read.key[..]));
        renewed.claim.confirm(awaits_writes).await;
        renewed
    }

    /// Looks at the own copies of these keys again, since a write that the peer has shown has mostly arrived here by now.
    /// Returns the positions of the keys that are still not confirmed.
    async fn check_again(&self, mut differences: Vec<Difference>, outcomes: &mut [Outcome]) -> Vec<usize> {
        let replica = &*self.coordinator.replica;
        let mut left = Vec::new();
        for checks in 1.. {
            let now = replica.wall.now();
            let mut changed = Vec::new();
            for Difference { position, shown } in differences {
                let read = &self.reads[position];
                let first = state_of(&outcomes[position]);
                let own = OwnCopy::read(replica, read, self.is_use, now);
                let has_changed = own.as_ref().is_some_and(|own| Some(own.state) != first);
                // The peer has not marked what it has shown.
                let is_usable = |shown: &Base| {
                    shown.version > first.unwrap_or_default().version
                        && !replica.is_open_write(&read.key, shown.version)
                };
                match shown.filter(is_usable).and_then(|shown| copy_in_state(replica, read, own?, shown, now)) {
                    Some(copy) => outcomes[position] = copy.to_outcome(read),
                    None if has_changed && checks < CHECKS_MAX => changed.push(position),
                    None => left.push(position),
                }
            }
            if changed.is_empty() {
                break;
            }
            let reads: Vec<_> = changed.iter().map(|&position| self.reads[position].clone()).collect();
            let mut again =
                StrictReads { is_use: self.is_use, ..StrictReads::new(self.coordinator, self.quorum, &reads) };
            let copies = again.own_copies(now);
            again.check_copies(&copies, false, now).await;
            let Some(next) = again.differences else {
                left.append(&mut changed);
                break;
            };
            for (&position, copy) in changed.iter().zip(copies.iter()) {
                outcomes[position] = copy.to_outcome(&self.reads[position]);
            }
            differences =
                next.into_iter().map(|next| Difference { position: changed[next.position], ..next }).collect();
        }
        left
    }

    /// Reads the keys at these positions from a quorum. Then each read gets the outcome of the first that is equal to it.
    async fn read_records(&self, mut positions: Vec<usize>, outcomes: &mut [Outcome]) {
        let mut firsts = HashMap::default();
        let first_of = |(position, read): (usize, &'a Operation)| {
            *firsts.entry((&read.key, read.kind == OperationKind::ReadBrief)).or_insert(position)
        };
        let firsts: Vec<usize> = self.reads.iter().enumerate().map(first_of).collect();
        // Under LFU, the replicas have to count the repeated reads that no copy here has counted.
        let is_uncounted = |slot| self.coordinator.node.memory.policy().is_lfu() && !self.coordinator.is_replica(slot);
        positions.retain(|&position| firsts[position] == position || is_uncounted(self.reads[position].slot));
        let read = |&position: &usize| match firsts[position] == position {
            true => self.reads[position].clone(),
            false => Operation { kind: OperationKind::ReadBrief, ..self.reads[position].clone() },
        };
        for positions in positions.chunks(KEYS_AT_ONCE) {
            let reads = positions.iter().map(read).collect();
            let found =
                self.coordinator.start_with(self.quorum, reads, self.coordinator.replica.wall.now()).wait().await;
            positions.iter().zip(found).for_each(|(&position, outcome)| outcomes[position] = outcome);
        }
        for (position, first) in firsts.into_iter().enumerate().filter(|(position, first)| position != first) {
            outcomes[position] = outcomes[first].clone();
        }
    }
}

/// This node's copy in the state that the peer has `shown`. Where rounds overlap, that has been replaced by the `newest` one.
fn copy_in_state(replica: &Replica, read: &Operation, newest: OwnCopy, shown: Base, now: UnixMs) -> Option<OwnCopy> {
    let replaced = || replica.store.read_replaced(read.slot, &read.key, shown.version, now, OwnCopy::of);
    let is_shown = |copy: &OwnCopy| copy.state == shown;
    Some(newest).filter(is_shown).or_else(|| replaced().filter(is_shown))
}

/// What a read has found; `None` if it has failed.
#[inline]
fn state_of(outcome: &Outcome) -> Option<Base> {
    let Outcome::Read(found) = outcome else { return None };
    Some(
        found.as_ref().map(|found| Base { version: found.version, is_live: found.value.is_some() }).unwrap_or_default(),
    )
}

fn is_summary(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Read(Some(ReadRecord { value: Some(ReadValue::Summary(_)), .. })))
}

#[inline]
fn checked_key<'k>(read: &'k Operation, copy: &Outcome, is_use: bool) -> CheckedKey<'k> {
    CheckedKey { key: &read.key, state: state_of(copy).unwrap_or_default(), is_use, is_read_twice: false }
}

/// Marks the open writes that the peer has confirmed, and adds those that cannot be marked to the differences.
#[inline]
fn mark_confirmed(replica: &Replica, reads: &[Operation], copies: &[OwnCopy], differences: &mut Vec<Difference>) {
    let reported = differences.len();
    for (position, (read, copy)) in reads.iter().zip(copies).enumerate() {
        if differences[..reported].binary_search_by_key(&position, |difference| difference.position).is_err()
            && !replica.mark_if_open(read.slot, &read.key, copy.state.version)
        {
            differences.push(Difference { position, shown: None });
        }
    }
}
