//! Which slots of this node are in sync.
//!
//! A restarted node may have acknowledged writes that it no longer holds. If it counted at once, a quorum could miss
//! them. So each slot counts for nothing (not toward W or R, not as a reply, not for reverts) until this node has
//! merged the records of so many other replicas that no acknowledged write can be missing.
//!
//! A running node that knows that it misses writes *falls behind*, and its slots are syncing again. But it has
//! *forgotten* nothing that it has acknowledged, so its records still serve as those of one replica in a catch-up. So do
//! those of an intact log (`disk/voucher.rs`) if a replica is away.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::SyncState;
use tokio::sync::Notify;

const WORD_BITS: usize = u64::BITS as usize;
const WORDS: usize = SLOT_COUNT as usize / WORD_BITS;

/// What is known about one other replica of a slot, for [`is_in_sync`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SourceState {
    /// Everything that it holds of the slot is merged here.
    Merged,
    /// It was still syncing the slot itself during this span, so it has acknowledged nothing since it started. What it
    /// has loaded from its disk is merged here.
    Syncing(SyncingSpan),
    /// Nothing was fetched yet.
    Unfetched,
}

/// How long one process was seen syncing: from a request in one round to one in a later round, or the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SyncingSpan {
    pub(crate) incarnation: Incarnation,
    pub(crate) first_round: u32,
    pub(crate) last_round: u32,
}

/// Whether a slot is in sync: merged from `needed` other replicas (N-W+1: every write quorum includes one of them), or
/// from all others, those included that are syncing. This node is not among the `sources`.
///
/// The latter needs a moment at which all the others were syncing. That each was syncing at some time proves nothing:
/// before one restarted, another may have caught up from it. `needed` may exceed the number of others (W = 1); then all
/// are needed.
#[must_use]
pub(crate) fn is_in_sync(sources: &[SourceState], needed: u16) -> bool {
    let merged = sources.iter().filter(|&&source| source == SourceState::Merged).count();
    merged >= usize::from(needed) || !sources.contains(&SourceState::Unfetched) && are_syncing_at_once(sources)
}

/// Whether all syncing replicas were syncing at one moment. The order within a round is not known.
fn are_syncing_at_once(sources: &[SourceState]) -> bool {
    let spans = || {
        sources.iter().filter_map(|source| match source {
            SourceState::Syncing(span) => Some(span),
            SourceState::Merged | SourceState::Unfetched => None,
        })
    };
    let (last_begin, first_end) =
        (spans().map(|span| span.first_round).max(), spans().map(|span| span.last_round).min());
    spans().count() <= 1 || last_begin < first_end
}

/// A set of slots that is read without a lock. Its changes must not overlap.
#[derive(Debug)]
struct SlotSet {
    words: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl SlotSet {
    fn new(slots: &[Slot]) -> Self {
        let set = Self { words: (0..WORDS).map(|_| AtomicU64::new(0)).collect(), count: AtomicUsize::new(0) };
        set.replace(slots);
        set
    }

    fn replace(&self, slots: &[Slot]) {
        let mut words = [0_u64; WORDS];
        for slot in slots {
            words[slot.as_usize() / WORD_BITS] |= 1 << (slot.as_usize() % WORD_BITS);
        }
        for (word, next) in self.words.iter().zip(words) {
            word.store(next, Ordering::Release);
        }
        self.count.store(slots.len(), Ordering::Release);
    }

    #[inline]
    fn contains(&self, slot: Slot) -> bool {
        self.count() > 0
            && self.words[slot.as_usize() / WORD_BITS].load(Ordering::Acquire) >> (slot.as_usize() % WORD_BITS) & 1 == 1
    }

    #[inline]
    fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    fn remove(&self, slot: Slot) {
        // The count goes first: once a slot counts, this node must not report [`SyncState::Empty`] any more.
        if self.contains(slot) {
            self.count.fetch_sub(1, Ordering::AcqRel);
            self.words[slot.as_usize() / WORD_BITS].fetch_and(!(1 << (slot.as_usize() % WORD_BITS)), Ordering::AcqRel);
        }
    }
}

/// The slots of this node that are syncing. Every request checks them.
#[derive(Debug)]
pub struct SyncingSlots {
    syncing: SlotSet,
    /// The syncing slots that have not been in sync since the start, and so may lack writes that this node has acknowledged.
    forgotten: SlotSet,
    /// How many slots were syncing at the start.
    count_at_start: AtomicUsize,
    /// Whether it has started again with other slots, so that some may have counted before.
    has_restarted: AtomicBool,
    /// Whether the node started with data from its disk.
    is_loaded: bool,
    /// The ceiling of the promises of earlier processes, while the log that was loaded may be taken for intact.
    intact_ceiling: Mutex<Option<Hlc>>,
    /// Whether the node has fallen behind since its catch-up began, which therefore proves nothing. It is locked for each
    /// change of the slots.
    has_setback: Mutex<bool>,
    /// Wakes the catch-up at a setback.
    setbacks: Notify,
}

impl SyncingSlots {
    /// Starts with `slots` syncing.
    pub(crate) fn new(slots: impl Iterator<Item = Slot>) -> Self {
        let slots: Vec<Slot> = slots.collect();
        Self {
            syncing: SlotSet::new(&slots),
            forgotten: SlotSet::new(&slots),
            count_at_start: AtomicUsize::new(slots.len()),
            has_restarted: AtomicBool::new(false),
            is_loaded: false,
            intact_ceiling: Mutex::default(),
            has_setback: Mutex::new(false),
            setbacks: Notify::new(),
        }
    }

