//! The counts of the values that this process has counted lately, so that PFCOUNT repeats no pass over the registers.
//!
//! A count is found by a hash of the whole value, which takes a small part of the time of counting. So nothing has to be
//! told of changes, and a value within a transaction, which has no version yet, is treated like any other. The hash has
//! 64 bits and a random seed.

use std::hash::BuildHasher;
use std::sync::LazyLock;

use foldhash::quality::RandomState;
use parking_lot::Mutex;

/// How many counts are kept. A new one replaces the one that had its place.
const PLACES: usize = 4096;

pub(super) static RECENT: LazyLock<RecentCounts> = LazyLock::new(RecentCounts::new);

/// Counts, by the hashes of their values.
pub(super) struct RecentCounts {
    hasher: RandomState,
    places: Vec<Mutex<Option<KeptCount>>>,
}

#[derive(Clone, Copy)]
struct KeptCount {
    hash: u64,
    count: u64,
}

impl RecentCounts {
    fn new() -> Self {
        Self { hasher: RandomState::default(), places: (0..PLACES).map(|_| Mutex::default()).collect() }
    }

    /// The count of `value`: the one that is kept, or else the result of `count`.
    pub(super) fn get_or<E>(&self, value: &[u8], count: impl FnOnce() -> Result<u64, E>) -> Result<u64, E> {
        let hash = self.hasher.hash_one(value);
        let place = &self.places[usize::try_from(hash % PLACES as u64).unwrap_or_default()];
        if let Some(kept) = place.lock().filter(|kept| kept.hash == hash) {
            return Ok(kept.count);
        }
        let count = count()?;
        *place.lock() = Some(KeptCount { hash, count });
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_counted_once_and_again_after_any_change() {
        let (counts, mut value) = (RecentCounts::new(), vec![0_u8; 12_304]);
        assert_eq!(counts.get_or(&value, || Err("corrupt")), Err("corrupt"));
        for (count, position) in (0..).zip((0..value.len()).step_by(7)) {
            value[position] ^= 1;
            assert_eq!(counts.get_or(&value, || Ok::<_, &str>(count)), Ok(count));
            assert_eq!(counts.get_or(&value, || Err("counted twice")), Ok(count));
        }
    }
}
