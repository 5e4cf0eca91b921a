//! Limits how fast work in the background goes, so that clients do not starve.

use std::time::Duration;

use tokio::time::Instant;

const MICROS: u128 = 1_000_000;

/// A token bucket whose rate may change at any time. Rates are in bytes a second.
#[derive(Debug)]
pub struct RateLimiter {
    /// What was used and is not paid for yet, in millionths of a byte.
    debt: u128,
    paid_at: Instant,
    /// After a rest, so much time's worth may be used at once.
    burst: Duration,
}

impl RateLimiter {
    /// A limiter that lets up to `burst` of unused time be spent at once after a pause.
    #[must_use]
    pub fn new(burst: Duration, now: Instant) -> Self {
        Self { debt: 0, paid_at: now, burst }
    }

    /// Counts bytes as used at the time of the last [`Self::delay`].
    pub fn add(&mut self, bytes: u64) {
        self.debt += u128::from(bytes) * MICROS;
    }

    /// How long to wait before more is used.
    pub fn delay(&mut self, rate: u64, now: Instant) -> Duration {
        let (rate, elapsed) = (u128::from(rate.max(1)), now - std::mem::replace(&mut self.paid_at, now));
        self.debt = self.debt.saturating_sub(rate * elapsed.as_micros());
        Duration::from_micros((self.debt / rate).try_into().unwrap_or(u64::MAX)).saturating_sub(self.burst)
    }

    /// Counts bytes as used now, and returns the delay.
    pub fn spend(&mut self, bytes: u64, rate: u64, now: Instant) -> Duration {
        self.delay(rate, now);
        self.add(bytes);
        self.delay(rate, now)
    }

    /// Counts as many of these sizes as make one burst, and at least one. Returns their number.
    pub fn take_burst(&mut self, sizes: impl Iterator<Item = u64>, rate: u64) -> usize {
        let limit = self.debt + u128::from(rate) * self.burst.as_micros();
        let mut count = 0;
        for bytes in sizes {
            self.add(bytes);
            count += 1;
            if self.debt >= limit {
                break;
            }
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const BURST: Duration = Duration::from_millis(100);

    #[test]
    fn a_rest_earns_one_burst_and_no_more() {
        let start = Instant::now();
        let mut limiter = RateLimiter::new(BURST, start);
        assert_eq!(limiter.spend(100, 1000, start + 10 * SECOND), Duration::ZERO);
        assert_eq!(limiter.spend(1100, 1000, start + 20 * SECOND), SECOND);
    }

    #[test]
    fn in_the_long_run_the_rate_is_never_exceeded() {
        let start = Instant::now();
        let (mut limiter, mut now) = (RateLimiter::new(BURST, start), start);
        for _ in 0..1000 {
            now += limiter.spend(1000, 100_000, now);
        }
        assert_eq!(now - start + BURST, 10 * SECOND);
    }

    #[test]
    fn a_higher_rate_shortens_a_wait_that_has_begun() {
        let now = Instant::now();
        let mut limiter = RateLimiter::new(BURST, now);
        assert_eq!(limiter.take_burst([100_000; 5].into_iter(), 1000), 1);
        assert_eq!(limiter.delay(1000, now + 10 * SECOND) + BURST, 90 * SECOND);
        assert_eq!(limiter.delay(90_000, now + 10 * SECOND) + BURST, SECOND);
        assert_eq!(limiter.take_burst([5; 500].into_iter(), 1000), 20);
        assert_eq!(limiter.take_burst([5; 3].into_iter(), 1000), 3);
    }
}
