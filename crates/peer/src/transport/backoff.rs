//! How long to wait before a peer is dialled again.
//!
//! Doubling keeps a dead peer cheap, the limit keeps a returned one from being missed for long, and randomness keeps
//! the nodes of a cluster from dialling a restarted one all at once.

use std::time::Duration;

/// The first wait.
pub(super) const WAIT_MIN: Duration = Duration::from_millis(50);
/// The longest wait.
const WAIT_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(WAIT_MIN.as_nanos() < WAIT_MAX.as_nanos());

/// The waits of one link. Their random part comes from a seed.
#[derive(Debug)]
pub(crate) struct Backoff {
    wait: Duration,
    rng: Rng,
}

impl Backoff {
    /// Begins with the shortest wait.
    pub(crate) fn new(seed: u64) -> Self {
        Self { wait: WAIT_MIN, rng: Rng::new(seed) }
    }

    /// The next wait: between half of the current step and all of it.
    pub(crate) fn next(&mut self) -> Duration {
        let wait = self.wait;
        self.wait = (wait * 2).min(WAIT_MAX);
        wait.mul_f64(0.5 + self.rng.next_f64() / 2.0)
    }

    /// A connection ended after `age`. The waits start again if that is at least the longest of them: a peer that
    /// accepts a connection and closes it at once is no better than one that refuses it.
    pub(crate) fn link_closed(&mut self, age: Duration) {
        if age >= WAIT_MAX {
            self.wait = WAIT_MIN;
        }
    }
}

/// A stream of pseudo-random numbers from a seed (the generator is Steele et al.'s `SplitMix`).
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next 64 bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number from 0 up to, but not including, 1.
    pub(crate) fn next_f64(&mut self) -> f64 {
        let thirty_two_bits = u32::try_from(self.next() >> 32).unwrap_or(u32::MAX);
        f64::from(thirty_two_bits) / (f64::from(u32::MAX) + 1.0)
    }

    /// True with this probability: never at 0, always at 1.
    pub(crate) fn next_bool(&mut self, probability: f64) -> bool {
        self.next_f64() < probability
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_cap_and_start_again() {
        let mut backoff = Backoff::new(7);
        let mut step = WAIT_MIN;
        for _ in 0..10 {
            let wait = backoff.next();
            assert!(wait >= step / 2 && wait <= step, "{wait:?} at {step:?}");
            step = (step * 2).min(WAIT_MAX);
        }
        backoff.link_closed(WAIT_MAX / 2);
        assert!(backoff.next() >= WAIT_MAX / 2);
        backoff.link_closed(WAIT_MAX);
        assert!(backoff.next() <= WAIT_MIN);
    }

    #[test]
    fn random_numbers_are_repeated_by_their_seed_and_fair() {
        let (mut one, mut other) = (Rng::new(1), Rng::new(1));
        let hits = (0..10_000).filter(|_| one.next_bool(0.25)).count();
        assert_eq!(hits, (0..10_000).filter(|_| other.next_bool(0.25)).count());
        assert!((2_300..2_700).contains(&hits), "{hits}");
        assert!(!one.next_bool(0.0) && one.next_bool(1.0));
    }
}
