//! What follows from a node's limit and from the memory in use, as plain functions.
//!
//! *Working memory* is what transactions, repairs and buffers hold for a while. An *allowance* of it is free, so that ordinary
//! requests at the limit push no key out, and a full node can still serve them. The rest counts as keys do.

use ringkv_base::memory::cache::CACHE_BYTES_MAX;
use ringkv_base::memory::working::{Need, Room};

/// A node is at its limit if it has less room than this, which is too little for a key.
const ROOM_BYTES_MIN: usize = 32;
/// While keys are being evicted, writes are refused only this far above the limit, or half of it if that is more.
const OVERSHOOT_BYTES_MIN: usize = 64 << 20;
/// The allowance is this fraction of the limit, but at least so many bytes.
const ALLOWANCE_DIVISOR: usize = 4;
pub(super) const ALLOWANCE_BYTES_MIN: usize = 64 << 20;
/// Working memory evicts keys up to this fraction of the limit. Otherwise one client's buffer could empty the cluster.
/// A write may displace as much as it adds, until only this fraction is left.
const DISPLACED_DIVISOR: usize = 4;
/// For a write that waits, this fraction of the allowance is evicted in addition, since other clients go on writing.
const SPARE_DIVISOR: usize = 16;
/// The loaded scripts, the evaluated ones and the tracked keys may each take this fraction of the allowance, and so may
/// subscriptions before they count as keys do. That leaves half of it to requests.
const CACHE_DIVISOR: usize = 8;
/// Results of this fraction of the allowance may be pending however full the node is, so that small ones need not take turns.
const PENDING_DIVISOR: usize = 64;

/// Cooling keeps this fraction of the limit free.
const COOLED_DIVISOR: usize = 10;
/// It frees this fraction more than it has to, and does not begin for less.
const COOLING_STEP_DIVISOR: usize = 32;
/// Those who take more memory wait for it once the limit is exceeded by this fraction of the allowance.
const COOLING_LAG_DIVISOR: usize = 8;

/// The working memory that does not count toward `limit`.
pub(super) fn allowance(limit: usize, bytes_min: usize) -> usize {
    (limit / ALLOWANCE_DIVISOR).max(bytes_min)
}

/// The most that one table of clients may take under `limit`. It is an eighth of the usual allowance.
pub(super) fn cache_bytes_max(limit: usize) -> usize {
    (allowance(limit, ALLOWANCE_BYTES_MIN) / CACHE_DIVISOR).min(CACHE_BYTES_MAX)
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
    /// What cooling can free beside that: loaded values, and those for which the disk has room.
    pub(super) coolable: usize,
    /// The loaded values among these.
    pub(super) loaded: usize,
    pub(super) working: usize,
    /// The capacity and the growth that a write is waiting for.
    pub(super) awaited: Need,
}

impl Budget {
    /// What eviction keeps below the limit.
    pub(super) fn counted(self) -> usize {
        let displaced_max = self.limit / DISPLACED_DIVISOR;
        let replaced_max = self.awaited.growth.min(self.limit - displaced_max).max(displaced_max);
        self.stored + self.excess().min(displaced_max).max(self.awaited_room().min(replaced_max))
    }

    /// How far the keys have to be below the limit for the write that waits.
    fn awaited_room(self) -> usize {
        let for_capacity = self.awaited.bytes.saturating_sub(self.allowance);
        match self.awaited.growth.saturating_sub(self.allowance / 2).max(for_capacity) {
            0 => 0,
            bytes => bytes.saturating_add(self.allowance / SPARE_DIVISOR),
        }
    }

    pub(super) fn is_at_limit(self) -> bool {
        self.counted() + ROOM_BYTES_MIN > self.limit
    }

    /// Whether commands that may add data are refused.
    pub(super) fn is_full(self, at_limit: AtLimit) -> bool {
        self.stored + self.excess() + ROOM_BYTES_MIN > self.ceiling(at_limit)
            || self.stored + self.coolable > self.ceiling(AtLimit::Evicts)
    }

    /// How much cooling has to free now.
    pub(super) fn bytes_to_cool(self) -> usize {
        let step = self.limit / COOLING_STEP_DIVISOR;
        let above = (self.counted() + self.coolable).saturating_sub(self.limit - self.limit / COOLED_DIVISOR);
        if above > 0 && self.coolable > step { (above + step).min(self.coolable) } else { 0 }
    }

    /// Whether values are written or loaded so much faster than they are cooled that this has to wait.
    pub(super) fn is_cooling_behind(self) -> bool {
        let lag = self.allowance / COOLING_LAG_DIVISOR;
        self.coolable > lag && self.stored + self.coolable > self.limit.saturating_add(lag) && self.bytes_to_cool() > 0
    }

    /// Whether clients are so far ahead of the eviction that their writes are slowed down.
    pub(super) fn is_far_above_limit(self) -> bool {
        self.stored + self.excess() > self.stored_max()
    }

