//! The replies of TIME during one computation of a proposal, for the next one.
//!
//! A script that names a key after the time would need another key in each run, and never have all that it needs. So a
//! computation that only has to confirm such keys gets the times of the one before it.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The most readings that are kept. Later ones are new in each computation.
const READINGS_MAX: usize = 1024;

/// Times in microseconds, in the order in which they were read.
#[derive(Default)]
pub struct TimeReadings(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    to_repeat: VecDeque<u64>,
    given: VecDeque<u64>,
}

impl TimeReadings {
    /// The next reading: one that is repeated, or else what `read` returns.
    pub fn next_or(&self, read: impl FnOnce() -> u64) -> u64 {
        let mut readings = self.0.lock();
        let micros = readings.to_repeat.pop_front().unwrap_or_else(read);
        if readings.given.len() < READINGS_MAX {
            readings.given.push_back(micros);
        }
        micros
    }

    /// Begins a computation, which gets the readings of the last one if it `is_repeated`.
    pub(in crate::coordinator::update) fn begin(&mut self, is_repeated: bool) {
        let readings = self.0.get_mut();
        readings.to_repeat = std::mem::take(&mut readings.given);
        if !is_repeated {
            readings.to_repeat.clear();
        }
    }
}
