//! The hybrid logical clock of one node.
//!
//! The clock follows the wall clock, never runs backwards, and moves up to every version that the node sees, so the node's next
//! write outranks all that it has seen, whatever its wall clock shows. Once a wall clock was ahead, all hybrid clocks stay ahead
//! until real time catches up. That is harmless: a version orders writes and does not tell the time. So the clock follows
//! versions up to where they would run out. That limit moves on with the time, so a version at it blocks writes for no longer
//! than clocks are apart.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::mutation::{Mutation, is_on};
use crate::time::UnixMs;
use crate::version::Hlc;

/// How far ahead of the wall clock a version may lie: some 4460 years. No clock has ever been further ahead, since Linux accepts
/// no time beyond the year 2262, so a version beyond the limit is not one of ours. Versions have room for twice as much.
const AHEAD_MS_MAX: u64 = 1 << 47;

/// How far TIME may be ahead of the wall clock in order to rise. Beyond that some clock is or was wrong, and TIME tells
/// the time.
const TIME_LEAD_MICROS_MAX: u64 = 1_000_000;

/// The latest time that a version or an incarnation may hold at `now`.
#[must_use]
pub fn latest_possible(now: UnixMs) -> UnixMs {
    UnixMs(now.0.saturating_add(AHEAD_MS_MAX))
}

/// A version was refused because it lies too far ahead. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the write's clock {theirs} is {} ms ahead of this node's clock {ours}, which no clock can have shown",
    theirs.0.saturating_sub(ours.0)
)]
pub struct ClockDrift {
    /// The wall-clock part of the refused version.
    pub(crate) theirs: UnixMs,
    /// This node's wall clock.
    pub(crate) ours: UnixMs,
}

/// A node's hybrid logical clock; shared by all its sessions.
#[derive(Debug, Default)]
pub struct HybridClock {
    /// The largest reading ever issued or observed. Only grows; a reading at or below it is never issued again.
    last: AtomicU64,
    /// The last reply of TIME, in microseconds.
    last_micros: AtomicU64,
}

impl HybridClock {
    /// A reading larger than every one issued or observed before and not behind the wall clock `now`.
    pub fn tick(&self, now: UnixMs) -> Hlc {
        self.tick_above(Hlc::default(), now)
    }

    /// Like [`Self::tick`], but also above `seen`, which this node's own store holds and so accepted within the limit.
    pub fn tick_above(&self, seen: Hlc, now: UnixMs) -> Hlc {
        let floor = seen.next().max(Hlc::first_of(now));
        let above = |last| Hlc(last).next().max(floor);
        let step = |last| Some(above(last).0);
        let last = self.last.fetch_update(Ordering::AcqRel, Ordering::Acquire, step).unwrap_or_else(|last| last);
        above(last)
    }

    /// The time for TIME, in microseconds: what `wall` reads, but at least `step` later than the last such time and than
    /// every version seen. Later versions are above it, so it also rises on a node that reads them, whose wall clock is behind.
    pub fn rising_micros(&self, step: u64, wall: impl Fn() -> u64) -> u64 {
        let (seen, mut micros) = (self.last().micros(), 0);
        let advance = |last: u64| {
            // Read last, so that a thread that was delayed does not take the others' readings for those of a wrong clock.
            let wall = wall();
            let near = [last, seen].into_iter().filter(|&earlier| earlier < wall.saturating_add(TIME_LEAD_MICROS_MAX));
            micros = near.map(|earlier| earlier + step).fold(wall, u64::max);
            Some(micros)
        };
        let (Ok(_) | Err(_)) = self.last_micros.fetch_update(Ordering::AcqRel, Ordering::Acquire, advance);
        self.last.fetch_max(Hlc::of_micros(micros).0, Ordering::AcqRel);
        micros
    }

