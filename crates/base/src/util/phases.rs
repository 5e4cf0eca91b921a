//! Where the time of a request goes.
//!
//! A session or a round runs its work under a [`PhaseTimer`]. Code at any depth that has waited for something then calls [`spent`], which
//! gives the time since the previous call to that phase. So no function in between has to pass a timer on. Without a timer, the calls do nothing.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use scoped_tls_hkt::scoped_thread_local;
use smallvec::SmallVec;
use tokio::time::Instant;

scoped_thread_local!(static mut TIMER: PhaseTimer);

/// What a request does or waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Its node does not let it begin yet.
    Throttle,
    /// Earlier updates of its keys have not ended.
    Queue,
    /// It has lost to another request, or waits for one that has.
    Conflicts,
    /// Another node has not replied.
    Peer,
    /// Its changes are not in the log.
    Disk,
    /// It is being computed.
    Work,
}

impl Phase {
    /// Every phase, in the order of declaration.
    pub const ALL: [Self; 6] = [Self::Throttle, Self::Queue, Self::Conflicts, Self::Peer, Self::Disk, Self::Work];

    /// Its lowercase name in reports.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Throttle => "throttle",
            Self::Queue => "queue",
            Self::Conflicts => "conflicts",
            Self::Peer => "peer",
            Self::Disk => "disk",
            Self::Work => "work",
        }
    }
}

/// The time of a request in each phase, up to 71 minutes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PhaseTimes {
    micros: [u32; Phase::ALL.len()],
    /// The longest wait for one peer, and the number of that node.
    longest_wait: Option<(u32, u16)>,
}

impl PhaseTimes {
    /// The microseconds spent in `phase`.
    #[inline]
    #[must_use]
    pub fn micros(&self, phase: Phase) -> u64 {
        self.micros[phase as usize].into()
    }

    pub(crate) fn total(&self) -> Duration {
        Duration::from_micros(self.micros.into_iter().map(u64::from).sum())
    }

    /// The number of the node for which it has waited longest.
    #[must_use]
    pub fn peer(&self) -> Option<u16> {
        self.longest_wait.map(|(_, peer)| peer)
    }

    /// Adds `time` to `phase`, saturating at about 71 minutes.
    #[inline]
    pub fn add(&mut self, phase: Phase, time: Duration) {
        self.add_micros(phase, micros_of(time));
    }

    #[inline]
    fn add_micros(&mut self, phase: Phase, micros: u32) {
        self.micros[phase as usize] = self.micros[phase as usize].saturating_add(micros);
    }

    #[inline]
    pub(crate) fn add_wait_for(&mut self, peer: u16, time: Duration) {
        let micros = micros_of(time);
        self.add_micros(Phase::Peer, micros);
        self.longest_wait = self.longest_wait.max(Some((micros, peer)));
    }

    /// Adds the times of `other` phase by phase, and keeps the longer of the two longest waits for a peer.
    pub fn add_all(&mut self, other: &Self) {
        for phase in Phase::ALL {
            self.add_micros(phase, other.micros[phase as usize]);
        }
        self.longest_wait = self.longest_wait.max(other.longest_wait);
    }

    /// The same for an attempt that has lost: its round trips are the price of the conflict.
    #[must_use]
    pub fn into_lost(mut self) -> Self {
        let wasted = std::mem::take(&mut self.micros[Phase::Peer as usize]);
        self.add_micros(Phase::Conflicts, wasted);
        Self { longest_wait: None, ..self }
    }

    /// The same without its work.
    #[must_use]
    pub fn waits(mut self) -> Self {
        self.micros[Phase::Work as usize] = 0;
        self
    }

    /// The times of a request that has taken so long. What no phase has is work. If they have more, all shrink alike.
    #[must_use]
    pub fn fitted_to(mut self, time: Duration) -> Self {
        let (total, time) = (self.micros.into_iter().map(u64::from).sum::<u64>(), micros_of(time));
        if let Some(rest) = u32::try_from(total).ok().and_then(|total| time.checked_sub(total)) {
            self.add_micros(Phase::Work, rest);
            return self;
        }
        let shrink = |micros| u32::try_from(u64::from(micros) * u64::from(time) / total).unwrap_or(micros);
        Self {
            micros: self.micros.map(shrink),
            longest_wait: self.longest_wait.map(|(wait, peer)| (shrink(wait), peer)),
        }
    }

