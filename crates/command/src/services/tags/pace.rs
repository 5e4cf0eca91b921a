//! How many keys a transaction moves.
//!
//! A transaction that outlasts its timeouts has to be settled, which takes still longer, and all nodes move keys at once. On a busy
//! machine, large ones would therefore never end. So a node begins with small ones, and sizes each by the time that the last has taken.

use std::time::Duration;

use ringkv_cluster::node::membership::{MOVE_GROWTH_MAX, MOVE_KEYS_FIRST, MOVE_KEYS_MAX};

/// Transactions should take this fraction of `request_timeout`.
const TIMEOUT_DIVISOR: u32 = 4;
/// Between distant nodes even the smallest one takes longer. Then they may take so many times as long as the quickest.
const QUICKEST_FACTOR: u32 = 2;

pub(super) struct Pace {
    keys: usize,
    quickest: Duration,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { keys: MOVE_KEYS_FIRST, quickest: Duration::MAX }
    }

    /// The most keys of the next transactions.
    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn note_success(&mut self, taken: Duration, request_timeout: Duration) {
        self.quickest = self.quickest.min(taken);
        let target = (request_timeout / TIMEOUT_DIVISOR).max(self.quickest * QUICKEST_FACTOR);
        let fitting = self.keys as u128 * target.as_micros() / taken.as_micros().max(1);
        let most = MOVE_KEYS_MAX.min(self.keys * MOVE_GROWTH_MAX);
        self.keys = usize::try_from(fitting).unwrap_or(most).clamp(1, most);
    }

    pub(super) fn note_failure(&mut self) {
        self.keys = self.keys.div_ceil(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the first transactions, if each takes a fixed time and some more for each key.
    fn sizes(fixed_ms: u64, micros_per_key: u64) -> Vec<usize> {
        let mut pace = Pace::new();
        let next = |_| {
            let keys = pace.keys();
            let taken = Duration::from_millis(fixed_ms) + Duration::from_micros(micros_per_key * keys as u64);
            pace.note_success(taken, Duration::from_secs(1));
            keys
        };
        (0..7).map(next).collect()
    }

    #[test]
    fn transactions_grow_as_far_as_they_stay_quick() {
        assert_eq!(sizes(1, 100), [8, 32, 128, 256, 256, 256, 256]);
        assert_eq!(sizes(0, 10_000), [8, 25, 25, 25, 25, 25, 25]);
    }

    #[test]
    fn a_long_distance_does_not_keep_them_small() {
        assert_eq!(sizes(600, 0), [8, 16, 32, 64, 128, 256, 256]);
    }
}
