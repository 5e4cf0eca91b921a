//! Ages, by a clock that may be set.
//!
//! Many things in a store last for a limited time and record by the node's clock when they began. If that clock is set ahead, all
//! of them seem old at once; if it is set back, some seem not to have begun. So code that must be sure of an age counts from the
//! clock's last step, if the thing began before it: the true age is then larger, never smaller. Small steps are not noticed, so
//! the code also waits for as long as they can add up to.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::UnixMs;

/// How far ahead of `now` a recorded time may lie. Threads read the clock at different moments, so a time within this limit has
/// just been recorded; one beyond it dates from before the clock was set back.
const READ_SKEW_MS: u64 = 60_000;

/// The last step of a node's clock. Clones share it; the default is for a clock that is never set.
#[derive(Clone, Debug, Default)]
pub struct LastClockStep {
    /// What the clock showed when it was set last.
    time: Arc<AtomicU64>,
    /// By how many milliseconds unnoticed steps may lengthen the time between two readings.
    margin_ms: u64,
}

impl LastClockStep {
    /// For a clock whose steps of up to `ms` milliseconds, either way, are not noticed.
    pub(super) fn with_threshold(ms: u64) -> Self {
        // One reading may be early by `ms`, the other late.
        Self { time: Arc::default(), margin_ms: 2 * ms }
    }

    /// Records that the clock was set and now shows `now`.
    pub(super) fn record(&self, now: UnixMs) {
        self.time.store(now.0, Ordering::Release);
    }

    /// What the clock showed when it was set last.
    #[must_use]
    pub fn time(&self) -> UnixMs {
        UnixMs(self.time.load(Ordering::Acquire))
    }

    /// The latest possible beginning of something that is noted to have begun at `noted`.
    #[must_use]
    pub fn started_at(&self, noted: UnixMs, now: UnixMs) -> UnixMs {
        let since = self.time();
        if noted < since || noted.0 > now.0.saturating_add(READ_SKEW_MS) { since } else { noted }
    }

    /// The least age in milliseconds, apart from unnoticed steps, of something that is noted to have begun at `noted`.
    #[must_use]
    pub fn age_ms(&self, noted: UnixMs, now: UnixMs) -> u64 {
        now.0.saturating_sub(self.started_at(noted, now).0)
    }

    /// The age, by [`Self::age_ms`], at which something is certainly `ms` milliseconds old.
    #[must_use]
    pub fn with_margin(&self, ms: u64) -> u64 {
        ms.saturating_add(self.margin_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const T: u64 = 1_700_000_000_000;

    fn age_ms(last_step: &LastClockStep, noted: u64, now: u64) -> u64 {
        last_step.age_ms(UnixMs(noted), UnixMs(now))
    }

    #[test]
    fn without_steps_ages_are_differences() {
        let last_step = LastClockStep::default();
        assert_eq!([T - 5, T, T + 5].map(|noted| age_ms(&last_step, noted, T)), [5, 0, 0]);
    }

    #[test]
    fn a_clock_step_makes_nothing_older() {
        let last_step = LastClockStep::default();
        last_step.record(UnixMs(T + HOUR_MS));
        assert_eq!(age_ms(&last_step, T, T + HOUR_MS + 7), 7);
        assert_eq!(age_ms(&last_step, T + HOUR_MS + 3, T + HOUR_MS + 7), 4);
        last_step.record(UnixMs(T + 10));
        assert_eq!(age_ms(&last_step, T + HOUR_MS + 3, T + 17), 7, "set back: it is not from the future");
        assert_eq!(age_ms(&last_step, T + 12, T + 17), 5);
    }
}
