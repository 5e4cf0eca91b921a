//! How many keys expire, and after how long on average, for INFO.
//!
//! A running count would need room that a slot does not have in its cache line, and slow down every write, for a number
//! that is rarely read. So the keys are counted on request: exactly if the slots with expiries have few records,
//! otherwise from a sample of some of these slots and a part of each.

use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

use crate::LocalKvStore;
use crate::records::slot_table::SlotTable;

/// About how many records are looked at, which takes a millisecond or two.
const RECORDS_MAX: usize = 20_000;
/// Slots per sample.
const SLOTS_MAX: usize = 1_000;

/// Keys that expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpiryStats {
    /// How many there are. An estimate if more than 20,000 records had to be looked at.
    pub keys: u64,
    /// How long they have left on average, in milliseconds; 0 if there are none.
    pub average_ttl_ms: u64,
}

/// Sums over the records looked at so far.
#[derive(Default)]
struct Sample {
    /// Live records that were looked at.
    live: u64,
    /// Those among them that expire.
    expiring: u64,
    /// Their remaining time altogether.
    ttl_ms: u64,
}

impl LocalKvStore {
    /// How many live keys of a database expire. If any key does, it locks each slot for a moment.
    #[must_use]
    pub fn expiry_stats(&self, database: Database, now: UnixMs) -> ExpiryStats {
        if !self.may_have_expiries() {
            return ExpiryStats::default();
        }
        let (mut slots, mut records, mut live) = (Vec::new(), 0, 0);
        for slot in Slot::all() {
            let table = self.slots[slot.as_usize()].lock();
            if table.stats.has_expiries() && table.live_keys_in(database) > 0 {
                slots.push(slot);
                records += table.records.len();
                live += u64::from(table.live_keys_in(database));
            }
        }
        let is_sample = records > RECORDS_MAX;
        let step = if is_sample { slots.len().div_ceil(SLOTS_MAX) } else { 1 };
        let share = if is_sample { RECORDS_MAX / slots.len().div_ceil(step) } else { usize::MAX };
        let mut sample = Sample::default();
        for slot in slots.into_iter().step_by(step) {
            sample.add_slot(&self.slots[slot.as_usize()].lock(), database, share, now);
        }
        sample.estimate(live)
    }
}

impl Sample {
    /// Looks at up to `share` records of a slot.
    fn add_slot(&mut self, table: &SlotTable, database: Database, share: usize, now: UnixMs) {
        for record in table
            .records
            .iter()
            .take(share)
            .filter(|record| record.is_live(now) && Database::of(record.key()) == database)
        {
            self.live += 1;
            if let Some(at) = record.expires_at() {
                self.expiring += 1;
                self.ttl_ms = self.ttl_ms.saturating_add(at.0 - now.0);
            }
        }
    }

    /// Extrapolates the sample to `live` live records.
    fn estimate(&self, live: u64) -> ExpiryStats {
        let scaled = u128::from(self.expiring) * u128::from(live.max(self.live)) / u128::from(self.live.max(1));
        ExpiryStats { keys: u64::try_from(scaled).unwrap_or(live), average_ttl_ms: self.ttl_ms / self.expiring.max(1) }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation, Version};

    use super::*;
    use crate::tests::single_node_store;

    const NOW: UnixMs = UnixMs(1_000_000);

    fn write(store: &LocalKvStore, key: &str, ttl_ms: Option<u64>) {
        let version = Version::new(Hlc(1), NodeNumber(0), Incarnation::new(1));
        let (key, expires_at) = (key.as_bytes(), ttl_ms.map(|ttl_ms| UnixMs(NOW.0 + ttl_ms)));
        let _ = store.write(Slot::of_key(key), Record::new(key, Some(b"v"), expires_at), version, NOW);
    }

    #[test]
    fn few_keys_are_counted_exactly() {
        let store = single_node_store(false);
        assert_eq!(store.expiry_stats(Database::DEFAULT, NOW), ExpiryStats::default());
        for number in 0..3_000 {
            write(&store, &format!("k{number}"), None);
        }
        assert_eq!(store.expiry_stats(Database::DEFAULT, NOW), ExpiryStats::default());
        for number in 0..1_000 {
            write(&store, &format!("x{number}"), Some(1 + number));
        }
        assert_eq!(store.expiry_stats(Database::DEFAULT, NOW), ExpiryStats { keys: 1_000, average_ttl_ms: 500 });
        let later = UnixMs(NOW.0 + 500);
        let left = store.expiry_stats(Database::DEFAULT, later);
        assert!(left.keys >= 500 && left.average_ttl_ms == 250, "{left:?}");
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn many_keys_are_estimated_within_a_tenth_wherever_they_are() {
        for key in [|number: u64| format!("k{number}"), |number: u64| format!("{{tag}}{number}")] {
            let store = single_node_store(false);
            for number in 0..200_000 {
                write(&store, &key(number), (number % 4 == 0).then_some(1_000));
            }
            let ExpiryStats { keys, average_ttl_ms } = store.expiry_stats(Database::DEFAULT, NOW);
            assert!((45_000..=55_000).contains(&keys), "{keys}");
            assert_eq!(average_ttl_ms, 1_000);
        }
    }
}
