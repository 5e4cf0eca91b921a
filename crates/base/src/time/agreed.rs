//! The clock that a node uses: its machine's, unless most nodes agree that this one is wrong.
//!
//! Machine clocks are set wrongly by hand, start in 1970 on boards that keep no time, and jump when a virtual machine wakes up. A
//! node that used such a clock would expire keys that others still show, and give its own a wrong expiry. Refusing its writes
//! would prevent that, but stop its clients. The others know the time, though: links measure each peer's clock once a second. So
//! where more than half of the nodes agree on another time, this node uses theirs until its machine's clock is right again.
//!
//! The agreed time is kept relative to a clock that cannot be set and runs while the machine is suspended. So a jump of the
//! machine's clock is noticed at the next reading, not at the next measurement, and a clock that is right after a suspend is not
//! taken for one that has jumped. `replica/peers/clocks.rs` decides how long a measurement counts.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{LastClockStep, SimulatedClock, UnixMs, WallClock, micros, since_boot};

/// Stands for no agreed time.
const NONE: u64 = u64::MAX;
/// A clock that deviates from the monotonic one by more than this, in microseconds, was set.
const STEP_MICROS_MIN: u64 = 1_000_000;

/// A machine's clock, corrected by the time that most nodes agree on.
#[derive(Debug)]
pub struct AgreedClock {
    /// The machine's clock, if it is simulated.
    simulated: Option<SimulatedClock>,
    /// When this clock was made.
    origin: Instant,
    /// What `since_boot_at` returned then.
    origin_since_boot: u64,
    /// What the machine's clock showed then.
    system_at_origin: UnixMs,
    /// The time that the nodes' clocks agree on, as of the origin, in microseconds, or [`NONE`].
    agreed: AtomicU64,
    /// How far the machine's clock may be off, in microseconds.
    limit: AtomicU64,
    /// Whether the machine's clock was off when the nodes' clocks were compared last.
    is_off: AtomicBool,
    /// This node's time, calculated back to the origin, in microseconds. Changes only when the time steps.
    epoch: AtomicU64,
    /// When the time stepped last, in microseconds since the origin.
    stepped_after: Mutex<u64>,
    last_step: LastClockStep,
}

impl AgreedClock {
    /// Uses the clock `machine`, which may be off by `limit_ms`. No time is agreed on yet.
    #[must_use]
    pub fn new(machine: WallClock, limit_ms: u64) -> Self {
        let (system_now, epoch) = (machine.now(), machine.now_micros());
        let simulated = if let WallClock::Simulated(clock) = machine { Some(clock) } else { None };
        let origin = Instant::now();
        Self {
            origin_since_boot: since_boot_at(simulated.as_ref(), origin),
            simulated,
            origin,
            system_at_origin: system_now,
            agreed: AtomicU64::new(NONE),
            limit: AtomicU64::new(limit_ms.saturating_mul(1000)),
            is_off: AtomicBool::new(false),
            epoch: AtomicU64::new(epoch),
            stepped_after: Mutex::default(),
            last_step: LastClockStep::with_threshold(STEP_MICROS_MIN / 1000),
        }
    }

    /// Changes how far the machine's clock may be off.
    pub fn set_limit_ms(&self, limit_ms: u64) {
        self.limit.store(limit_ms.saturating_mul(1000), Ordering::Relaxed);
    }

    /// The last step of this node's time.
    #[must_use]
    pub fn last_step(&self) -> &LastClockStep {
        &self.last_step
    }

    /// What the machine's clock would show if it had not been set since this clock was made.
    #[must_use]
    pub fn monotonic_now(&self) -> UnixMs {
        self.system_at_origin.after(self.origin.elapsed())
    }

    /// The machine's clock, right or wrong.
    #[must_use]
    pub fn system_now(&self) -> UnixMs {
        let clock = self.simulated.clone().map_or(WallClock::System, WallClock::Simulated);
        clock.now()
    }

    pub(super) fn simulated(&self) -> Option<&SimulatedClock> {
        self.simulated.as_ref()
    }

    /// What a clock that shows `now` at present showed at the origin. Makes readings of different moments comparable.
    #[must_use]
    pub fn at_origin(&self, now: UnixMs) -> UnixMs {
        UnixMs(now.0.saturating_sub(self.since_origin(Instant::now()) / 1000))
    }

    /// The time between the origin and `at`, which is the present, suspends included.
    fn since_origin(&self, at: Instant) -> u64 {
        since_boot_at(self.simulated.as_ref(), at).saturating_sub(self.origin_since_boot)
    }

    /// How long ago this clock was made.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Sets the time at the origin that the nodes' clocks agree on, if they do. Returns by how many milliseconds the machine's
    /// clock is ahead of it.
    pub fn set_agreed(&self, agreed: Option<UnixMs>) -> i64 {
        let machine = self.at_origin(self.system_now());
        let ahead_ms = agreed.map_or(0, |agreed| machine.0.wrapping_sub(agreed.0).cast_signed());
        self.agreed.store(agreed.map_or(NONE, |agreed| agreed.0.saturating_mul(1000)), Ordering::Relaxed);
        let is_off = ahead_ms.unsigned_abs().saturating_mul(1000) > self.tolerance();
        self.is_off.store(is_off, Ordering::Relaxed);
        ahead_ms
    }

