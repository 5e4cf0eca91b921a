//! Commands and bytes per second: the mean over the last samples, which are taken ten times a second as in Redis.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;

use super::Statistics;

/// Samples that the mean is taken over.
const SAMPLES: usize = 16;

/// The rates of all counters that are sampled.
#[derive(Debug, Default)]
pub struct OpsPerSecond(Mutex<Rates>);

/// The rate of each counter that is sampled.
#[derive(Debug, Default)]
struct Rates {
    commands: Rate,
    input_bytes: Rate,
    output_bytes: Rate,
}

impl OpsPerSecond {
    /// Time between two calls of [`OpsPerSecond::sample`].
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// Samples the counters, `elapsed` after the last sample.
    pub fn sample(&self, statistics: &Statistics, elapsed: Duration) {
        let mut rates = self.0.lock();
        rates.commands.sample(statistics.commands.load(Ordering::Relaxed), elapsed);
        rates.input_bytes.sample(statistics.input_bytes.load(Ordering::Relaxed), elapsed);
        rates.output_bytes.sample(statistics.output_bytes.load(Ordering::Relaxed), elapsed);
    }

    /// Commands, bytes received and bytes sent, per second.
    pub(crate) fn per_second(&self) -> [u64; 3] {
        let rates = self.0.lock();
        [&rates.commands, &rates.input_bytes, &rates.output_bytes].map(Rate::per_second)
    }

    /// Forgets all samples.
    pub(super) fn reset(&self) {
        *self.0.lock() = Rates::default();
    }
}

/// The rate of one counter.
#[derive(Debug, Default)]
pub(crate) struct Rate {
    last: u64,
    samples: [u64; SAMPLES],
    next: usize,
}

impl Rate {
    /// Samples the counter, `elapsed` after the last sample. A counter that went down was reset and adds nothing.
    pub(crate) fn sample(&mut self, counter: u64, elapsed: Duration) {
        let grown = u128::from(counter.saturating_sub(self.last));
        let per_second = (grown * 1000).checked_div(elapsed.as_millis()).unwrap_or(0);
        self.samples[self.next] = u64::try_from(per_second).unwrap_or(u64::MAX);
        self.next = (self.next + 1) % SAMPLES;
        self.last = counter;
    }

    /// The mean of the samples.
    pub(crate) fn per_second(&self) -> u64 {
        self.samples.iter().fold(0, |sum: u64, sample| sum.saturating_add(*sample)) / SAMPLES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_the_mean_over_the_last_samples() {
        let mut rate = Rate::default();
        let mut counter = 0;
        for _ in 0..SAMPLES {
            counter += 160;
            rate.sample(counter, Duration::from_millis(100));
        }
        assert_eq!(rate.per_second(), 1600);
        rate.sample(counter, Duration::from_millis(100));
        assert_eq!(rate.per_second(), 1500);
    }

    #[test]
    fn a_reset_counter_and_a_stopped_clock_add_nothing() {
        let mut rate = Rate::default();
        rate.sample(1000, Duration::from_secs(1));
        rate.sample(10, Duration::from_secs(1));
        rate.sample(5000, Duration::ZERO);
        assert_eq!(rate.per_second(), 1000 / SAMPLES as u64);
    }
}