    /// `micros:u32{6} [micros:u32 peer:u16]`, big-endian.
    pub fn encode(&self) -> SmallVec<[u8; size_of::<Self>()]> {
        let mut out = SmallVec::new();
        out.extend_from_slice(self.micros.map(u32::to_be_bytes).as_flattened());
        if let Some((micros, peer)) = self.longest_wait {
            out.extend_from_slice(&micros.to_be_bytes());
            out.extend_from_slice(&peer.to_be_bytes());
        }
        out
    }

    /// Reads the output of `encode`; `None` if `input` has the wrong length.
    #[must_use]
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let mut times = Self::default();
        for micros in &mut times.micros {
            *micros = input.try_get_u32().ok()?;
        }
        if !input.is_empty() {
            times.longest_wait = Some((input.try_get_u32().ok()?, input.try_get_u16().ok()?));
        }
        input.is_empty().then_some(times)
    }
}

#[inline]
fn micros_of(time: Duration) -> u32 {
    match time.as_secs() {
        0 => time.subsec_micros(),
        _ => u32::try_from(time.as_micros()).unwrap_or(u32::MAX),
    }
}

/// Measures the phases of a client's batch, or of a round of updates.
pub struct PhaseTimer {
    /// When the measured work started.
    pub began: Instant,
    /// The moment up to which the time has been given to phases.
    pub counted_to: Instant,
    /// The time attributed to each phase so far.
    pub times: PhaseTimes,
    /// Set if the batch is a write that has left with a group. All its time counts as this, which saves a reading of the clock.
    pub group_wait: Option<MainWait>,
    /// The id of the client, if the work is that of one.
    pub client: Option<u64>,
    /// The longest wait for an update, and the first key of that update.
    pub slowest_update: Option<(Duration, Bytes)>,
}

impl PhaseTimer {
    /// A timer that counts from `began`. `client` is the id of the client whose work it measures, if any.
    #[inline]
    #[must_use]
    pub fn new(began: Instant, client: Option<u64>) -> Self {
        Self { began, counted_to: began, times: PhaseTimes::default(), group_wait: None, client, slowest_update: None }
    }

    /// Runs `work` under this timer.
    #[inline]
    pub fn measure<F: Future>(&mut self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.measure_call(|| work.as_mut().poll(context)))
    }

    /// The same for work that does not wait.
    #[inline]
    pub fn measure_call<T>(&mut self, work: impl FnOnce() -> T) -> T {
        TIMER.set(self, work)
    }

    /// Adds the time from `counted_to` until `now` to `phase`, and returns that time.
    #[inline]
    pub fn spent_until(&mut self, phase: Phase, now: Instant) -> Duration {
        let time = self.advance(now);
        self.times.add(phase, time);
        time
    }

    /// Counts the wait for a group, if there was one. The batch has taken so long.
    #[inline]
    pub fn end_group_wait(&mut self, time: Duration) {
        match self.group_wait.take() {
            Some(MainWait(Phase::Peer, peer)) => self.times.add_wait_for(peer, time),
            Some(MainWait(phase, _)) => self.times.add(phase, time),
            None => {}
        }
    }

    /// Begins a new phase, and returns the time of the one before, which is counted nowhere.
    #[inline]
    pub fn advance(&mut self, now: Instant) -> Duration {
        now.saturating_duration_since(std::mem::replace(&mut self.counted_to, now))
    }
}

/// Calls `act` with the timer of the work that is running, if that has one.
#[inline]
pub fn with_timer<T>(act: impl FnOnce(&mut PhaseTimer) -> T) -> Option<T> {
    TIMER.is_set().then(|| TIMER.with(act))
}

/// Calls `act`, within which no time is given to any phase.
pub fn unmeasured<T>(act: impl FnOnce() -> T) -> T {
    PhaseTimer::new(Instant::now(), None).measure_call(act)
}

/// Gives the time since the previous call to this phase, and returns it.
#[expect(clippy::must_use_candidate, reason = "most callers only record the time")]
pub fn spent(phase: Phase) -> Duration {
    with_timer(|timer| timer.spent_until(phase, Instant::now())).unwrap_or_default()
}

