//! A set of slots: those that a connection has written, which WAIT compares, or has updated, which its own reads must
//! see.
//!
//! It takes a bit per slot, 2 KiB in all, as much again after a WAIT, and nothing for a connection that only reads.

use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::topology::Quorum;

const WORDS: usize = SLOT_COUNT as usize / WORD_BITS;
const WORD_BITS: usize = u64::BITS as usize;

/// A set of slots.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WrittenSlots {
    slots: Bits,
    /// Those that WAIT has removed, since all replicas had their writes in memory. WAITAOF still counts their disks.
    replicated: Bits,
    /// The smallest W that the connection has chosen for itself.
    write_quorum: Option<u16>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Bits(Option<Box<[u64; WORDS]>>);

impl WrittenSlots {
    /// Adds a slot.
    #[inline]
    pub fn insert(&mut self, slot: Slot) {
        self.slots.insert(slot);
    }

    /// Removes a slot.
    pub(crate) fn remove(&mut self, slot: Slot) {
        if let Some(words) = &mut self.slots.0 {
            words[slot.as_usize() / WORD_BITS] &= !(1 << (slot.as_usize() % WORD_BITS));
        }
    }

    /// Whether the slot is in the set.
    #[must_use]
    pub fn contains(&self, slot: Slot) -> bool {
        self.slots.contains(slot)
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.0.as_ref().is_none_or(|words| words.iter().all(|&word| word == 0))
    }

    /// All slots in the set, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter()
    }

    /// Removes a slot whose writes all replicas have.
    pub(super) fn set_replicated(&mut self, slot: Slot) {
        self.remove(slot);
        self.replicated.insert(slot);
    }

    /// The slots that were removed so.
    pub(super) fn replicated(&self) -> impl Iterator<Item = Slot> {
        self.replicated.iter()
    }

    /// Whether nothing was written at all.
    pub(super) fn is_unused(&self) -> bool {
        self.replicated.0.is_none() && self.is_empty()
    }

    /// Notes that writes may be acknowledged by so few replicas from now on.
    pub fn note_write_quorum(&mut self, write: u16) {
        self.write_quorum = Some(write.min(self.write_quorum.unwrap_or(write)));
    }

    /// How many replicas of a slot include one that has acknowledged a write.
    pub(super) fn witnesses(&self, configured: Quorum) -> u16 {
        Quorum { write: self.write_quorum.unwrap_or(configured.write), ..configured }.stale_limit_with(configured)
    }
}

impl Bits {
    #[inline]
    fn insert(&mut self, slot: Slot) {
        let words = self.0.get_or_insert_with(|| Box::new([0; WORDS]));
        words[slot.as_usize() / WORD_BITS] |= 1 << (slot.as_usize() % WORD_BITS);
    }

    #[inline]
    fn contains(&self, slot: Slot) -> bool {
        let word = self.0.as_ref().map_or(0, |words| words[slot.as_usize() / WORD_BITS]);
        word >> (slot.as_usize() % WORD_BITS) & 1 == 1
    }

    fn iter(&self) -> impl Iterator<Item = Slot> {
        let firsts = (0..SLOT_COUNT).step_by(WORD_BITS).zip(self.0.as_deref().into_iter().flatten());
        let candidates = firsts.filter(|(_, word)| **word != 0).flat_map(|(first, _)| (first..).take(WORD_BITS));
        candidates.filter_map(Slot::new).filter(|&slot| self.contains(slot))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_holds_what_a_set_holds(steps in prop::collection::vec((any::<bool>(), 0..SLOT_COUNT), 0..50)) {
            let (mut written, mut expected) = (WrittenSlots::default(), BTreeSet::new());
            for (is_added, number) in steps {
                let slot = Slot::new(number).unwrap();
                if is_added {
                    written.insert(slot);
                    expected.insert(slot);
                } else {
                    written.remove(slot);
                    expected.remove(&slot);
                }
                prop_assert_eq!(written.is_empty(), expected.is_empty());
                prop_assert!(written.iter().eq(expected.iter().copied()));
            }
        }
    }
}
