//! Reads keys that no two nodes keep together, and finds out in the same round trip whether they are of one moment.
//!
//! Two replicas look at each key while it is read. If both show what the read finds, and the key is young at neither, a
//! quorum has had that state when the read began. `store/changes/young_keys.rs` says which keys are young.

use std::sync::Arc;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::Permit;
use ringkv_base::util::phases;
use ringkv_base::version::Base;
use ringkv_peer::{CheckedKey, Difference, Release};
use tokio::sync::oneshot;

use super::check_groups::Answer;
use super::checks::{check, choose_pairs, last_count_of};
use super::own_copies::OwnCopy;
use crate::coordinator::{ConsistentHashingKvStore, Operation};

/// The looks of two replicas at each key of some reads, while the peers among them are being asked.
pub(super) struct Looks<'a> {
    coordinator: &'a ConsistentHashingKvStore,
    reads: &'a [Operation],
    /// Keeps the replicas as they are, until they have answered.
    _permit: Permit<'a>,
    /// This node's copy of each key, as far as it has one that counts.
    copies: Vec<Option<OwnCopy>>,
    /// Each peer, the positions of its keys, and its answer.
    checks: Vec<(NodeNumber, Vec<usize>, oneshot::Receiver<Answer>)>,
    are_all_old: bool,
}

/// What the looks have found.
pub(super) struct Findings {
    /// The own copies that are not confirmed, in the order of their keys.
    pub(super) differences: Vec<Difference>,
    /// The states that the replicas have shown of the other keys, each with the position of its key.
    pub(super) states: Vec<(usize, Option<Base>)>,
    /// Whether every replica has looked, and has found none of its keys young.
    pub(super) are_all_old: bool,
}

impl<'a> Looks<'a> {
    /// Looks at the own copies and asks the peers. `None` if too few of them can be asked.
    pub(super) fn begin(
        coordinator: &'a Arc<ConsistentHashingKvStore>,
        reads: &'a [Operation],
        is_use: bool,
        permit: Permit<'a>,
    ) -> Option<Self> {
        let replica = &*coordinator.replica;
        let now = replica.wall.now();
        let mut peers = choose_pairs(coordinator, reads, now)?;
        let own = peers.extract_if(.., |(node, _)| *node == replica.number).next();
        if !peers.iter().all(|(peer, _)| replica.peer_has(*peer, Release::V0_7)) {
            return None;
        }

        // The moment of the read lies after all these counts, and before all looks.
        let counts: Vec<_> = peers.iter().map(|(peer, _)| last_count_of(coordinator, *peer)).collect();
        let own_count = replica.store.observers().count_changes();

        let mut copies: Vec<_> = reads.iter().map(|_| None).collect();
        let mut are_all_old = true;
        for position in own.into_iter().flat_map(|(_, positions)| positions) {
            let read = &reads[position];
            let may_read = replica.topology.may_read_locally(replica.number, read.slot);
            copies[position] = may_read.then(|| OwnCopy::read(replica, read, is_use, now)).flatten();
            are_all_old &=
                copies[position].as_ref().is_some_and(|copy| !replica.is_young(&read.key, copy.state, own_count, now));
        }
        let checked_key = |&position: &usize| CheckedKey {
            key: &reads[position].key,
            state: state_of(copies[position].as_ref()),
            is_use: is_use && copies[position].is_some(),
            is_read_twice: false,
        };
        let ask = |((peer, positions), count): ((NodeNumber, Vec<usize>), _)| {
            let answer = check(coordinator, peer, Some(count), positions.iter().map(checked_key));
            (peer, positions, answer)
        };
        let checks = peers.into_iter().zip(counts).map(ask).collect();
        Some(Self { coordinator, reads, _permit: permit, copies, checks, are_all_old })
    }

    /// This node's copy of each key. The other keys have to be read from a quorum.
    pub(super) fn copies(&self) -> &[Option<OwnCopy>] {
        &self.copies
    }

    /// Waits for the peers.
    pub(super) async fn finish(self) -> Findings {
        let replica = &*self.coordinator.replica;
        let mut found = Findings { differences: Vec::new(), states: Vec::new(), are_all_old: self.are_all_old };
        for (peer, positions, answer) in self.checks {
            let answer = answer.await.ok();
            phases::waited_for(peer.0);
            found.are_all_old &=
                answer.as_ref().is_some_and(|answer| !answer.has_young_key || is_on(Mutation::YoungKeysCount));
            let has_answered = answer.is_some();
            let mut differences = answer.into_iter().flat_map(|answer| answer.differences).peekable();
            for (place, position) in positions.into_iter().enumerate() {
                let read = &self.reads[position];
                let copy = self.copies[position].as_ref();
                let difference = differences.next_if(|difference| difference.position == place);
                let is_confirmed = has_answered && difference.is_none();
                let shown = difference.and_then(|difference| difference.shown);
                match copy {
                    None => found.states.push((position, if is_confirmed { Some(state_of(copy)) } else { shown })),
                    Some(copy) if is_confirmed && replica.mark_if_open(read.slot, &read.key, copy.state.version) => {}
                    Some(_) => found.differences.push(Difference { position, shown }),
                }
            }
        }
        found.differences.sort_unstable_by_key(|difference| difference.position);
        found
    }
}

/// What a peer is asked to confirm. Without a copy that is a missing key, so the peer names any other state.
fn state_of(copy: Option<&OwnCopy>) -> Base {
    copy.map(|copy| copy.state).unwrap_or_default()
}