    /// Whether the machine's clock was too far off when the nodes' clocks were compared last.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.is_off.load(Ordering::Relaxed)
    }

    /// The time to use when the machine's clock shows `machine` at the instant `at`, in microseconds.
    pub(super) fn corrected(&self, machine: u64, at: Instant) -> u64 {
        let after = micros(at.saturating_duration_since(self.origin));
        let expected = match self.agreed.load(Ordering::Relaxed) {
            NONE => machine,
            agreed => agreed.saturating_add(self.since_origin(at)),
        };
        let now = if machine.abs_diff(expected) > self.tolerance() { expected } else { machine };
        if self.epoch.load(Ordering::Acquire).wrapping_add(after).abs_diff(now) > STEP_MICROS_MIN {
            self.record_step(now, after);
        }
        now
    }

    /// Records that the time has stepped to `now`, before any caller sees the new time.
    #[cold]
    fn record_step(&self, now: u64, after: u64) {
        let mut set_after = self.stepped_after.lock();
        // A thread that read the clock before another one recorded the step is merely late.
        if after >= *set_after {
            *set_after = after;
            self.last_step.record(UnixMs(now / 1000));
            self.epoch.store(now.wrapping_sub(after), Ordering::Release);
        }
    }

    /// The present limit, in microseconds. Lower once the clock was off, so that near it the time does not jump back and
    /// forth.
    fn tolerance(&self) -> u64 {
        let limit = self.limit.load(Ordering::Relaxed);
        if self.is_off() { limit / 2 } else { limit }
    }
}

/// The reading at `at`, which is the present, of a clock that cannot be set and that also runs during suspends.
fn since_boot_at(simulated: Option<&SimulatedClock>, at: Instant) -> u64 {
    simulated.map_or_else(since_boot, |clock| clock.since_origin(at))
}

