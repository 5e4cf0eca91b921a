//! Limits how fast a node copies from its peers, so that clients do not starve.

use std::time::Duration;

/// Bytes per second: enough for a million small records in well under a minute, and a fraction of what a link carries.
const BYTES_PER_SECOND: u32 = 32 << 20;
/// Records per second.
const RECORDS_PER_SECOND: u32 = 100_000;
/// How much may be used at once after a pause.
const BURST: Duration = Duration::from_millis(100);

/// A budget that refills with time. Times are durations since some fixed moment.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// The budget is used up until then.
    spent_until: Duration,
}

impl RateLimiter {
    /// Uses the budget for `records` of `bytes` in total. Returns until when to wait, if it is used up.
    pub(super) fn spend(&mut self, records: usize, bytes: usize, now: Duration) -> Option<Duration> {
        let price = cost(records, RECORDS_PER_SECOND).max(cost(bytes, BYTES_PER_SECOND));
        self.spent_until = self.spent_until.max(now.saturating_sub(BURST)) + price;
        (self.spent_until > now).then_some(self.spent_until)
    }
}

fn cost(count: usize, per_second: u32) -> Duration {
    Duration::from_secs(count as u64) / per_second
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn small_amounts_after_a_rest_are_free() {
        let mut limiter = RateLimiter::default();
        assert_eq!(limiter.spend(1000, 10_000, 10 * SECOND), None);
        assert_eq!(limiter.spend(1000, 10_000, 11 * SECOND), None);
    }

    #[test]
    fn in_the_long_run_the_rate_is_never_exceeded() {
        let (mut limiter, mut now) = (RateLimiter::default(), 10 * SECOND);
        for _ in 0..1000 {
            now = limiter.spend(1000, 0, now).unwrap_or(now);
        }
        assert_eq!(now.as_secs(), 19, "a million records, but for a burst");
        for _ in 0..64 {
            now = limiter.spend(1, 1 << 20, now).unwrap_or(now);
        }
        assert_eq!(now.as_secs(), 21, "64 MiB");
    }
}
