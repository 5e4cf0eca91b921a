//! Puts the pops of blocked clients that were woken together in the order in which these have waited: a plain state machine.
//!
//! Each pop comes from its client's node, so they arrive in any order. The proposer holds them until all of their *wave* are
//! there. No rule of consistency depends on that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringkv_base::version::Version;
use ringkv_peer::Place;
use tokio::time::Instant;

/// The waves of which some pops have not arrived, with the pops `U` of each.
pub(in crate::coordinator::update) struct Waves<U>(BTreeMap<Version, Wave<U>>);

struct Wave<U> {
    /// Each with its rank. `None` once the wait for the missing ones is over.
    held: Option<Vec<(u32, U)>>,
    /// The ranks that are filled or passed. After a reset, one may be named twice.
    arrived: BTreeSet<u32>,
    /// When that wait is over; after that, when the wave is forgotten.
    due_at: Instant,
}

impl<U> Default for Waves<U> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<U> Waves<U> {
    /// Notes the pop for a place, or that none comes. Returns those that are to be queued now, in order.
    pub(in crate::coordinator::update) fn arrive(&mut self, place: Place, pop: Option<U>, due_at: Instant) -> Vec<U> {
        let wave = self.0.entry(place.wave).or_insert_with(|| Wave {
            held: Some(Vec::new()),
            arrived: BTreeSet::new(),
            due_at,
        });
        wave.arrived.insert(place.rank);
        let mut ready = Vec::new();
        match &mut wave.held {
            Some(held) => held.extend(pop.map(|pop| (place.rank, pop))),
            None => ready.extend(pop),
        }
        if wave.arrived.len() >= place.size as usize {
            ready.extend(in_order(wave.held.take()));
            self.0.remove(&place.wave);
        }
        ready
    }

    /// The pops that have waited long enough for missing ones. Those are let through when they come within another `patience`.
    pub(super) fn take_overdue(&mut self, now: Instant, patience: Duration) -> Vec<U> {
        let mut ready = Vec::new();
        self.0.retain(|_, wave| {
            if now < wave.due_at {
                return true;
            }
            wave.due_at = now + patience;
            let was_held = wave.held.is_some();
            ready.extend(in_order(wave.held.take()));
            was_held
        });
        ready
    }

    /// When [`Self::take_overdue`] has something to do.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().map(|wave| wave.due_at).min()
    }
}

fn in_order<U>(held: Option<Vec<(u32, U)>>) -> impl Iterator<Item = U> {
    let mut held = held.unwrap_or_default();
    held.sort_unstable_by_key(|(rank, _)| *rank);
    held.into_iter().map(|(_, pop)| pop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(1);

    fn place(rank: u32) -> Place {
        Place { wave: Version::default(), rank, size: 4 }
    }

    #[test]
    fn pops_are_held_until_each_place_is_filled_or_passed() {
        let (mut waves, due_at) = (Waves::default(), Instant::now());
        let ready = [(3, true), (1, false), (0, true), (2, true)]
            .map(|(rank, pops)| waves.arrive(place(rank), pops.then_some(rank), due_at));
        assert_eq!(ready, [vec![], vec![], vec![], vec![0, 2, 3]]);
        assert_eq!(waves.next_due(), None);
    }

    #[test]
    fn a_place_that_is_passed_after_its_pop_counts_once() {
        let (mut waves, due_at) = (Waves::default(), Instant::now());
        let ready = [(0, true), (0, false), (1, true), (2, true), (3, true)]
            .map(|(rank, pops)| waves.arrive(place(rank), pops.then_some(rank), due_at).len());
        assert_eq!(ready, [0, 0, 0, 0, 4]);
    }

    #[test]
    fn a_missing_pop_holds_the_others_up_once() {
        let (mut waves, start) = (Waves::default(), Instant::now());
        assert!([2, 1].iter().all(|&rank| waves.arrive(place(rank), Some(rank), start + PATIENCE).is_empty()));
        assert!(waves.take_overdue(start, PATIENCE).is_empty());
        assert_eq!(waves.take_overdue(start + PATIENCE, PATIENCE), [1, 2]);
        assert_eq!(waves.arrive(place(0), Some(0), start + 2 * PATIENCE), [0]);
        assert!(waves.take_overdue(start + 2 * PATIENCE, PATIENCE).is_empty());
        assert_eq!(waves.next_due(), None);
    }
}
