//! The ticks in which a link counts its timeouts. Their length follows `request_timeout_ms`, which may be set.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// A longer tick is divided into steps, so that a new length counts within this time.
const STEP_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Ticker {
    length: Duration,
    steps: Interval,
    steps_per_tick: u32,
    steps_taken: u32,
}

impl Ticker {
    pub(crate) fn new(length: Duration) -> Self {
        let steps_per_tick = u32::try_from(length.as_micros().div_ceil(STEP_MAX.as_micros())).unwrap_or(u32::MAX);
        let step = length / steps_per_tick;
        let mut steps = interval_at(Instant::now() + step, step);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { length, steps, steps_per_tick, steps_taken: 0 }
    }

    /// Waits for the next tick, whose `length` may change meanwhile. No tick is lost if the future is dropped.
    pub(crate) async fn tick(&mut self, length: impl Fn() -> Duration) {
        while self.steps_taken < self.steps_per_tick {
            self.steps.tick().await;
            self.steps_taken += 1;
            if length() != self.length {
                *self = Self::new(length());
            }
        }
        self.steps_taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_tick_ends_soon_after_it_was_shortened() {
        let (long, short, began) = (Duration::from_mins(1), Duration::from_millis(10), Instant::now());
        let mut ticker = Ticker::new(long);
        ticker.tick(|| long).await;
        assert_eq!(began.elapsed(), long);
        ticker.tick(|| short).await;
        assert_eq!(began.elapsed(), long + STEP_MAX + short);
    }
}
