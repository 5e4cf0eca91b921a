//! The timing of a proposal's attempts: how long they have taken, the pauses between them, and how often they have lost.

use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;
use tokio::time::Instant;

use super::context::StepContext;

/// How long updates wait before they start again after a conflict, at first and at most, as fractions of
/// `request_timeout`. The pause grows each time and is random, so that two proposers do not keep meeting.
const PAUSE_DIVISOR_FIRST: u32 = 1000;
const PAUSE_DIVISOR_MIN: u32 = 20;

/// What a proposal remembers of its attempts so far.
pub(super) struct Attempts {
    pub(super) count: usize,
    /// The moment from which its time limit is counted. Work that needs no promise, such as a prediction, moves it.
    pub(super) began: Instant,
    /// What was in the way of the last attempt.
    pub(super) last_conflict: Option<Version>,
    /// The pause before the next attempt.
    pub(super) pause: Duration,
    /// How many attempts have failed because another request was in the way.
    pub(super) losses: u32,
    /// Whether the last of these cannot share its rounds, because it is large or its proposer has no link.
    pub(super) is_rival_out_of_reach: bool,
    /// Whether an attempt has found a plain write above its ballot.
    pub(super) was_overtaken: bool,
    /// Its age among the claims, and when it first waited or claimed.
    pub(super) age: Option<(Version, Instant)>,
    /// How often keys had been added when it last claimed them.
    pub(super) claimed_extensions: Option<usize>,
}

impl Attempts {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            count: 0,
            began: now,
            last_conflict: None,
            pause: Duration::ZERO,
            losses: 0,
            is_rival_out_of_reach: false,
            was_overtaken: false,
            age: None,
            claimed_extensions: None,
        }
    }

    pub(super) fn has_claimed(&self) -> bool {
        self.claimed_extensions.is_some()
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
            let divisor = PAUSE_DIVISOR_FIRST.unbounded_shr(self.losses - 1).max(PAUSE_DIVISOR_MIN);
            self.pause = jittered(context.cluster.request_timeout() / divisor, above, context.cluster.own);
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
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;

    #[test]
    fn proposers_that_meet_in_one_millisecond_mostly_go_on_in_different_ones() {
        let pause = |ms, here, other| {
            let ballot = Version::new(Hlc::first_of(UnixMs(ms)), NodeNumber(other), Incarnation::new(7));
            jittered(Duration::from_millis(10), ballot, NodeNumber(here)).as_millis()
        };
        assert!((0..100).filter(|&ms| pause(ms, 1, 2) != pause(ms, 2, 1)).count() > 50);
    }
}
