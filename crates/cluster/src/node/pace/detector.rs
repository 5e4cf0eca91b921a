//! Whether this node is slow, and why: a plain state machine.
//!
//! A node is *late* if the delay that it often has is several times the peak delay of a majority of the members. One
//! pause makes no node late, however long it is, and neither does a delay that all have. A late node is *slow* until it has
//! kept below half of that limit for a while. A node that has lost its work may seem well for that reason alone, so this
//! time doubles with each relapse.

use std::collections::VecDeque;
use std::time::Duration;

use ringkv_base::util::sort;
use ringkv_peer::SlowCause;
use tokio::time::Instant;

/// How many samples count.
const WINDOW: usize = 32;
/// A delay is *frequent* if so many of them reach it.
pub(super) const FREQUENT_SAMPLES: usize = 12;
/// The *peak* delay is the longest but for one in so many samples.
const SAMPLES_PER_OUTLIER: usize = 16;
/// How many times as long as another a delay has to be in order to differ from it.
const FACTOR: u32 = 4;
/// No delay makes a node late that is below this fraction of `request_timeout`, or below this time.
const LIMIT_DIVISOR: u32 = 40;
const LIMIT_MIN: Duration = Duration::from_millis(25);
/// For how long a slow node has to be well: at first, and at most. After the latter time, a relapse counts as a first case.
const HOLD_FIRST: Duration = Duration::from_secs(15);
const HOLD_MAX: Duration = Duration::from_mins(16);

/// How long a request would have waited at one moment, and for what.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) processor: Duration,
    pub(super) disk: Duration,
    pub(super) link: Duration,
    pub(super) activity: Activity,
}

/// What a node was doing. Its own work does not make it slow, since any node would be as late with that work.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Activity {
    #[default]
    Light,
    /// It used much processor time, so it has waited for its own tasks.
    Busy,
    /// It copied slots, which takes processor, disk and link.
    Copying,
}

impl Sample {
    fn delay_by(&self, cause: SlowCause) -> Duration {
        match cause {
            SlowCause::Processor => self.processor,
            SlowCause::Disk => self.disk,
            SlowCause::Link => self.link,
        }
    }

    fn delay(&self) -> Duration {
        self.processor.max(self.disk).max(self.link)
    }

    fn delay_by_own_work(&self) -> Duration {
        match self.activity {
            Activity::Light => Duration::ZERO,
            Activity::Busy => self.processor,
            Activity::Copying => self.delay(),
        }
    }
}

/// What a node compares itself with.
#[derive(Clone, Debug)]
pub(super) struct Baseline {
    /// The peak delays of the peers that answer and are not slow.
    pub(super) peak_delays: Vec<Duration>,
    pub(super) members: usize,
    pub(super) request_timeout: Duration,
}

/// The frequent delay of a slow node, and its cause. It follows a delay that rises, but one that falls only if it falls far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slowness {
    /// What the delay is attributed to.
    pub cause: SlowCause,
    /// How late the node often answers.
    pub delay: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Well,
    Slow {
        slowness: Slowness,
        late_at: Instant,
        hold: Duration,
    },
    Recovered {
        at: Instant,
        hold: Duration,
    },
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// At most [`WINDOW`], the newest first.
    samples: VecDeque<Sample>,
    state: State,
}

impl Detector {
    pub(super) fn add(&mut self, sample: Sample, baseline: Baseline, now: Instant) {
        self.samples.truncate(WINDOW - 1);
        self.samples.push_front(sample);
        self.state = match (self.state, self.lateness(baseline)) {
            (State::Well, Some(slowness)) => State::Slow { slowness, late_at: now, hold: HOLD_FIRST },
            (State::Recovered { hold, .. }, Some(slowness)) => {
                State::Slow { slowness, late_at: now, hold: (2 * hold).min(HOLD_MAX) }
            }
            (State::Slow { slowness, hold, .. }, Some(latest)) => {
                let is_outdated = latest.delay > slowness.delay || latest.delay < slowness.delay / FACTOR;
                State::Slow { slowness: if is_outdated { latest } else { slowness }, late_at: now, hold }
            }
            (State::Slow { late_at, hold, .. }, None) if now >= late_at + hold => State::Recovered { at: now, hold },
            (State::Recovered { at, .. }, None) if now >= at + HOLD_MAX => State::Well,
            (state, None) => state,
        };
    }

    pub(super) fn slowness(&self) -> Option<Slowness> {
        match self.state {
            State::Slow { slowness, .. } => Some(slowness),
            State::Well | State::Recovered { .. } => None,
        }
    }

    /// What peers compare themselves with; `None` before the first sample.
    pub(super) fn peak_delay(&self) -> Option<Duration> {
        self.peak(Sample::delay)
    }

    pub(super) fn frequent_delay_by(&self, cause: SlowCause) -> Duration {
        self.frequent(|sample| sample.delay_by(cause))
    }

    /// How late the node is at present, if it is.
    fn lateness(&self, baseline: Baseline) -> Option<Slowness> {
        let of_majority = nth_shortest(baseline.peak_delays, baseline.members / 2)?;
        let expected = of_majority.max(self.peak(Sample::delay_by_own_work)?);
        let limit = expected.saturating_mul(FACTOR).max(limit_min(baseline.request_timeout));
        let limit = if self.slowness().is_some() { limit / 2 } else { limit };
        let delay = self.frequent(Sample::delay);
        if delay < limit {
            return None;
        }
        let cause = SlowCause::ALL.into_iter().find(|&cause| self.frequent_delay_by(cause) >= delay / FACTOR)?;
        Some(Slowness { cause, delay })
    }

    fn frequent(&self, delay: impl Fn(&Sample) -> Duration) -> Duration {
        self.reached_by(FREQUENT_SAMPLES, delay).unwrap_or_default()
    }

    fn peak(&self, delay: impl Fn(&Sample) -> Duration) -> Option<Duration> {
        self.reached_by(1 + self.samples.len() / SAMPLES_PER_OUTLIER, delay)
    }

    /// The longest delay that `count` samples reach; `None` if there are fewer.
    fn reached_by(&self, count: usize, delay: impl Fn(&Sample) -> Duration) -> Option<Duration> {
        nth_shortest(self.samples.iter().map(delay).collect(), self.samples.len().checked_sub(count)?)
    }
}

/// No shorter delay makes a node late.
pub(super) fn limit_min(request_timeout: Duration) -> Duration {
    LIMIT_MIN.max(request_timeout / LIMIT_DIVISOR)
}

/// The delay at this position in ascending order.
pub(super) fn nth_shortest(mut delays: Vec<Duration>, position: usize) -> Option<Duration> {
    sort::ascending(&mut delays);
    delays.get(position).copied()
}

#[cfg(test)]
#[path = "detector_tests.rs"]
mod tests;
