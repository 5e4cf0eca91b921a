//! A set of slots that writers add to, so that nobody has to visit all 16384 to find the few that need work.

use std::sync::atomic::{AtomicU64, Ordering};

use ringkv_base::ring::{SLOT_COUNT, Slot};

const WORDS: usize = SLOT_COUNT as usize / u64::BITS as usize;

/// One bit per slot. A slot's bit is set and cleared under that slot's lock alone, so relaxed access suffices.
pub(crate) struct SlotSet {
    words: [AtomicU64; WORDS],
}

impl SlotSet {
    pub(crate) fn new() -> Self {
        Self { words: [const { AtomicU64::new(0) }; WORDS] }
    }

    /// Adds `slot`. Writes nothing if it is there already.
    #[inline]
    pub(crate) fn insert(&self, slot: Slot) {
        let (word, bit) = self.word_and_bit(slot);
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    pub(crate) fn remove(&self, slot: Slot) {
        let (word, bit) = self.word_and_bit(slot);
        word.fetch_and(!bit, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        let (word, bit) = self.word_and_bit(slot);
        word.load(Ordering::Relaxed) & bit != 0
    }

    /// The slots that are in the set when the iteration reaches them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        (0_u16..).zip(&self.words).flat_map(|(index, word)| {
            let mut bits = word.load(Ordering::Relaxed);
            std::iter::from_fn(move || {
                let lowest = u16::try_from(bits.trailing_zeros()).ok().filter(|_| bits != 0)?;
                bits &= bits - 1;
                Slot::new(index * 64 + lowest)
            })
        })
    }

    #[inline]
    fn word_and_bit(&self, slot: Slot) -> (&AtomicU64, u64) {
        (&self.words[slot.as_usize() / 64], 1 << (slot.as_usize() % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_can_be_marked_and_unmarked() {
        let set = SlotSet::new();
        for slot in Slot::all() {
            set.insert(slot);
            assert_eq!(set.iter().collect::<Vec<_>>(), [slot]);
            set.remove(slot);
        }
        assert_eq!(set.iter().count(), 0);
    }
}