    /// What requests may take. A node that is far above its limit, as after that was lowered, still has half of its allowance.
    pub(super) fn room(self, at_limit: AtLimit) -> Room {
        let free = self.stored_max().saturating_sub(self.stored + self.coolable);
        // Loaded values take no room from the keys. A write would otherwise lose its room again each time it loads what it reads.
        let growth = self.stored_max().saturating_sub(self.stored + self.coolable.saturating_sub(self.loaded));
        let evicts = at_limit == AtLimit::Evicts;
        let kept = self.limit - self.limit / DISPLACED_DIVISOR;
        let freed_soon = if evicts { usize::MAX } else { growth.saturating_add(self.coolable) };
        let until_full = if evicts { growth } else { growth.min(self.limit.saturating_sub(self.stored)) };
        Room {
            capacity: free.saturating_add(self.allowance / 2),
            growth,
            growth_soon: growth.max(freed_soon.min(self.allowance / 2)),
            pending_growth_max: until_full.saturating_add(self.allowance / PENDING_DIVISOR),
            is_full: self.is_full(at_limit),
            declines_values: false,
            evicts,
            evictable: if evicts { self.stored.saturating_sub(kept) } else { 0 },
            evictable_max: if evicts { self.stored.saturating_sub(self.limit - kept) } else { 0 },
            unused: self.limit.saturating_sub(self.stored),
            cache_bytes_max: cache_bytes_max(self.limit),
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
            let budget = Budget {
                limit: 800 << 20,
                allowance: 100 << 20,
                stored: stored << 20,
                coolable: 0,
                loaded: 0,
                working: working << 20,
                awaited: Need::default(),
            };
            assert_eq!(budget.counted() >> 20, counted, "{budget:?}");
            assert_eq!(budget.room(AtLimit::Refuses).capacity.saturating_sub(budget.working) >> 20, room, "{budget:?}");
            assert_eq!([AtLimit::Refuses, AtLimit::Evicts].map(|mode| budget.is_full(mode)), is_full, "{budget:?}");
        }
    }

    #[test]
    fn a_write_that_waits_has_keys_evicted_until_it_fits_and_a_quarter_at_most() {
        for (bytes, growth, evicted) in [(160, 80, 0), (200, 1, 50), (1, 130, 60), (250, 130, 100), (900, 130, 200)] {
            let awaited = Need { bytes: bytes << 20, growth: growth << 20 };
            let full = Budget {
                limit: 800 << 20,
                allowance: 160 << 20,
                stored: 800 << 20,
                coolable: 0,
                loaded: 0,
                working: 0,
                awaited,
            };
            assert_eq!((full.counted() - full.limit) >> 20, evicted, "{awaited:?}");
            let room = Budget { stored: (800 - evicted) << 20, ..full }.room(AtLimit::Evicts);
            assert_eq!(room.evictable >> 20, 200 - evicted, "{awaited:?}");
            assert_eq!(room.capacity >= awaited.bytes && room.growth >= awaited.growth, evicted < 200, "{awaited:?}");
        }
    }

    #[test]
    fn a_write_displaces_as_much_as_it_adds_and_leaves_a_quarter() {
        for (bytes, growth, evicted) in [(500, 500, 430), (900, 300, 300), (900, 900, 600)] {
            let awaited = Need { bytes: bytes << 20, growth: growth << 20 };
            let full = Budget {
                limit: 800 << 20,
                allowance: 160 << 20,
                stored: 800 << 20,
                coolable: 0,
                loaded: 0,
                working: 0,
                awaited,
            };
            assert_eq!((full.counted() - full.limit) >> 20, evicted, "{awaited:?}");
        }
    }

    #[test]
    fn a_loaded_value_takes_capacity_but_no_room_from_the_keys() {
        let full = Budget {
            limit: 800 << 20,
            allowance: 100 << 20,
            stored: 800 << 20,
            coolable: 30 << 20,
            loaded: 30 << 20,
            working: 0,
            awaited: Need::default(),
        };
        let room = full.room(AtLimit::Evicts);
        assert_eq!((room.growth >> 20, room.capacity >> 20), (50, 70));
    }

    #[test]
    fn what_can_be_cooled_fills_no_node_until_it_is_far_above_its_limit() {
        for (stored, coolable, to_cool, is_behind, is_full) in [
            (100, 620, 0, false, false),
            (100, 630, 35, false, false),
            (100, 720, 125, true, false),
            (100, 1101, 506, true, true),
            (790, 20, 0, false, false),
            (800, 30, 30, true, true),
        ] {
            let budget = Budget {
                limit: 800 << 20,
                allowance: 100 << 20,
                stored: stored << 20,
                coolable: coolable << 20,
                loaded: 0,
                working: 0,
                awaited: Need::default(),
            };
            let seen = (budget.bytes_to_cool() >> 20, budget.is_cooling_behind(), budget.is_full(AtLimit::Refuses));
            assert_eq!(seen, (to_cool, is_behind, is_full), "{budget:?}");
        }
    }
}
