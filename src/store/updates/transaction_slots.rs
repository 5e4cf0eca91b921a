//! Which slots have lately been in transactions with other slots.
//!
//! Such a transaction has another proposer than a single update of one of its keys. A queue whose consumers pop one key
//! while its scripts change several would have two proposers in each other's way all the time. So single updates follow
//! the transactions. This is only a preference; no rule depends on it.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::ring::Slot;
use crate::store::LocalKvStore;
use crate::time::UnixMs;

/// For how long a transaction counts as recent.
const RECENT_MS: u64 = 30_000;

/// By slot, when a transaction of several slots last began.
pub(in crate::store) struct TransactionSlots(Box<[AtomicU64]>);

impl TransactionSlots {
    pub(in crate::store) fn new() -> Self {
        Self(Slot::all().map(|_| AtomicU64::new(0)).collect())
    }

    /// Notes the slots of a transaction's keys.
    pub(in crate::store) fn note(&self, mut slots: impl Iterator<Item = Slot>, now: UnixMs) {
        let Some(first) = slots.next() else { return };
        for slot in slots.filter(|&slot| slot != first).flat_map(|other| [first, other]) {
            self.0[slot.as_usize()].store(now.0, Ordering::Relaxed);
        }
    }
}

impl LocalKvStore {
    /// Whether a key of `slot` has lately been in a transaction with keys of other slots.
    #[must_use]
    pub fn was_in_transaction(&self, slot: Slot, now: UnixMs) -> bool {
        self.transaction_slots.0[slot.as_usize()].load(Ordering::Relaxed).abs_diff(now.0) < RECENT_MS
    }
}
