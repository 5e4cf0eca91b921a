//! Measures regularly how far a peer's wall clock is ahead of this node's.
//!
//! A reply with a time arrives late, and it is unknown how much of the delay came before the peer read its clock. To
//! assume one half is wrong by half the round trip at most, so the sample with the shortest round trip is the best, as
//! in NTP's clock filter (RFC 5905, section 10). Clocks drift, so only the last few samples count: the result is at
//! most eight seconds old, and a peer that was busy during one of them does no harm.
//!
//! Clocks are also set, except for the monotonic clock, by which samples are compared. If the peer's clock has moved
//! between two samples by more or less than their round trips can explain, it was set, and the older samples are
//! dropped. If this node's clock was set, they are still right about the peer's.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use ringkv_base::time::{UnixMs, WallClock};
use tokio::time::Instant;

use super::link_status::LinkStatusCell;
use crate::{Exchange, PeerMessage, PeerReply, PeerRequest};

/// How often a peer's clock is measured.
const PERIOD: Duration = Duration::from_secs(1);
/// The number of samples from which the best is chosen.
const SAMPLES: usize = 8;
/// How far two clocks may drift apart during [`SAMPLES`] periods: several times what the worst quartz does, plus
/// rounding.
const DRIFT: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClockSample {
    /// What the peer's clock showed at the instant `at`, or half a round trip before or after it.
    theirs: UnixMs,
    /// What this machine's clock showed then. If that clock is wrong, the node itself goes by another time.
    ours: UnixMs,
    at: Instant,
    round_trip: Duration,
}

/// A request for the peer's clock that has no reply yet.
pub(crate) struct ClockRequest {
    began: Instant,
}

impl ClockRequest {
    /// Begins a measurement. The request is sent now.
    pub(crate) fn start() -> Self {
        Self { began: Instant::now() }
    }

    /// Ends the measurement. The reply `theirs` has just arrived.
    pub(crate) fn finish(self, theirs: UnixMs, clock: &WallClock) -> ClockSample {
        let round_trip = self.began.elapsed();
        let ours = UnixMs(clock.system_now().0.saturating_sub(millis(round_trip / 2)));
        ClockSample { theirs, ours, at: self.began + round_trip / 2, round_trip }
    }
}

impl ClockSample {
    /// What the peer's clock shows at the instant `at` if it is not set in between.
    fn theirs_at(&self, at: Instant) -> UnixMs {
        let later = at.saturating_duration_since(self.at);
        self.theirs.after(later)
    }

    /// Whether the peer's clock was set between this sample and `next`.
    fn is_invalidated_by(&self, next: &Self) -> bool {
        let apart = next.theirs.0.abs_diff(self.theirs_at(next.at).0);
        apart > millis((self.round_trip + next.round_trip) / 2 + DRIFT)
    }
}

/// The last few samples.
#[derive(Debug, Default)]
pub(super) struct ClockFilter {
    /// At most [`SAMPLES`], the newest first.
    samples: VecDeque<ClockSample>,
}

impl ClockFilter {
    /// The filter of a new connection. `first` was measured by the handshake.
    pub(crate) fn new(first: ClockSample) -> Self {
        Self { samples: VecDeque::from([first]) }
    }

    pub(crate) fn add(&mut self, sample: ClockSample) {
        self.samples.truncate(SAMPLES - 1);
        self.samples.retain(|older| !older.is_invalidated_by(&sample));
        self.samples.push_front(sample);
    }

    /// The shortest round trip of the samples; 0 if there is none.
    pub(crate) fn round_trip(&self) -> Duration {
        self.samples.iter().map(|sample| sample.round_trip).min().unwrap_or_default()
    }

    /// The shorter round trip of the last two samples; 0 if there is none. So it follows a link that has become slow, but not one stall.
    pub(crate) fn recent_round_trip(&self) -> Duration {
        self.samples.iter().take(2).map(|sample| sample.round_trip).min().unwrap_or_default()
    }

    /// How far the peer's clock is ahead of this machine's, by the sample with the shortest round trip, the newest of
    /// equals; 0 if there is none.
    pub(crate) fn offset_ms(&self) -> i64 {
        let best = self.samples.iter().min_by_key(|sample| sample.round_trip);
        let offset = |(best, last): (&ClockSample, &ClockSample)| best.theirs_at(last.at).0.wrapping_sub(last.ours.0);
        best.zip(self.samples.front()).map_or(0, |samples| offset(samples).cast_signed())
    }

    /// The offset, or 0 if it is within the round trip. A slow reply must not make a node correct a clock that is right.
    pub(crate) fn proven_offset_ms(&self) -> i64 {
        let offset_ms = self.offset_ms();
        if offset_ms.unsigned_abs() > millis(self.round_trip()) { offset_ms } else { 0 }
    }
}