/// The time that more than half of `clocks` agree on within `limit_ms`, if there is one. If they are split evenly, it is the time
/// agreed on `before`, while half of them still show that: one of two clocks was set, and it is unknown which.
///
/// Of two middle clocks it is the earlier one, so that all nodes choose the same. While fewer clocks than `members` are known, it is
/// the one that is nearer to `before`, so that the time does not step because a node is away.
#[must_use]
pub fn majority_time(clocks: &[UnixMs], members: usize, before: Option<UnixMs>, limit_ms: u64) -> Option<UnixMs> {
    let mut clocks = clocks.to_vec();
    clocks.sort_unstable();
    let near = |time: UnixMs| clocks.iter().copied().filter(move |clock| clock.0.abs_diff(time.0) <= limit_ms);
    let middle = &clocks[clocks.len().checked_sub(1)? / 2..=clocks.len() / 2];
    let preferred = before.filter(|_| clocks.len() < members).unwrap_or(middle[0]);
    let median = *middle.iter().min_by_key(|clock| clock.0.abs_diff(preferred.0))?;
    if 2 * near(median).count() > clocks.len() {
        return Some(median);
    }
    let before = before?;
    let kept = near(before).count();
    (2 * kept >= clocks.len()).then(|| near(before).nth((kept - 1) / 2))?
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const LIMIT_MS: u64 = 1_000;
    const HOUR_MS: u64 = 3_600_000;
    const T: u64 = 1_700_000_000_000;

    fn agreed_on(clocks: &[u64], before: Option<u64>) -> Option<u64> {
        let clocks: Vec<UnixMs> = clocks.iter().copied().map(UnixMs).collect();
        majority_time(&clocks, clocks.len(), before.map(UnixMs), LIMIT_MS).map(|time| time.0)
    }

    #[test]
    fn the_time_is_what_more_than_half_of_the_clocks_show() {
        assert_eq!(agreed_on(&[], None), None);
        assert_eq!(agreed_on(&[T], None), Some(T));
        assert_eq!(agreed_on(&[T + 7, T, T + 9], None), Some(T + 7));
        assert_eq!(agreed_on(&[T + HOUR_MS, T, T + 9], None), Some(T + 9));
        assert_eq!(agreed_on(&[0, T, T + 9], None), Some(T), "1970 is no time");
        assert_eq!(agreed_on(&[T, T - HOUR_MS, T + HOUR_MS], None), None);
        assert_eq!(agreed_on(&[T + HOUR_MS, T + HOUR_MS, T], Some(T)), Some(T + HOUR_MS), "most have been set");
    }

    #[test]
    fn clocks_that_are_split_evenly_change_nothing() {
        assert_eq!(agreed_on(&[T, T + HOUR_MS], None), None);
        for other in [0, T - HOUR_MS, T + HOUR_MS] {
            assert_eq!(agreed_on(&[T, other], Some(T + 5)), Some(T), "{other}");
        }
        assert_eq!(agreed_on(&[T - HOUR_MS, T + HOUR_MS], Some(T)), None, "nobody shows it any more");
        assert_eq!(agreed_on(&[T, T, T + HOUR_MS, T + HOUR_MS], Some(T + HOUR_MS)), Some(T + HOUR_MS));
    }

    #[test]
    fn of_two_middle_clocks_the_earlier_one_counts_unless_a_member_is_away() {
        let [slow, right] = [T - 900, T].map(UnixMs);
        let agreed_by = |members| majority_time(&[right, slow], members, Some(right), LIMIT_MS);
        assert_eq!([2, 3].map(agreed_by), [Some(slow), Some(right)]);
    }

    /// A machine's clock that shows T, and the node's.
    fn node() -> (SimulatedClock, Arc<AgreedClock>, WallClock) {
        let machine = SimulatedClock::new(UnixMs(T), Instant::now());
        let agreed = Arc::new(AgreedClock::new(WallClock::Simulated(machine.clone()), LIMIT_MS));
        (machine, Arc::clone(&agreed), WallClock::Agreed(agreed))
    }

    #[tokio::test(start_paused = true)]
    async fn without_peers_the_machines_clock_is_used() {
        let (machine, _, wall) = node();
        for epoch in [T + HOUR_MS, 0, T] {
            machine.set(UnixMs(epoch));
            assert_eq!(wall.now().0, epoch);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_is_corrected_from_its_first_reading_on() {
        let (machine, agreed, wall) = node();
        assert_eq!((agreed.set_agreed(Some(UnixMs(T + 20))), agreed.is_off()), (-20, false));
        assert_eq!(wall.now().0, T, "within the limit the machine's clock counts");
        machine.set(UnixMs(T + HOUR_MS));
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!((wall.now().0, agreed.system_now().0), (T + 9_020, T + HOUR_MS + 9_000));
        assert_eq!((agreed.set_agreed(Some(UnixMs(T + 20))), agreed.is_off()), (3_599_980, true));
        machine.set(UnixMs(T - 1));
        assert_eq!(wall.now().0, T + 8_999, "it is right again");
        assert_eq!((agreed.set_agreed(Some(UnixMs(T))), agreed.is_off()), (-1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn the_machines_clock_is_still_used_after_a_suspend_which_counts_as_a_step() {
        let (machine, agreed, wall) = node();
        agreed.set_agreed(Some(UnixMs(T)));
        machine.suspend(Duration::from_hours(1));
        assert_eq!((wall.now().0, agreed.last_step().time().0), (T + HOUR_MS, T + HOUR_MS));
        assert_eq!((agreed.at_origin(agreed.system_now()).0, agreed.set_agreed(Some(UnixMs(T)))), (T, 0));
        machine.set(UnixMs(0));
        machine.suspend(Duration::from_hours(1));
        assert_eq!(wall.now().0, T + 2 * HOUR_MS, "what was agreed has gone on, too");
    }

    #[test]
    fn system_and_boot_clocks_advance_together() {
        let agreed = Arc::new(AgreedClock::new(WallClock::System, LIMIT_MS));
        std::thread::sleep(Duration::from_millis(5));
        let (ours, theirs) = (agreed.at_origin(agreed.system_now()), agreed.system_at_origin);
        assert!(ours.0.abs_diff(theirs.0) < 1000, "{ours} {theirs}");
        agreed.set_agreed(Some(UnixMs(ours.0 + HOUR_MS)));
        let (now, machine) = (WallClock::Agreed(Arc::clone(&agreed)).now(), agreed.system_now());
        assert!(now.0.abs_diff(machine.0 + HOUR_MS) < 1000, "{now} {machine}");
    }

    #[tokio::test(start_paused = true)]
    async fn steps_of_the_time_are_recorded() {
        let (machine, agreed, wall) = node();
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!((wall.now().0, agreed.last_step().time().0), (T + 9_000, 0));
        machine.set(UnixMs(T + HOUR_MS));
        assert_eq!((wall.now().0, agreed.last_step().time().0), (T + HOUR_MS + 9_000, T + HOUR_MS + 9_000));
        tokio::time::advance(Duration::from_secs(9)).await;
        machine.set(UnixMs(T));
        assert_eq!((wall.now().0, agreed.last_step().time().0), (T + 18_000, T + 18_000));
        agreed.set_agreed(Some(UnixMs(T)));
        machine.set(UnixMs(0));
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!((wall.now().0, agreed.last_step().time().0), (T + 27_000, T + 18_000), "that was not followed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_near_the_limit_changes_the_time_once() {
        let (machine, agreed, wall) = node();
        let mut seen = Vec::new();
        for ahead in [999, 1001, 999, 1001, 700, 499, 999] {
            machine.set(UnixMs(T + ahead));
            agreed.set_agreed(Some(UnixMs(T)));
            seen.push(wall.now().0 - T);
        }
        assert_eq!(seen, [999, 0, 0, 0, 0, 499, 999]);
    }
}