    /// Starts again with `slots` syncing. Nothing may be served meanwhile.
    pub(crate) fn restart(&self, slots: impl Iterator<Item = Slot>) {
        let slots: Vec<Slot> = slots.collect();
        let _changing = self.has_setback.lock();
        self.has_restarted.store(true, Ordering::Release);
        self.count_at_start.store(slots.len(), Ordering::Release);
        self.forgotten.replace(&slots);
        self.syncing.replace(&slots);
    }

    /// Has `slots`, which are all that this node shares, catch up on what the other replicas are getting now.
    pub(crate) fn fall_behind(&self, slots: impl Iterator<Item = Slot>) {
        let mut has_setback = self.has_setback.lock();
        if !std::mem::replace(&mut *has_setback, true) {
            self.has_restarted.store(true, Ordering::Release);
            self.syncing.replace(&slots.collect::<Vec<_>>());
            self.setbacks.notify_one();
        }
    }

    /// Notes that this node shares these `slots` from now on, and has copied them. If it has fallen behind, it stays so.
    pub(crate) fn follow_placement(&self, slots: impl Iterator<Item = Slot>) {
        let _changing = self.has_setback.lock();
        if self.count() > 0 && !self.has_forgotten_any() {
            self.syncing.replace(&slots.collect::<Vec<_>>());
        }
    }

    /// Waits until this node has fallen behind.
    pub(crate) async fn until_setback(&self) {
        while !*self.has_setback.lock() {
            self.setbacks.notified().await;
        }
    }

    /// Whether this node has fallen behind since the last call. No slot gets in sync between that and this call.
    pub(crate) fn take_setback(&self) -> bool {
        std::mem::take(&mut *self.has_setback.lock())
    }

    /// Whether `slot` is syncing and so counts for nothing.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.syncing.contains(slot)
    }

    /// How many slots are syncing.
    #[inline]
    pub fn count(&self) -> usize {
        self.syncing.count()
    }

    /// Whether `slot` may lack writes that this node has acknowledged.
    pub(crate) fn has_forgotten(&self, slot: Slot) -> bool {
        self.forgotten.contains(slot)
    }

    /// Whether any slot may lack writes that this node has acknowledged.
    pub(crate) fn has_forgotten_any(&self) -> bool {
        self.forgotten.count() > 0
    }

    pub(crate) fn count_at_start(&self) -> usize {
        self.count_at_start.load(Ordering::Acquire)
    }

    /// Whether some slot has been in sync, or none had to catch up.
    pub(crate) fn has_any_in_sync(&self) -> bool {
        self.forgotten.count() < self.count_at_start().max(1)
    }