    /// Moves the clock to at least `seen`.
    ///
    /// # Errors
    /// [`ClockDrift`] if `seen` is too far ahead of `now`; the clock stays.
    pub fn observe(&self, seen: Hlc, now: UnixMs) -> Result<(), ClockDrift> {
        self.check(seen, now)?;
        if self.last.load(Ordering::Acquire) < seen.0 && !is_on(Mutation::ClockIgnoresPeers) {
            self.last.fetch_max(seen.0, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Whether `seen` is within the limit, without moving the clock.
    ///
    /// # Errors
    /// [`ClockDrift`] if it is not.
    pub fn check(&self, seen: Hlc, now: UnixMs) -> Result<(), ClockDrift> {
        if seen.wall() > latest_possible(now) {
            return Err(ClockDrift { theirs: seen.wall(), ours: now });
        }
        Ok(())
    }

    /// The largest reading issued or observed so far.
    #[must_use]
    pub fn last(&self) -> Hlc {
        Hlc(self.last.load(Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten years.
    const FAR_MS: u64 = 315_360_000_000;

    #[test]
    fn readings_grow_while_the_wall_clock_stands_or_steps_back() {
        let clock = HybridClock::default();
        let readings = [5, 5, 4, 6, 1].map(|ms| clock.tick(UnixMs(ms)));
        assert!(readings.is_sorted_by(|a, b| a < b), "{readings:?}");
        assert_eq!(readings[3].wall(), UnixMs(6));
    }

    #[test]
    fn time_rises_within_a_microsecond_and_follows_a_clock_that_is_set_back_far() {
        let clock = HybridClock::default();
        let readings = [9_000_500, 9_000_500, 9_000_400, 9_000_900, 5].map(|wall| clock.rising_micros(1, || wall));
        assert_eq!(readings, [9_000_500, 9_000_501, 9_000_502, 9_000_900, 5]);
    }

    #[test]
    fn time_rises_on_a_node_whose_clock_is_behind_once_it_has_seen_the_write() {
        let (ahead, behind) = (HybridClock::default(), HybridClock::default());
        let first = ahead.rising_micros(1, || 9_300_999);
        behind.observe(ahead.tick(UnixMs(9300)), UnixMs(9000)).unwrap();
        assert_eq!(behind.rising_micros(1, || 9_000_000), first + 1);
    }

    #[test]
    fn next_reading_outranks_every_observed_version() {
        let clock = HybridClock::default();
        for ahead in [900, FAR_MS, AHEAD_MS_MAX].map(|ms| Hlc::first_of(UnixMs(ms))) {
            clock.observe(ahead, UnixMs(0)).unwrap();
            assert!(clock.tick(UnixMs(1)) > ahead);
        }
    }

    #[test]
    fn tick_above_outranks_the_version_and_all_earlier_readings() {
        let clock = HybridClock::default();
        let first = clock.tick(UnixMs(500));
        let behind = clock.tick_above(Hlc::first_of(UnixMs(3)), UnixMs(500));
        let ahead = clock.tick_above(Hlc::first_of(UnixMs(900)), UnixMs(500));
        assert_eq!([behind, ahead], [first.next(), Hlc::first_of(UnixMs(900)).next()]);
        assert_eq!(clock.last(), ahead);
    }

    #[test]
    fn impossible_times_are_refused_before_versions_run_out() {
        let clock = HybridClock::default();
        let error = clock.observe(Hlc(u64::MAX), UnixMs(5)).unwrap_err();
        assert!(error.to_string().ends_with("ahead of this node's clock 5, which no clock can have shown"), "{error}");
        assert_eq!(clock.last(), Hlc::default());
    }

    #[test]
    fn a_version_at_the_limit_blocks_writes_only_briefly() {
        let (one, other, now) = (HybridClock::default(), HybridClock::default(), UnixMs(5));
        let last = Hlc(Hlc::first_of(UnixMs(latest_possible(now).0 + 1)).0 - 1);
        one.observe(last, now).unwrap();
        let next = one.tick(now);
        assert!(other.observe(next, now).is_err(), "not yet");
        other.observe(next, UnixMs(6)).unwrap();
    }

    #[test]
    fn observing_the_past_changes_nothing() {
        let clock = HybridClock::default();
        let reading = clock.tick(UnixMs(500));
        clock.observe(Hlc::first_of(UnixMs(3)), UnixMs(500)).unwrap();
        assert_eq!(clock.last(), reading);
    }
}
