//! The wall clock, read here and nowhere else.
//!
//! Functions that decide by the time take `now` as an argument; this file is where it comes from. Tests give each node a
//! simulated clock over tokio's (pausable) time, and set it. A node reads its machine's clock through [`AgreedClock`].

mod agreed;
mod clock_step;

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

pub use agreed::{AgreedClock, majority_time};
pub use clock_step::LastClockStep;

/// For how long [`WallClock::now_at`] does not read the machine's clock again; a change of it is noticed this much later.
const REREAD_AFTER: Duration = Duration::from_millis(10);

/// A clock that cannot be set and runs while the machine is suspended. Only Linux's `Monotonic` stops meanwhile.
#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

thread_local! {
    /// When this thread last read the machine's clock for [`WallClock::now_at`], and what it showed, in microseconds.
    static LAST_READ: Cell<Option<(Instant, u64)>> = const { Cell::new(None) };
}

/// A point in time: milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// This point moved into the future by `duration`, saturating at the end of time.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Where the wall clock's reading comes from.
#[derive(Clone, Debug)]
pub enum WallClock {
    /// The machine's clock.
    System,
    /// The clock of a simulated machine.
    Simulated(SimulatedClock),
    /// The machine's clock, unless most nodes agree that it is wrong.
    Agreed(Arc<AgreedClock>),
}

/// The clock of a simulated machine: it advances with tokio's time and can be set while nodes run. Clones are the same clock.
#[derive(Clone, Debug)]
pub struct SimulatedClock {
    /// What it shows, or would have shown, at `origin`.
    epoch: Arc<AtomicU64>,
    origin: Instant,
    /// For how many microseconds the machine was suspended. Tokio's time does not advance meanwhile.
    suspended: Arc<AtomicU64>,
}

impl SimulatedClock {
    /// A clock that shows `epoch` at the instant `origin`.
    #[must_use]
    pub fn new(epoch: UnixMs, origin: Instant) -> Self {
        Self { epoch: Arc::new(AtomicU64::new(epoch.0)), origin, suspended: Arc::default() }
    }

    /// Sets the clock, and all its clones, to what it would show now if it had shown `epoch` at its origin.
    pub fn set(&self, epoch: UnixMs) {
        self.epoch.store(epoch.0, Ordering::Relaxed);
    }

    /// Simulates a suspend: this clock advances by `duration`, the monotonic clock does not.
    #[cfg(test)]
    pub(crate) fn suspend(&self, duration: Duration) {
        self.suspended.fetch_add(micros(duration), Ordering::Relaxed);
    }

    fn micros_at(&self, instant: Instant) -> u64 {
        self.epoch.load(Ordering::Relaxed).saturating_mul(1000).saturating_add(self.since_origin(instant))
    }

    /// The time since the origin, suspends included.
    fn since_origin(&self, instant: Instant) -> u64 {
        let awake = micros(instant.saturating_duration_since(self.origin));
        awake.saturating_add(self.suspended.load(Ordering::Relaxed))
    }
}

impl WallClock {
    /// The present reading in microseconds. A machine's clock set before 1970 reads as 0.
    #[must_use]
    #[allow(clippy::disallowed_methods)] // the one place
    pub fn now_micros(&self) -> u64 {
        match self {
            Self::System => micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
            Self::Simulated(_) | Self::Agreed(_) => self.micros_at(Instant::now()),
        }
    }

    /// As [`Self::now_micros`], but never computed from an earlier reading, which may be late by a switch of threads.
    #[must_use]
    pub fn exact_micros(&self) -> u64 {
        if self.simulated().is_some() { self.now_micros() } else { self.reread_micros() }
    }

    /// The present reading.
    #[must_use]
    pub fn now(&self) -> UnixMs {
        UnixMs(self.now_micros() / 1000)
    }

    /// What the machine's clock shows, right or wrong.
    #[must_use]
    pub fn system_now(&self) -> UnixMs {
        match self {
            Self::System | Self::Simulated(_) => self.now(),
            Self::Agreed(agreed) => agreed.system_now(),
        }
    }

    /// The reading at `instant`, which must be the present. For callers that read the time once per batch and already have
    /// the monotonic time: reading the wall clock as well would take longer than much of the batch.
    #[must_use]
    #[inline]
    pub fn now_at(&self, instant: Instant) -> UnixMs {
        UnixMs(self.micros_at(instant) / 1000)
    }

    #[inline]
    fn micros_at(&self, instant: Instant) -> u64 {
        if let Some(simulated) = self.simulated() {
            return self.corrected(simulated.micros_at(instant), instant);
        }
        let last = LAST_READ.get().map(|(at, micros)| (instant.saturating_duration_since(at), micros));
        match last {
            Some((since, micros)) if since < REREAD_AFTER => micros + u64::from(since.subsec_micros()),
            _ => self.reread_micros(),
        }
    }

    #[cold]
    fn reread_micros(&self) -> u64 {
        // Read in immediate succession: any time in between is an error until the next reading.
        let (machine, at) = (Self::System.now_micros(), Instant::now());
        let micros = self.corrected(machine, at);
        LAST_READ.set(Some((at, micros)));
        micros
    }

    /// The time to use when the machine's clock shows `machine`, in microseconds.
    fn corrected(&self, machine: u64, at: Instant) -> u64 {
        match self {
            Self::System | Self::Simulated(_) => machine,
            Self::Agreed(agreed) => agreed.corrected(machine, at),
        }
    }

    #[inline]
    fn simulated(&self) -> Option<&SimulatedClock> {
        match self {
            Self::System => None,
            Self::Simulated(clock) => Some(clock),
            Self::Agreed(agreed) => agreed.simulated(),
        }
    }
}

/// The time since the machine has started, suspends included.
fn since_boot() -> u64 {
    micros(Duration::try_from(clock_gettime(SINCE_BOOT)).unwrap_or_default())
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn now_at_adds_elapsed_time_to_the_last_reading() {
        let wall = WallClock::System;
        let long_ago = Instant::now();
        std::thread::sleep(Duration::from_millis(1));
        let read = wall.micros_at(long_ago);
        let (first, _) = LAST_READ.get().expect("it was read");
        assert!(first >= long_ago + Duration::from_millis(1), "who asks late gets no clock that is ahead");
        for millis in [0, 1, 9] {
            assert_eq!(wall.micros_at(first + Duration::from_millis(millis)), read + millis * 1000);
        }
        let now = Instant::now();
        assert!(wall.now_at(now).0.abs_diff(wall.now().0) <= 20);
        // The last reading is too old by then, so the clock is read again.
        let read_again = wall.micros_at(first + REREAD_AFTER);
        assert!(
            read_again.abs_diff(wall.now_micros()) < 1_000_000 && LAST_READ.get().is_some_and(|(at, _)| at > first)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_simulated_clock_is_read_at_the_instant() {
        let origin = Instant::now();
        let wall = WallClock::Simulated(SimulatedClock::new(UnixMs(5000), origin));
        tokio::time::advance(Duration::from_millis(7)).await;
        assert_eq!((wall.now_at(Instant::now()), wall.now()), (UnixMs(5007), UnixMs(5007)));
        assert_eq!(wall.now_at(origin + Duration::from_millis(3)), UnixMs(5003));
    }
}
