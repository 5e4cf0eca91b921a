//! How long a client may leave its replies unread: a plain function of the waiting bytes, the limits and the time.

use std::time::Duration;

use ringkv_base::config::OutputLimit;
use tokio::time::Instant;

/// How often the limits are checked again, since they may change while a client stalls.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// So many bytes of requests are read ahead as soon as replies wait. It is below every limit of a query buffer.
const PROMPT_BYTES: usize = 512 << 10;
/// More are read once the client has taken nothing for this long. One that is only slow is slowed down by its socket.
const STALL: Duration = Duration::from_millis(20);

/// A client that has not taken all of its replies at once.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlowReader {
    /// Since when more than the soft limit has been waiting.
    over_limit_since: Option<Instant>,
    /// When the client last took something.
    last_progress: Instant,
    /// When it last sent something.
    last_input: Instant,
}

impl SlowReader {
    pub(super) fn new(now: Instant) -> Self {
        Self { over_limit_since: None, last_progress: now, last_input: now }
    }

    /// Records that the client has taken something.
    pub(super) fn progressed(&mut self, now: Instant) {
        self.last_progress = now;
    }

    /// Records that the client has sent something, so it is not idle.
    pub(super) fn sent(&mut self, now: Instant) {
        self.last_input = now;
    }

    /// How long to wait before more is read of a client of which so many bytes were `read_ahead`, if at all.
    pub(super) fn pause_before_reading(&self, read_ahead: usize, now: Instant) -> Option<Duration> {
        let stalled_at = self.last_progress + STALL;
        (read_ahead >= PROMPT_BYTES && now < stalled_at).then(|| stalled_at - now)
    }

    /// How long to wait for the client, which has `waiting` bytes to take; `None` if it has exceeded a limit.
    pub(super) fn time_left(
        &mut self,
        waiting: usize,
        limit: OutputLimit,
        idle: Option<Duration>,
        now: Instant,
    ) -> Option<Duration> {
        let waiting = waiting as u64;
        if limit.hard_bytes > 0 && waiting >= limit.hard_bytes {
            return None;
        }
        let is_over = limit.soft_bytes > 0 && waiting >= limit.soft_bytes;
        self.over_limit_since = is_over.then(|| self.over_limit_since.unwrap_or(now));
        // A time that the clock cannot represent never comes.
        let soft = self.over_limit_since.and_then(|since| since.checked_add(Duration::from_secs(limit.soft_seconds)));
        let idle = idle.and_then(|idle| self.last_progress.max(self.last_input).checked_add(idle));
        let end = soft.into_iter().chain(idle).min();
        let rest = end.map_or(RECHECK_INTERVAL, |end| end.saturating_duration_since(now).min(RECHECK_INTERVAL));
        (end.is_none_or(|end| end > now)).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: OutputLimit = OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 };

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[tokio::test(start_paused = true)]
    async fn without_limits_a_client_is_waited_for_for_ever() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        assert_eq!(slow_reader.time_left(usize::MAX, NONE, None, began + seconds(1_000_000)), Some(RECHECK_INTERVAL));
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_hard_limit_it_is_closed_at_once() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        let limit = OutputLimit { hard_bytes: 100, ..NONE };
        assert_eq!(slow_reader.time_left(99, limit, None, began), Some(RECHECK_INTERVAL));
        assert_eq!(slow_reader.time_left(100, limit, None, began), None);
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_soft_limit_it_is_closed_if_that_lasts() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        let limit = OutputLimit { soft_bytes: 10, soft_seconds: 5, ..NONE };
        assert!(slow_reader.time_left(10, limit, None, began).is_some());
        assert!(slow_reader.time_left(10, limit, None, began + seconds(4)).is_some());
        assert!(slow_reader.time_left(9, limit, None, began + seconds(5)).is_some(), "it has come below");
        assert!(slow_reader.time_left(10, limit, None, began + seconds(9)).is_some(), "it starts anew");
        assert_eq!(slow_reader.time_left(10, limit, None, began + seconds(14)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn limits_beyond_what_the_clock_can_tell_are_none() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        let limit = OutputLimit { soft_bytes: 1, soft_seconds: u64::MAX, ..NONE };
        assert_eq!(
            slow_reader.time_left(5, limit, Some(Duration::MAX), began + seconds(1_000_000)),
            Some(RECHECK_INTERVAL)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn much_is_read_ahead_only_of_one_that_takes_nothing() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        assert_eq!(slow_reader.pause_before_reading(0, began), None);
        assert_eq!(slow_reader.pause_before_reading(PROMPT_BYTES, began + STALL), None);
        slow_reader.progressed(began + STALL);
        assert_eq!(slow_reader.pause_before_reading(PROMPT_BYTES, began + STALL), Some(STALL));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_takes_nothing_is_idle_and_one_that_takes_little_is_not() {
        let began = Instant::now();
        let mut slow_reader = SlowReader::new(began);
        slow_reader.progressed(began + seconds(3));
        assert!(slow_reader.time_left(1, NONE, Some(seconds(5)), began + seconds(7)).is_some());
        assert_eq!(slow_reader.time_left(1, NONE, Some(seconds(5)), began + seconds(8)), None);
    }
}
