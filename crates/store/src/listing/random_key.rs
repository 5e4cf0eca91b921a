//! A random key of a slot, without looking at all of them.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

use crate::LocalKvStore;
use crate::records::record::StoredRecord;
use crate::records::table::POSITIONS;

/// The key is one of this many neighbours: then keys behind a wide gap are hardly likelier than others.
const NEIGHBOURS: u64 = 64;

impl LocalKvStore {
    /// A live key of `slot`, chosen by a random number, each about as likely as any other. `None` if none was found:
    /// there is none, or many records are tombstones.
    #[must_use]
    pub fn random_key(&self, slot: Slot, draw: u64, now: UnixMs) -> Option<Bytes> {
        let table = self.slots[slot.as_usize()].lock();
        // The highest bits of the draw choose within the table, so others have to choose the table.
        let (records, _) = table.records.table_at(((draw >> 32) as u32).reverse_bits());
        let width = POSITIONS * NEIGHBOURS / (records.len() as u64).max(NEIGHBOURS);
        // The range wraps around at the end; a range of all positions begins at 0.
        let from = if width == POSITIONS { 0 } else { draw >> 32 };
        let (end, behind) = ((from + width).min(POSITIONS), (from + width).saturating_sub(POSITIONS));
        let neighbours = || {
            let wrapped = (behind > 0).then(|| records.approx_range(0, behind));
            records.approx_range(from, end).chain(wrapped.into_iter().flatten())
        };
        let live = || neighbours().filter(|record| record.is_live(now));
        let count = live().count() as u64;
        let chosen = u64::from(u32::try_from(draw % POSITIONS).unwrap_or_default()) % count.max(1);
        let record: &StoredRecord = live().nth(usize::try_from(chosen).unwrap_or_default())?;
        record.mark_observed();
        Some(Bytes::copy_from_slice(record.key()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation, Version};

    use super::*;
    use crate::tests::single_node_store;

    #[test]
    fn keys_are_picked_evenly_and_only_live_ones() {
        let now = UnixMs(1_000_000);
        for count in [0_u64, 1, 50, 2_000] {
            let store = single_node_store(true);
            for number in 0..2 * count {
                let (key, value) = (format!("{{tag}}{number}"), Some(b"v".as_slice()).filter(|_| number < count));
                let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::new(1));
                let _ = store.write(Slot::of_key(b"tag"), Record::new(key.as_bytes(), value, None), version, now);
            }
            let mut times = BTreeMap::<Bytes, u64>::new();
            let mut random = fastrand::Rng::with_seed(count);
            for _ in 0..50 * count {
                let draw = random.u64(..);
                if let Some(key) = store.random_key(Slot::of_key(b"tag"), draw, now) {
                    *times.entry(key).or_default() += 1;
                }
            }
            // The table's seed determines the gaps between keys, so some of many keys are picked rarely, or often.
            let even = times.values().filter(|times| (10..=125).contains(*times)).count() as u64;
            let most = times.values().max().copied().unwrap_or_default();
            assert!(even * 10 >= count * 8 && most <= 250, "{even} of {count} keys evenly, one {most} times");
        }
    }
}
