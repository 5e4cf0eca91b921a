//! How fast a node copies its next slots.

use std::time::Duration;

use ringkv_peer::ListedRecord;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The speed is measured over one to two such periods.
const PERIOD: Duration = Duration::from_secs(3);

pub(super) fn bytes_of(record: &ListedRecord) -> u64 {
    record.value_bytes.saturating_add(record.key.len()) as u64
}

/// What a node says about its copying.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Speed {
    pub(super) keys_per_second: u64,
    pub(super) bytes_per_second: u64,
    /// Until all slots are copied once, if the remaining ones are as large as the others.
    pub(super) seconds_left: Option<u64>,
}

/// What was copied until some time.
#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    keys: u64,
    bytes: u64,
    slots_left: u64,
}

/// Measures the recent speed.
pub(super) struct Meter {
    latest: Reading,
    /// The readings at the beginning of the last period and of this one.
    periods: [Reading; 2],
}

impl Meter {
    pub(super) fn new(slots: usize, now: Instant) -> Self {
        let latest = Reading { at: now, keys: 0, bytes: 0, slots_left: slots as u64 };
        Self { latest, periods: [latest; 2] }
    }

    pub(super) fn add(&mut self, fetched: &[ListedRecord]) {
        self.latest.keys += fetched.len() as u64;
        self.latest.bytes = fetched.iter().map(bytes_of).fold(self.latest.bytes, u64::saturating_add);
    }

    pub(super) fn speed(&mut self, slots_left: usize, now: Instant) -> Speed {
        (self.latest.at, self.latest.slots_left) = (now, slots_left as u64);
        if now - self.periods[1].at >= PERIOD {
            self.periods = [self.periods[1], self.latest];
        }
        let (from, to) = (self.periods[0], self.latest);
        let millis = u64::try_from((now - from.at).as_millis()).unwrap_or(u64::MAX).max(1);
        let millis_left =
            to.slots_left.saturating_mul(millis).checked_div(from.slots_left.saturating_sub(to.slots_left));
        Speed {
            keys_per_second: (to.keys - from.keys) * 1000 / millis,
            bytes_per_second: (to.bytes - from.bytes).saturating_mul(1000) / millis,
            seconds_left: millis_left.map(|millis| millis.div_ceil(1000)).filter(|&seconds| seconds > 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn records(count: usize, value_bytes: usize) -> Vec<ListedRecord> {
        vec![ListedRecord { value_bytes, ..ListedRecord::default() }; count]
    }

    #[test]
    fn the_speed_is_that_of_the_last_seconds() {
        let now = Instant::now();
        let mut meter = Meter::new(1000, now);
        assert_eq!(meter.speed(1000, now + 60 * SECOND).seconds_left, None);
        meter.add(&records(40, 100));
        let speed = Speed { keys_per_second: 10, bytes_per_second: 1000, seconds_left: Some(36) };
        assert_eq!(meter.speed(900, now + 64 * SECOND), speed);
    }
}
