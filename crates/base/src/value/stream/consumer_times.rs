//! The two times of a consumer, in the one number that its record has in every format.
//!
//! The lowest 42 bits are the time at which it was last seen. The next 21 say how long before that it was active, in steps
//! of a power of two. They are zero if both times are equal, which is all that releases before 0.3.0 store. Otherwise such
//! a release sees a time in the future, and reports the consumer as not idle.

use crate::time::UnixMs;

/// Enough for times until the year 2109.
const SEEN_BITS: u32 = 42;
const SEEN_MAX: u64 = (1 << SEEN_BITS) - 1;
const STEPS_BITS: u32 = 16;
const STEPS_MAX: u64 = (1 << STEPS_BITS) - 1;
/// The exponent of a consumer that has never been active.
const NEVER: u64 = 31;

/// When a consumer has last asked for entries, and when it has last got any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerTimes {
    /// Its last attempt, or else its creation.
    pub seen_at: UnixMs,
    /// Its last success. More than a minute before `seen_at`, it is rounded down by up to 0.004 % of that distance.
    pub active_at: Option<UnixMs>,
}

impl ConsumerTimes {
    /// The times of a consumer that gets entries `now`.
    #[must_use]
    pub fn active(now: UnixMs) -> Self {
        Self { seen_at: now, active_at: Some(now) }
    }

    pub(super) fn encode(self) -> u64 {
        let seen = self.seen_at.0.min(SEEN_MAX);
        let distance = self.active_at.and_then(|UnixMs(active)| {
            let in_steps = |exponent| (exponent, (seen >> exponent) - (active.min(seen) >> exponent));
            (0..NEVER).map(in_steps).find(|(_, steps)| *steps <= STEPS_MAX)
        });
        let (exponent, steps) = distance.unwrap_or((NEVER, 0));
        (exponent << STEPS_BITS | steps) << SEEN_BITS | seen
    }

    pub(super) fn decode(number: u64) -> Self {
        let (seen, distance) = (number & SEEN_MAX, number >> SEEN_BITS);
        let (exponent, steps) = (distance >> STEPS_BITS, distance & STEPS_MAX);
        let active_at = (exponent < NEVER).then(|| UnixMs((seen >> exponent).saturating_sub(steps) << exponent));
        Self { seen_at: UnixMs(seen), active_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_700_000_000_123;

    #[test]
    fn equal_times_are_stored_as_earlier_releases_store_them() {
        assert_eq!(ConsumerTimes::active(UnixMs(START)).encode(), START);
        assert_eq!(ConsumerTimes::decode(START), ConsumerTimes::active(UnixMs(START)));
        let never = ConsumerTimes { seen_at: UnixMs(START), active_at: None };
        assert_eq!(ConsumerTimes::decode(never.encode()), never);
    }

    #[test]
    fn rounding_does_not_add_up_over_years_of_attempts() {
        let mut times = ConsumerTimes::active(UnixMs(START));
        for distance in (0..5_000).map(|step: u64| step.pow(3)) {
            times = ConsumerTimes::decode(ConsumerTimes { seen_at: UnixMs(START + distance), ..times }.encode());
            assert_eq!(times.seen_at, UnixMs(START + distance));
            assert!(START - times.active_at.unwrap().0 <= distance / 25_000, "{times:?}");
        }
    }
}
