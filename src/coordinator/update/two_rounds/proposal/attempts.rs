//! The timing of a proposal's attempts: how long they have taken, the pauses between them, and how often they have lost.

use std::time::Duration;

use tokio::time::Instant;

use super::context::StepContext;
use crate::coordinator::claims::RenewedClaim;
use crate::ring::NodeNumber;
use crate::version::Version;

/// How long updates wait before they start again after a conflict, at first and at most, as fractions of
/// `request_timeout`. The pause grows each time and is random, so that two proposers do not keep meeting.
const PAUSE_DIVISOR_FIRST: u32 = 1000;
const PAUSE_DIVISOR_MIN: u32 = 20;

/// The place of a proposal among the requests that compete for its keys.
#[derive(Default)]
pub(in crate::coordinator::update) struct Priority {
    /// When it first waited for a claim, or made one.
    pub age: Option<Version>,
    pub claim: Option<RenewedClaim>,
    /// If it is starved: until when it waits for older claims in any case.
    pub patient_until: Option<Instant>,
    /// How often keys had been added when it last claimed them.
    pub(super) claimed_extensions: Option<usize>,
}

/// What a proposal remembers of its attempts so far.
pub(super) struct Attempts {
    pub(super) count: usize,
    /// The moment from which its time limit is counted. Work that needs no promise, such as a prediction, moves it.
    pub(super) began: Instant,
    /// What was in the way of the last attempt.
    pub(super) last_conflict: Option<Version>,
    /// The pause before the next attempt.
    pub(super) pause: Duration,
    /// The longest pause after the next conflict.
    pub(super) next_pause: Duration,
    /// How many attempts have failed because another request was in the way.
    pub(super) losses: u32,
    /// Whether the last of these was out of reach: see `conclusion.rs`.
    pub(super) is_rival_out_of_reach: bool,
    /// Whether an attempt has found a plain write above its ballot.
    pub(super) was_overtaken: bool,
}

impl Attempts {
    pub(super) fn new(request_timeout: Duration, now: Instant) -> Self {
        Self {
            count: 0,
            began: now,
            last_conflict: None,
            pause: Duration::ZERO,
            next_pause: request_timeout / PAUSE_DIVISOR_FIRST,
            losses: 0,
            is_rival_out_of_reach: false,
            was_overtaken: false,
        }
    }

    /// The time that counts toward the time limit.
    pub(super) fn time_used(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.began)
    }

    /// Plans the next attempt: at once, or after a pause and above the version that was in the way.
    pub(super) fn plan_retry(&mut self, conflict: Option<Version>, context: &StepContext<'_>) {
        self.losses += u32::from(conflict.is_some());
        self.last_conflict = conflict;
        self.pause = Duration::ZERO;
        if let Some(above) = conflict {
            // If that version is too far ahead, the next ballot is below it, and time runs out.
            let _ = context.clock.observe(above.hlc(), context.now.wall);
            self.pause = jittered(self.next_pause, above, context.cluster.own);
            self.next_pause = (self.next_pause * 2).min(context.cluster.request_timeout() / PAUSE_DIVISOR_MIN);
        }
    }
}

/// Between a half and the whole of `pause`, chosen by a hash. It differs between nodes that have met the same version.
fn jittered(pause: Duration, version: Version, node: NodeNumber) -> Duration {
    let share = fastrand::Rng::with_seed(version.hash64() ^ u64::from(node.0)).u8(..64);
    pause / 2 + pause.mul_f64(f64::from(share) / 128.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::UnixMs;
    use crate::version::{Hlc, Incarnation};

    #[test]
    fn proposers_that_meet_in_one_millisecond_mostly_go_on_in_different_ones() {
        let pause = |ms, here, other| {
            let ballot = Version::new(Hlc::first_of(UnixMs(ms)), NodeNumber(other), Incarnation::new(7));
            jittered(Duration::from_millis(10), ballot, NodeNumber(here)).as_millis()
        };
        assert!((0..100).filter(|&ms| pause(ms, 1, 2) != pause(ms, 2, 1)).count() > 50);
    }
}
