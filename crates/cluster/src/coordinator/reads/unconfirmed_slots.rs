//! Keeps a node without a copy of a key from showing less than it has acknowledged, with R = 1.
//!
//! An acknowledged write is on W replicas, and the one that a read would ask may be none of them. So the write leaves its slot
//! *unconfirmed*, and reads of such a slot take the newest record of N - W + 1 replicas. They also have the digests of all its
//! replicas compared. Once these have been equal, each has the write, and one replica is enough again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::util::task::BoxedFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::coordinator::{ConsistentHashingKvStore, WrittenSlots};
use crate::replica::Replica;

/// The states of a slot. A write during a comparison makes its result void.
const CONFIRMED: u8 = 0;
const COMPARED: u8 = 1;
const WRITTEN: u8 = 2;

/// How many comparisons may begin in one `request_timeout`.
const COMPARISONS_PER_TIMEOUT: u32 = 2;

/// The slots of which a replica may lack a write that this node has acknowledged.
pub struct UnconfirmedSlots {
    states: Box<[AtomicU8]>,
    /// The placement for which they hold. Under another one, this node may have given up slots that it has written.
    epoch: AtomicU64,
    is_read: Notify,
}

impl UnconfirmedSlots {
    pub(in crate::coordinator) fn new() -> Self {
        Self { states: Slot::all().map(|_| CONFIRMED.into()).collect(), epoch: 0.into(), is_read: Notify::new() }
    }

    /// Notes writes of these slots that have their quorums, before their clients are told.
    #[inline]
    pub fn note_writes(&self, replica: &Replica, slots: impl Iterator<Item = Slot>) {
        if !replica.topology.is_fully_replicated() {
            slots.for_each(|slot| self.states[slot.as_usize()].store(WRITTEN, Ordering::Release));
        }
    }

    /// How many other replicas of a slot have to reply in place of this node's own copy.
    #[inline]
    pub(in crate::coordinator) fn replies_needed(&self, replica: &Replica, slot: Slot) -> u16 {
        let topology = &*replica.topology;
        let enough = topology.quorum.catch_up_quorum();
        if enough == 1 || is_on(Mutation::UnconfirmedReplicaIsRead) {
            return 1;
        } else if topology.replicas(slot).contains(replica.number) {
            // It is catching up, and its writes were not noted.
            return enough;
        }
        if self.epoch.load(Ordering::Acquire) == topology.epoch
            && self.states[slot.as_usize()].load(Ordering::Acquire) == CONFIRMED
        {
            return 1;
        }
        self.is_read.notify_one();
        enough
    }

    /// Returns the unconfirmed slots that it `may_compare` under the placement of this epoch.
    fn begin_comparison(&self, epoch: u64, may_compare: impl Fn(Slot) -> bool) -> WrittenSlots {
        if self.epoch.load(Ordering::Relaxed) != epoch {
            self.states.iter().for_each(|state| state.store(WRITTEN, Ordering::Release));
            self.epoch.store(epoch, Ordering::Release);
        }
        let mut slots = WrittenSlots::default();
        for (slot, state) in Slot::all().zip(&self.states) {
            if state.load(Ordering::Relaxed) != CONFIRMED && may_compare(slot) {
                state.swap(COMPARED, Ordering::AcqRel);
                slots.insert(slot);
            }
        }
        slots
    }

    /// Notes that all replicas of a slot have been equal in the present comparison.
    fn confirm(&self, slot: Slot) {
        _ = self.states[slot.as_usize()].compare_exchange(COMPARED, CONFIRMED, Ordering::AcqRel, Ordering::Relaxed);
    }
}

/// Compares the replicas of unconfirmed slots while these are read, until the future is dropped.
pub fn run(coordinator: Arc<ConsistentHashingKvStore>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let ConsistentHashingKvStore { replica, unconfirmed_slots, .. } = &*coordinator;
        loop {
            unconfirmed_slots.is_read.notified().await;
            let deadline = Instant::now() + replica.config.request_timeout() / COMPARISONS_PER_TIMEOUT;
            let topology = &*replica.topology;
            let compared = unconfirmed_slots.begin_comparison(topology.epoch, |slot| {
                topology
                    .replicas(slot)
                    .iter()
                    .all(|&node| node != replica.number && coordinator.is_eligible(node, slot))
            });
            if !compared.is_empty() {
                let mut differing = compared.clone();
                coordinator.wait_for_equal_digests(&mut differing, 0, deadline).await;
                compared
                    .iter()
                    .filter(|&slot| !differing.contains(slot))
                    .for_each(|slot| unconfirmed_slots.confirm(slot));
            }
            sleep_until(deadline).await;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_is_written_during_its_comparison_stays_unconfirmed() {
        let slots = UnconfirmedSlots::new();
        assert!(slots.begin_comparison(0, |_| true).is_empty());
        let compared = slots.begin_comparison(1, |_| true);
        assert!(compared.iter().eq(Slot::all()), "a new placement leaves no slot confirmed");

        slots.states[0].store(WRITTEN, Ordering::Relaxed);
        compared.iter().for_each(|slot| slots.confirm(slot));
        assert!(slots.begin_comparison(1, |_| true).iter().eq([Slot::FIRST]));
    }
}