    /// Notes that the node starts with data, so it is never [`SyncState::Empty`].
    pub(crate) fn set_loaded(&mut self) {
        self.is_loaded = true;
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(crate) fn intact_ceiling(&self) -> Option<Hlc> {
        *self.intact_ceiling.lock()
    }

    pub(crate) fn set_intact_ceiling(&self, ceiling: Option<Hlc>) {
        *self.intact_ceiling.lock() = ceiling;
    }

    /// Notes that `slot` has all that this node has acknowledged. It stays syncing.
    pub(crate) fn set_remembered(&self, slot: Slot) {
        let _changing = self.has_setback.lock();
        self.forgotten.remove(slot);
    }

    /// The sync state of this node. While it is [`SyncState::Empty`] no slot has ever counted.
    pub(crate) fn state(&self) -> SyncState {
        match self.count() {
            0 => SyncState::InSync,
            count
                if count == self.count_at_start() && !self.is_loaded && !self.has_restarted.load(Ordering::Acquire) =>
            {
                SyncState::Empty
            }
            _ => SyncState::Syncing,
        }
    }

    /// The slots still syncing, in order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        Slot::all().filter(|&slot| self.contains(slot))
    }

    /// Marks `slot` as in sync, so that it counts from now on, unless this node has fallen behind meanwhile.
    pub fn set_in_sync(&self, slot: Slot) {
        let has_setback = self.has_setback.lock();
        if !*has_setback {
            self.forgotten.remove(slot);
            self.syncing.remove(slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_sync_as_in_the_table() {
        use SourceState::{Merged, Unfetched};
        let syncing = |first_round, last_round| {
            SourceState::Syncing(SyncingSpan { incarnation: Incarnation::FIRST, first_round, last_round })
        };
        // (other replicas, N-W+1, in sync)
        let table: [(&[SourceState], u16, bool); 12] = [
            (&[], 1, true),
            (&[Merged, Unfetched], 2, false),
            (&[Merged, Merged], 2, true),
            (&[Merged, syncing(4, 4)], 2, true),
            (&[syncing(0, 2), syncing(1, 2)], 2, true),
            (&[syncing(0, 1), syncing(1, 2)], 2, false),
            (&[syncing(1, 1), syncing(1, 1)], 2, false),
            (&[Merged, syncing(0, 1), syncing(3, 4), Merged], 3, false),
            (&[syncing(0, 9), Unfetched], 2, false),
            (&[Merged, Unfetched], 1, true),
            (&[Merged, Merged], 3, true),
            (&[Merged, Unfetched, Unfetched, Unfetched], 2, false),
        ];
        for (sources, needed, expected) in table {
            assert_eq!(is_in_sync(sources, needed), expected, "{sources:?} of {needed}");
        }
    }

    #[test]
    fn a_slot_counts_from_the_moment_it_is_in_sync() {
        let slots = [0, 63, 64, 16383].map(|number| Slot::new(number).unwrap());
        let syncing = SyncingSlots::new(slots.into_iter());
        assert_eq!((syncing.count(), syncing.contains(slots[1])), (4, true));
        assert_eq!(syncing.state(), SyncState::Empty);
        assert!(!syncing.contains(Slot::new(1).unwrap()));
        syncing.set_in_sync(slots[1]);
        syncing.set_in_sync(slots[1]);
        assert_eq!((syncing.count(), syncing.contains(slots[1])), (3, false));
        assert_eq!(syncing.iter().collect::<Vec<_>>(), [slots[0], slots[2], slots[3]]);
        assert_eq!(syncing.state(), SyncState::Syncing);
        for slot in slots {
            syncing.set_in_sync(slot);
        }
        assert_eq!(syncing.state(), SyncState::InSync);
    }

    #[test]
    fn a_node_that_falls_behind_forgets_nothing_and_needs_a_new_catch_up() {
        let [counted, waiting] = [5, 64].map(|number| Slot::new(number).unwrap());
        let syncing = SyncingSlots::new([counted, waiting].into_iter());
        syncing.set_in_sync(counted);
        syncing.fall_behind([counted, waiting].into_iter());
        syncing.set_in_sync(waiting);
        assert_eq!((syncing.count(), syncing.state()), (2, SyncState::Syncing));
        assert!(!syncing.has_forgotten(counted) && syncing.has_forgotten(waiting));
        assert!(syncing.take_setback() && !syncing.take_setback());
        syncing.set_in_sync(waiting);
        assert!(syncing.contains(counted) && !syncing.contains(waiting) && !syncing.has_forgotten_any());
    }
}
