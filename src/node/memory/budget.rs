//! What follows from a node's limit and from the memory in use, as plain functions.
//!
//! *Working memory* is what transactions, repairs and buffers hold for a while. An *allowance* of it is free, so that ordinary
//! requests at the limit push no key out, and a full node can still serve them. The rest counts as keys do.

use crate::util::working_memory::Room;

/// A node is at its limit if it has less room than this, which is too little for a key.
const ROOM_BYTES_MIN: usize = 32;
/// While keys are being evicted, writes are refused only this far above the limit, or half of it if that is more.
const OVERSHOOT_BYTES_MIN: usize = 64 << 20;
/// The allowance is this fraction of the limit, but at least so many bytes.
const ALLOWANCE_DIVISOR: usize = 4;
pub(super) const ALLOWANCE_BYTES_MIN: usize = 64 << 20;
/// Working memory evicts keys up to this fraction of the limit. Otherwise one client's buffer could empty the cluster.
const DISPLACED_DIVISOR: usize = 4;

/// The working memory that does not count toward `limit`.
pub(super) fn allowance(limit: usize, bytes_min: usize) -> usize {
    (limit / ALLOWANCE_DIVISOR).max(bytes_min)
}

/// What a node does at its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AtLimit {
    Evicts,
    Refuses,
}

/// The memory of a node that has a limit, at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) limit: usize,
    pub(super) allowance: usize,
    /// The keys, their indexes, and what counts of tombstones and the ledger.
    pub(super) stored: usize,
    pub(super) working: usize,
}

impl Budget {
    /// What eviction keeps below the limit.
    pub(super) fn counted(self) -> usize {
        self.stored + self.excess().min(self.limit / DISPLACED_DIVISOR)
    }

    pub(super) fn is_at_limit(self) -> bool {
        self.counted() + ROOM_BYTES_MIN > self.limit
    }

    /// Whether commands that may add data are refused.
    pub(super) fn is_full(self, at_limit: AtLimit) -> bool {
        self.stored + self.excess() + ROOM_BYTES_MIN > self.ceiling(at_limit)
    }

    /// Whether clients are so far ahead of the eviction that their writes are slowed down.
    pub(super) fn is_far_above_limit(self) -> bool {
        self.stored + self.excess() > self.stored_max()
    }

    /// What requests may take. A node that is far above its limit, as after that was lowered, still has half of its allowance.
    pub(super) fn room(self, at_limit: AtLimit) -> Room {
        let growth = self.stored_max().saturating_sub(self.stored);
        Room {
            capacity: growth.saturating_add(self.allowance / 2),
            growth,
            growth_soon: if at_limit == AtLimit::Evicts { growth.max(self.allowance / 2) } else { growth },
            is_full: self.is_full(at_limit),
            copies: 0,
        }
    }

    /// No result of a request takes the keys beyond this.
    pub(super) fn stored_max(self) -> usize {
        self.limit.saturating_add(self.allowance / 2)
    }

    fn excess(self) -> usize {
        self.working.saturating_sub(self.allowance)
    }

    fn ceiling(self, at_limit: AtLimit) -> usize {
        match at_limit {
            AtLimit::Evicts => self.limit.saturating_add((self.limit / 2).max(OVERSHOOT_BYTES_MIN)),
            AtLimit::Refuses => self.limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn working_memory_counts_beyond_its_allowance_and_evicts_a_quarter_at_most() {
        for (stored, working, counted, room, is_full) in [
            (799, 100, 799, 1, [false, false]),
            (800, 0, 800, 100, [true, false]),
            (700, 200, 800, 0, [true, false]),
            (0, 899, 200, 1, [false, false]),
            (0, 900, 200, 0, [true, false]),
            (600, 700, 800, 0, [true, true]),
        ] {
            let budget =
                Budget { limit: 800 << 20, allowance: 100 << 20, stored: stored << 20, working: working << 20 };
            assert_eq!(budget.counted() >> 20, counted, "{budget:?}");
            assert_eq!(budget.room(AtLimit::Refuses).capacity.saturating_sub(budget.working) >> 20, room, "{budget:?}");
            assert_eq!([AtLimit::Refuses, AtLimit::Evicts].map(|mode| budget.is_full(mode)), is_full, "{budget:?}");
        }
    }
}
