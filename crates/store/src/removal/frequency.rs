//! How often the keys of a slot are read, for the LFU policies.
//!
//! A record has no room for a counter, and each write replaces it. So the counters are in a count-min sketch: a key has
//! a few cells, which it shares with others, and the smallest is its estimate. The scale is that of Redis with its
//! default settings: a new key has 5, each step up takes ten more reads than the one before, and each minute takes one.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use ringkv_base::time::UnixMs;

const INITIAL: u8 = 5;
const LOG_FACTOR: u32 = 10;
const DECAY_MS: u64 = 60_000;
/// The sketch has between this many cells per key and twice as many.
const CELLS_PER_KEY: usize = 4;
const CELLS_MIN: usize = 32;

/// The counters of one slot.
pub(crate) struct FrequencySketch {
    /// Their number is a power of two.
    cells: Vec<u8>,
    /// The minute up to which the cells have decayed.
    minute: u64,
    rng: fastrand::Rng,
}

impl FrequencySketch {
    pub(crate) fn new(seed: u64) -> Self {
        Self { cells: vec![0; CELLS_MIN], minute: 0, rng: fastrand::Rng::with_seed(seed) }
    }

    /// Forgets all reads.
    pub(crate) fn clear(&mut self) {
        self.cells = vec![0; CELLS_MIN];
    }

    /// The counter of a key.
    pub(super) fn estimate(&self, key: &[u8], written_at: UnixMs, now: UnixMs) -> u8 {
        let counted = self.positions(key).map(|at| self.cells[at]).into_iter().min().unwrap_or_default();
        let initial = INITIAL.saturating_sub(decay(written_at.0 / DECAY_MS, now));
        counted.saturating_sub(decay(self.minute, now)).max(initial)
    }

    /// Whether the counter of a key is above that of a new one.
    pub(crate) fn is_read_often(&self, key: &[u8], now: UnixMs) -> bool {
        self.estimate(key, UnixMs(0), now) > INITIAL
    }

    /// Counts a read of one of so many `keys`.
    pub(crate) fn count(&mut self, key: &[u8], written_at: UnixMs, now: UnixMs, keys: usize) {
        let steps = decay(self.minute, now);
        if steps > 0 {
            self.cells.iter_mut().for_each(|cell| *cell = cell.saturating_sub(steps));
        }
        self.minute = now.0 / DECAY_MS;
        // Each key finds its counters in either half.
        while self.cells.len() < CELLS_PER_KEY * keys {
            self.cells.extend_from_within(..);
        }
        let before = self.estimate(key, written_at, now);
        if self.rng.u32(..=u32::from(before.saturating_sub(INITIAL)) * LOG_FACTOR) == 0 {
            for at in self.positions(key) {
                self.cells[at] = self.cells[at].max(before.saturating_add(1));
            }
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "only the lowest bits are used")]
    fn positions(&self, key: &[u8]) -> [usize; 3] {
        let hash = FixedState::default().hash_one(key);
        [0, 21, 42].map(|bits| hash.rotate_right(bits) as usize & (self.cells.len() - 1))
    }
}

/// The counter that a key would have if one replica had served all the reads that these counters stand for.
#[must_use]
pub fn combined_frequency(counters: &[u8]) -> u8 {
    let reads = |counter: u8| {
        let steps = u32::from(counter.saturating_sub(INITIAL));
        steps + LOG_FACTOR * steps * steps.saturating_sub(1) / 2
    };
    match counters.iter().copied().map(reads).sum() {
        0 => counters.iter().copied().max().unwrap_or(0),
        total => (INITIAL..=u8::MAX).take_while(|&counter| reads(counter) <= total).last().unwrap_or(INITIAL),
    }
}

/// By how much counters have fallen since a minute.
fn decay(minute: u64, now: UnixMs) -> u8 {
    u8::try_from((now.0 / DECAY_MS).saturating_sub(minute)).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_000 * DECAY_MS);

    #[test]
    fn counters_are_combined_by_the_reads_that_they_stand_for() {
        for (counters, expected) in [(&[][..], 0), (&[2, 3], 3), (&[5, 40, 0], 40), (&[105; 4], 204), (&[255; 3], 255)]
        {
            assert_eq!(combined_frequency(counters), expected, "{counters:?}");
        }
    }

    #[test]
    fn a_counter_grows_ever_slower_and_falls_by_the_minute() {
        for (reads, expected) in [(0, 5..=5), (1, 6..=6), (100, 8..=13), (100_000, 130..=160), (500_000, 255..=255)] {
            let mut sketch = FrequencySketch::new(1);
            (0..reads).for_each(|_| sketch.count(b"k", NOW, NOW, 1));
            let after = |minutes| sketch.estimate(b"k", NOW, UnixMs(NOW.0 + minutes * DECAY_MS));
            assert!(expected.contains(&after(0)), "{reads}: {}", after(0));
            assert_eq!((after(3), after(300)), (after(0) - 3, 0));
        }
    }

    #[test]
    fn frequent_keys_stand_out_also_after_the_sketch_has_grown() {
        let (mut sketch, name) = (FrequencySketch::new(1), u64::to_le_bytes);
        (0..10_000).for_each(|read| sketch.count(&name(read % 20), NOW, NOW, 100));
        (20..1_000).for_each(|key| sketch.count(&name(key), NOW, NOW, 1_000));
        let is_frequent = |key: &u64| sketch.estimate(&name(*key), NOW, NOW) > 9;
        assert_eq!((0..20).filter(is_frequent).count(), 20);
        assert!((20..1_000).filter(is_frequent).count() < 10);
    }
}