/// Measures the peer's clock at most once a second for as long as its connection lasts.
pub(crate) async fn run(
    status_cell: &LinkStatusCell,
    clock: &WallClock,
    exchange: impl Fn(PeerMessage) -> Exchange,
) -> Infallible {
    loop {
        tokio::time::sleep(PERIOD).await;
        let message = PeerMessage::from(PeerRequest::Heartbeat);
        let request = ClockRequest::start();
        // A failed request is no measurement. The link decides what it says about the peer's health.
        if let [PeerReply::Integer(theirs)] = exchange(message).await.replies.as_slice() {
            status_cell.add_clock_sample(request.finish(UnixMs(*theirs), clock));
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringkv_base::time::{AgreedClock, SimulatedClock};

    use super::*;

    const T: u64 = 1_700_000_000_000;

    /// Samples of a peer's clock and this machine's, both set by the test.
    struct Bench {
        origin: Instant,
        filter: ClockFilter,
    }

    impl Bench {
        fn new() -> Self {
            Self { origin: Instant::now(), filter: ClockFilter::default() }
        }

        /// Adds a sample of this second, with clocks that are off by these times. Returns the offset.
        fn sample(&mut self, second: u64, (theirs_ms, ours_ms): (i64, i64), round_trip_ms: u64) -> i64 {
            let shows = |off_ms| UnixMs((T + second * 1000).saturating_add_signed(off_ms));
            self.filter.add(ClockSample {
                theirs: shows(theirs_ms),
                ours: shows(ours_ms),
                at: self.origin + Duration::from_secs(second),
                round_trip: Duration::from_millis(round_trip_ms),
            });
            self.filter.offset_ms()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_peers_clock_is_assumed_to_be_read_halfway() {
        let clock = WallClock::Simulated(SimulatedClock::new(UnixMs(1000), Instant::now()));
        let offset_to = |theirs| {
            let request = ClockRequest { began: Instant::now() - Duration::from_millis(100) };
            ClockFilter::new(request.finish(UnixMs(theirs), &clock)).offset_ms()
        };
        tokio::time::advance(Duration::from_millis(100)).await;
        assert_eq!([1050, 2050, 50].map(offset_to), [0, 1000, -1000]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_machines_clock_is_measured_even_if_the_node_uses_agreed_time() {
        let machine = SimulatedClock::new(UnixMs(T + 3_600_000), Instant::now());
        let agreed = AgreedClock::new(WallClock::Simulated(machine), 1000);
        agreed.set_agreed(Some(UnixMs(T)));
        let clock = WallClock::Agreed(Arc::new(agreed));
        assert_eq!(clock.now(), UnixMs(T));
        let sample = ClockRequest::start().finish(UnixMs(T), &clock);
        assert_eq!(ClockFilter::new(sample).offset_ms(), -3_600_000);
    }

    #[test]
    fn the_round_trip_follows_a_link_that_has_become_slow() {
        let mut bench = Bench::new();
        for (second, measured, believed) in [(0, 2, 2), (1, 90, 2), (2, 92, 90), (3, 2, 2)] {
            bench.sample(second, (0, 0), measured);
            assert_eq!(bench.filter.recent_round_trip(), Duration::from_millis(believed));
        }
    }

    #[test]
    fn the_sample_with_the_shortest_round_trip_is_believed() {
        let mut bench = Bench::new();
        assert_eq!(bench.sample(0, (200, 0), 400), 200);
        assert_eq!(bench.sample(1, (3, 0), 2), 3);
        assert_eq!(bench.sample(2, (-80, 0), 180), 3);
        assert_eq!(bench.sample(3, (4, 0), 2), 4, "the newest of equals");
    }

    #[test]
    fn a_slow_reply_proves_no_small_offset() {
        for (theirs_ms, proven) in [(450, 0), (-900, 0), (901, 901), (-40_000, -40_000)] {
            let mut bench = Bench::new();
            bench.sample(0, (theirs_ms, 0), 900);
            assert_eq!(bench.filter.proven_offset_ms(), proven);
        }
    }

    #[test]
    fn a_clock_that_was_set_is_believed_at_once() {
        let mut bench = Bench::new();
        assert_eq!(bench.sample(0, (0, 0), 1), 0);
        assert_eq!(bench.sample(1, (5000, 0), 9), 5000, "theirs");
        assert_eq!(bench.sample(2, (5000, 3_600_000), 20), 5000 - 3_600_000, "ours");
        assert_eq!(bench.sample(3, (5000, 0), 20), 5000);
        assert_eq!(bench.filter.samples.len(), 3, "what older samples say of theirs is still true");
    }

    #[test]
    fn only_the_last_few_samples_count() {
        let mut bench = Bench::new();
        let drifting = |second: u64| (i64::try_from(second).unwrap(), 0);
        for second in 0..20 {
            let round_trip_ms = if second == 0 { 1 } else { 2 };
            bench.sample(second, drifting(second), round_trip_ms);
        }
        assert_eq!((bench.filter.offset_ms(), bench.filter.samples.len()), (19, SAMPLES));
    }

    #[test]
    fn without_a_sample_no_offset_is_claimed() {
        assert_eq!(ClockFilter::default().offset_ms(), 0);
    }
}
