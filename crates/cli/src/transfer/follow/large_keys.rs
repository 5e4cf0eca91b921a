//! A key is copied whole after each change. So a large one rests between two copies, and the other keys do not lag behind it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A key rests for a second for each so many bytes, but not for longer than [`REST_MAX`].
const BYTES_PER_SECOND: u32 = 2 << 20;
const REST_MAX: Duration = Duration::from_secs(30);
/// The rest of a smaller key would be over before the next pass.
const LARGE_BYTES: usize = 256 << 10;

/// The large keys that were copied lately.
#[derive(Default)]
pub(super) struct LargeKeys(HashMap<Vec<u8>, Rest>);

struct Rest {
    until: Instant,
    /// If the key has changed: the time before which the target has all its writes.
    complete_at: Option<Instant>,
}

impl LargeKeys {
    pub(super) fn note_copy(&mut self, key: &[u8], bytes: usize, now: Instant) {
        if bytes >= LARGE_BYTES {
            let rest = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND;
            self.0.insert(key.to_vec(), Rest { until: now + rest.min(REST_MAX), complete_at: None });
        }
    }

    /// Whether a key that has changed since `complete_at` has to wait. Then [`Self::take_rested`] returns it later.
    pub(super) fn holds_back(&mut self, key: &[u8], complete_at: Instant) -> bool {
        self.0.get_mut(key).map(|rest| rest.complete_at.get_or_insert(complete_at)).is_some()
    }

    /// Ends the rests that are over at this time, or all. Returns those of their keys that have changed.
    pub(super) fn take_rested(&mut self, now: Option<Instant>) -> impl Iterator<Item = Vec<u8>> {
        let ended = self.0.extract_if(move |_, rest| now.is_none_or(|now| rest.until <= now));
        ended.filter_map(|(key, rest)| rest.complete_at.map(|_| key))
    }

    /// The time before which the target has all writes of the keys that wait, if any does.
    pub(super) fn complete_at(&self) -> Option<Instant> {
        self.0.values().filter_map(|rest| rest.complete_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_key_waits_by_its_size_and_counts_for_the_lag_meanwhile() {
        let (mut keys, start) = (LargeKeys::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (key, bytes) in [("small", 100), ("large", 20 << 20), ("huge", 500 << 20), ("unchanged", 1 << 20)] {
            keys.note_copy(key.as_bytes(), bytes, start);
        }
        let changes = [("small", 0), ("large", 1), ("large", 2), ("huge", 3)];
        assert_eq!(changes.map(|(key, since)| keys.holds_back(key.as_bytes(), at(since))), [false, true, true, true]);
        assert_eq!((keys.take_rested(Some(at(9))).count(), keys.complete_at()), (0, Some(at(1))));
        assert_eq!(keys.take_rested(Some(at(10))).collect::<Vec<_>>(), [b"large"]);
        assert_eq!(keys.complete_at(), Some(at(3)));
        assert_eq!(keys.take_rested(None).collect::<Vec<_>>(), [b"huge"]);
    }
}
