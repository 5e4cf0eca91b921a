//! An index of uncommitted writes: which ones a coordinator's next watermark will commit.
//!
//! A slot purges its committed entries when it is written to, but a busy node has many slots, and by then the memory to
//! be freed has left the cache. So a watermark purges exactly the writes below it, many at a time: what they need is
//! prefetched together, and the next records reuse the freed memory. A late purge costs memory and nothing else.

use std::collections::VecDeque;

use parking_lot::Mutex;
use ringkv_base::ring::{NodeNumber, NodeTable, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};

use super::undo::shrink;

/// An uncommitted write: its version, without the node, and its slot.
#[derive(Clone, Copy)]
struct UncommittedWrite {
    incarnation: Incarnation,
    hlc: Hlc,
    arrived_at: UnixMs,
    slot: Slot,
}

/// Uncommitted writes by coordinator, oldest first. Nearly all versions of a coordinator arrive in order; one that does
/// not merely waits for a later watermark.
pub(crate) struct UncommittedIndex {
    queues: NodeTable<Mutex<VecDeque<UncommittedWrite>>>,
}

impl UncommittedIndex {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { queues: NodeTable::new(nodes) }
    }

    /// Adds an uncommitted write of `version` in `slot`.
    #[inline]
    pub(crate) fn push(&self, version: Version, slot: Slot, arrived_at: UnixMs) {
        let write = UncommittedWrite { incarnation: version.incarnation(), hlc: version.hlc(), arrived_at, slot };
        self.queues[version.node().as_usize()].lock().push_back(write);
    }

    /// Removes the writes of `node` below its watermark and passes their slots to `visit`, many at a time. If there are
    /// fewer than `at_least`, they wait for a later watermark.
    #[inline]
    pub(crate) fn drain_committed(
        &self,
        node: NodeNumber,
        (incarnation, lowest_uncommitted): (Incarnation, Hlc),
        at_least: usize,
        visit: impl FnMut(&[Slot]),
    ) {
        let queue = &self.queues[node.as_usize()];
        let is_due = |write: &UncommittedWrite| (write.incarnation, write.hlc) < (incarnation, lowest_uncommitted);
        if queue.lock().get(at_least.saturating_sub(1)).is_some_and(is_due) {
            drain(queue, is_due, visit);
        }
    }

    /// Removes the writes that have timed out, which commits them whatever their coordinators say. Also returns the
    /// memory of a past burst, which watermarks leave for the next one.
    pub(crate) fn drain_timed_out(&self, is_timed_out: impl Fn(UnixMs) -> bool) {
        for queue in self.queues.entries() {
            drain(queue, |write| is_timed_out(write.arrived_at), |_| {});
            shrink(&mut queue.lock());
        }
    }
}

/// How many writes are worth a visit to their slots, which waits for memory once for all of them.
pub(crate) const DRAIN_BATCH_MIN: usize = 32;

/// How many writes are removed under one lock.
const DRAIN_BATCH_MAX: usize = 64;

/// Removes writes from the front while `is_due` holds, and passes their slots to `visit`, without the queue's lock.
fn drain(
    queue: &Mutex<VecDeque<UncommittedWrite>>,
    is_due: impl Fn(&UncommittedWrite) -> bool,
    mut visit: impl FnMut(&[Slot]),
) {
    loop {
        let mut queue = queue.lock();
        let due = queue.iter().take(DRAIN_BATCH_MAX).take_while(|write| is_due(write)).count();
        let slots: smallvec::SmallVec<[Slot; DRAIN_BATCH_MAX]> = queue.drain(..due).map(|write| write.slot).collect();
        drop(queue);
        if !slots.is_empty() {
            visit(&slots);
        }
        if due < DRAIN_BATCH_MAX {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeNumber = NodeNumber(0);

    fn version(incarnation: u64, hlc: u64) -> Version {
        Version::new(Hlc(hlc), NODE, Incarnation::new(incarnation))
    }

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    fn committed_slots(index: &UncommittedIndex, incarnation: u64, lowest_uncommitted: u64) -> Vec<u16> {
        let mut slots = Vec::new();
        index.drain_committed(
            NODE,
            (Incarnation::new(incarnation), Hlc(lowest_uncommitted)),
            DRAIN_BATCH_MIN,
            |committed| {
                slots.extend(committed.iter().map(|slot| slot.number()));
            },
        );
        slots
    }

    #[test]
    fn a_watermark_drains_exactly_what_lies_below_it() {
        let index = UncommittedIndex::new(1);
        (0..1000_u16).for_each(|hlc| index.push(version(1, u64::from(hlc)), slot(hlc), UnixMs(5)));
        assert_eq!(committed_slots(&index, 1, 40), (0..40).collect::<Vec<_>>());
        assert_eq!(committed_slots(&index, 1, 40), [0; 0]);
        assert_eq!(committed_slots(&index, 1, 1000).len(), 960);
    }

    #[test]
    fn small_batches_wait_for_a_later_watermark() {
        let index = UncommittedIndex::new(1);
        (0..40_u16).for_each(|hlc| index.push(version(1, u64::from(hlc)), slot(hlc), UnixMs(5)));
        let few = u64::try_from(DRAIN_BATCH_MIN).unwrap() - 1;
        assert_eq!(committed_slots(&index, 1, few), [0; 0]);
        assert_eq!(committed_slots(&index, 1, few + 1).len(), DRAIN_BATCH_MIN);
        assert_eq!(committed_slots(&index, 1, 40), [0; 0]);

        let mut rest = 0;
        index.drain_committed(NODE, (Incarnation::new(1), Hlc(40)), 1, |committed| rest += committed.len());
        assert_eq!(rest, 40 - DRAIN_BATCH_MIN, "unless memory is short");
    }

    #[test]
    fn a_newer_incarnation_commits_all_of_the_older_ones() {
        let index = UncommittedIndex::new(1);
        (0..50_u16).for_each(|hlc| index.push(version(1, 900 + u64::from(hlc)), slot(hlc), UnixMs(5)));
        index.push(version(2, 10), slot(50), UnixMs(5));
        assert_eq!(committed_slots(&index, 2, 5), (0..50).collect::<Vec<_>>());
    }

    #[test]
    fn the_memory_of_a_busy_moment_is_kept_until_the_sweep() {
        let index = UncommittedIndex::new(1);
        let capacity = || index.queues[0].lock().capacity();
        (0..1000_u16).for_each(|hlc| index.push(version(1, u64::from(hlc)), slot(hlc), UnixMs(5)));
        assert_eq!(committed_slots(&index, 1, 1000).len(), 1000);
        assert!(capacity() >= 1000);
        index.drain_timed_out(|_| false);
        assert_eq!(capacity(), 0);
    }

    #[test]
    fn writes_without_a_watermark_time_out() {
        let index = UncommittedIndex::new(1);
        index.push(version(1, 1), slot(99), UnixMs(5));
        (0..40_u16).for_each(|hlc| index.push(version(1, 2 + u64::from(hlc)), slot(hlc), UnixMs(6)));
        index.drain_timed_out(|arrived_at| arrived_at <= UnixMs(5));
        assert_eq!(committed_slots(&index, 1, 99), (0..40).collect::<Vec<_>>());
    }
}
