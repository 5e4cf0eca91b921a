//! Measures how long some work has taken, without counting the time for which its thread was preempted.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// Reading a thread's processor time is a system call, so work that ends within this time is measured by the clock alone.
const CLOCK_TIME_MAX: Duration = Duration::from_millis(1);

thread_local! {
/// How long this thread has been blocked within [`count_as_work`].
static BLOCKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Makes a call that blocks, whose time then counts as processor time. Its thread serves nobody else meanwhile, either.
pub fn count_as_work<T>(call: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = call();
    BLOCKED.set(BLOCKED.get() + began.elapsed());
    result
}

/// Which time a stopwatch counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Counted {
    /// All that passes.
    Elapsed,
    /// That for which a processor works for the thread.
    Processor,
}

/// A stopwatch for work on one thread.
#[derive(Clone, Debug)]
pub struct Stopwatch {
    began: Instant,
    counted: Counted,
    /// The thread's processor time when [`CLOCK_TIME_MAX`] was first found to have passed.
    first_reading: Cell<Option<Duration>>,
}

impl Stopwatch {
    /// Starts measuring now. `counted` selects which time counts.
    #[must_use]
    pub fn start(counted: Counted) -> Self {
        Self { began: Instant::now(), counted, first_reading: Cell::new(None) }
    }

    /// The time so far. Of processor time, it misses what the one step has taken during which the first millisecond ended.
    #[inline]
    pub fn time(&self) -> Duration {
        self.time_by(self.began.elapsed(), || {
            Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default() + BLOCKED.get()
        })
    }

    #[inline]
    fn time_by(&self, elapsed: Duration, read_processor_time: impl FnOnce() -> Duration) -> Duration {
        if elapsed <= CLOCK_TIME_MAX || self.counted == Counted::Elapsed {
            return elapsed;
        }
        let reading = read_processor_time();
        let first = self.first_reading.get().unwrap_or(reading);
        self.first_reading.set(Some(first));
        CLOCK_TIME_MAX + reading.saturating_sub(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_thread_counts_only_as_elapsed_time() {
        let millis = Duration::from_millis;
        let times = |counted| {
            let stopwatch = Stopwatch::start(counted);
            [(1, 70), (50, 71), (90, 73)].map(|(elapsed, used)| stopwatch.time_by(millis(elapsed), || millis(used)))
        };
        assert_eq!(times(Counted::Processor), [1, 1, 3].map(millis));
        assert_eq!(times(Counted::Elapsed), [1, 50, 90].map(millis));
    }
}