/// As [`spent`], when the node with this number has replied or is given up.
pub fn waited_for(peer: u16) {
    with_timer(|timer| {
        let time = timer.advance(Instant::now());
        timer.times.add_wait_for(peer, time);
    });
}

/// What a group of plain writes has mostly waited for: a phase, and for [`Phase::Peer`] the number of a node.
#[derive(Clone, Copy)]
pub struct MainWait(Phase, u16);

impl MainWait {
    /// No wait: all the time counts as work.
    pub const NOTHING: Self = Self(Phase::Work, 0);

    /// That of the work which is running.
    #[inline]
    #[must_use]
    pub fn so_far() -> Self {
        let main = |PhaseTimer { times, .. }: &mut PhaseTimer| {
            let is_longer = |phase: &Phase| times.micros(*phase) > times.micros(Phase::Peer);
            let other = [Phase::Conflicts, Phase::Throttle].into_iter().find(is_longer);
            other.map(|phase| Self(phase, 0)).or(times.peer().map(|peer| Self(Phase::Peer, peer)))
        };
        with_timer(main).flatten().unwrap_or(Self::NOTHING)
    }
}

/// As [`spent`], when an update has ended that has had these `times` at its proposer. If that is a `peer`, the rest was a wait for it.
pub fn waited_for_update(times: &PhaseTimes, key: Option<&Bytes>, peer: Option<u16>) {
    with_timer(|timer| {
        let time = timer.advance(Instant::now());
        let at_proposer = if peer.is_some() { time.min(times.total()) } else { time };
        timer.times.add_all(&times.fitted_to(at_proposer));
        if let Some(peer) = peer {
            timer.times.add_wait_for(peer, time.saturating_sub(at_proposer));
        }
        if let Some(key) = key.filter(|_| timer.slowest_update.as_ref().is_none_or(|(longest, _)| time > *longest)) {
            timer.slowest_update = Some((time, key.clone()));
        }
    });
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn millis(times: &PhaseTimes) -> [u64; 6] {
        Phase::ALL.map(|phase| times.micros(phase) / 1000)
    }

    #[tokio::test(start_paused = true)]
    async fn each_wait_goes_to_the_phase_that_ends_it_and_other_tasks_have_no_part() {
        let mut timer = PhaseTimer::new(Instant::now(), None);
        let other = tokio::spawn(async {
            sleep(MS).await;
            spent(Phase::Disk)
        });
        let work = async {
            sleep(3 * MS).await;
            spent(Phase::Throttle);
            for (peer, wait) in [(1, 2), (2, 40), (1, 5)] {
                sleep(wait * MS).await;
                waited_for(peer);
            }
        };
        timer.measure(pin!(work)).await;
        assert_eq!((millis(&timer.times.fitted_to(51 * MS)), timer.times.peer()), ([3, 0, 0, 47, 0, 1], Some(2)));
        assert_eq!(millis(&timer.times.into_lost()), [3, 0, 47, 0, 0, 0]);
        assert_eq!(other.await.unwrap(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn updates_that_ran_side_by_side_count_only_for_the_time_that_was_waited() {
        let mut at_proposer = PhaseTimes::default();
        at_proposer.add(Phase::Queue, 30 * MS);
        at_proposer.add(Phase::Work, 10 * MS);
        let mut timer = PhaseTimer::new(Instant::now(), None);
        let work = async {
            for (key, wait) in [("first", 42), ("second", 4)] {
                sleep(wait * MS).await;
                waited_for_update(&at_proposer, Some(&key.into()), Some(7));
            }
        };
        timer.measure(pin!(work)).await;
        assert_eq!((millis(&timer.times), timer.times.peer()), ([0, 33, 0, 2, 0, 11], Some(7)));
        assert_eq!(timer.slowest_update, Some((42 * MS, "first".into())));
    }

    #[test]
    fn times_travel_whole_or_are_refused() {
        let mut times = PhaseTimes::default();
        times.add(Phase::Work, Duration::MAX);
        assert_eq!(PhaseTimes::decode(&times.encode()), Some(times));
        times.add_wait_for(3, MS);
        let bytes = times.encode();
        assert_eq!(PhaseTimes::decode(&bytes), Some(times));
        for wrong in [&[][..], &bytes[1..], &[&bytes[..], b"x"].concat()] {
            assert_eq!(PhaseTimes::decode(wrong), None);
        }
    }
}
