//! Where the time of an update goes at its proposer. Its attempts have the times of their rounds, and between them it waits.

use ringkv_base::util::phases::{self, Phase, PhaseTimes};
use tokio::time::Instant;

/// The times of an update before its present round. Most updates have had no earlier one, and allocate nothing.
#[derive(Default)]
pub(in crate::coordinator::update) struct Timing(Option<Box<Earlier>>);

#[derive(Clone, Copy)]
struct Earlier {
    times: PhaseTimes,
    counted_to: Instant,
    /// What it has been waiting for since then.
    waits_for: Phase,
}

impl Timing {
    /// Its times since it `arrived_at`, with those of the round that calls this.
    pub(in crate::coordinator::update) fn so_far(&self, arrived_at: Instant, has_lost: bool) -> PhaseTimes {
        self.with_round(arrived_at, has_lost).0
    }

    /// Notes that it leaves the round that calls this, if one does, and then `waits_for` something.
    pub(in crate::coordinator::update) fn begin_wait(&mut self, arrived_at: Instant, waits_for: Phase) {
        let (times, counted_to) = self.with_round(arrived_at, waits_for == Phase::Conflicts);
        self.0 = Some(Box::new(Earlier { times, counted_to, waits_for }));
    }

    fn with_round(&self, arrived_at: Instant, has_lost: bool) -> (PhaseTimes, Instant) {
        let none = Earlier { times: PhaseTimes::default(), counted_to: arrived_at, waits_for: Phase::Queue };
        let Earlier { mut times, counted_to, waits_for } = self.0.as_deref().copied().unwrap_or(none);
        let round = phases::with_timer(|round| {
            times.add_all(&if has_lost { round.times.into_lost() } else { round.times });
            [round.began, round.counted_to]
        });
        let [began, ended] = round.unwrap_or_else(|| [Instant::now(); 2]);
        times.add(waits_for, began.saturating_duration_since(counted_to));
        (times, ended)
    }
}
