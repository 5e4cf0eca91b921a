//! Decides when two replicas whose digests differ exchange records.
//!
//! Under load a slot differs for a moment whenever a write is in flight. Acting on each difference would double the
//! cost of writes. So a difference must either be stable, seen twice with both digests unchanged, or persist: a slot
//! that is written all the time is never stable, and is exchanged after [`ROUNDS_MAX`] rounds. An exchange that brought
//! nothing (the peer is the one that lacks a record, or a node cannot accept it) makes the next one wait twice as long.

use ringkv_base::time::UnixMs;
use ringkv_peer::{Digest, DigestState};

/// Rounds after which a slot that differs is exchanged, whatever its digests.
const ROUNDS_MAX: u32 = 8;
/// How many times the wait can double.
const DOUBLINGS_MAX: u32 = 5;

/// The result of comparing with one peer, over the slots that both nodes keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerAgreement {
    /// Slots that were found equal in the last comparison.
    pub equal: u32,
    /// Slots that differed in the same way as in the comparison before. Slots being written or synced count in neither number.
    pub differing: u32,
    /// When the nodes last compared; `None` before the first time.
    pub compared_at: Option<UnixMs>,
    /// Since then, each slot was found equal or being written. The latter may never be found equal, and is exchanged from time to time.
    pub agreed_at: Option<UnixMs>,
}

/// What to do about a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum CompareResult {
    /// Nothing: both replicas hold the same.
    Agree,
    /// Nothing yet: the digests allow no conclusion, or the next exchange is not due.
    Wait,
    /// Exchange records now.
    Exchange,
}

/// The history of a slot that was found to differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::node) struct MismatchHistory {
    /// Both digests at the last comparison, if they were stable.
    sums: Option<(u64, u64)>,
    /// For how many comparisons `sums` has not changed.
    unchanged: u32,
    /// For how many comparisons the slot has differed.
    rounds: u32,
    /// How many exchanges in a row brought nothing.
    empty_exchanges: u32,
}

impl MismatchHistory {
    /// Updates the history after an exchange that brought so many records.
    pub(super) fn exchanged(&mut self, records: usize) {
        let empty_exchanges = if records == 0 { (self.empty_exchanges + 1).min(DOUBLINGS_MAX) } else { 0 };
        *self = Self { sums: self.sums, empty_exchanges, ..Self::default() };
    }

    fn next(self, ours: Digest, theirs: Digest) -> Self {
        let is_stable = ours.state.max(theirs.state) == DigestState::Stable;
        let sums = is_stable.then_some((ours.sum, theirs.sum));
        let is_unchanged = is_stable && sums == self.sums;
        // A digest has changed, so the next exchange may bring something.
        let empty_exchanges = if is_stable && self.sums.is_some() && !is_unchanged { 0 } else { self.empty_exchanges };
        let unchanged = if is_unchanged { self.unchanged + 1 } else { 0 };
        Self { sums, unchanged, rounds: self.rounds + 1, empty_exchanges }
    }

    /// Whether the difference has stayed as it was, so that no write in flight explains it.
    pub(super) fn is_lasting(self) -> bool {
        self.unchanged > 0
    }

    fn is_due(self) -> bool {
        self.unchanged >= 1 << self.empty_exchanges || self.rounds >= ROUNDS_MAX << self.empty_exchanges
    }
}

/// Decides what the digests of a slot mean after `before`. Also returns the new history.
pub(in crate::node) fn compare(
    before: Option<MismatchHistory>,
    ours: Digest,
    theirs: Digest,
) -> (CompareResult, Option<MismatchHistory>) {
    if ours.agrees_with(theirs) {
        return (CompareResult::Agree, None);
    }
    if ours.state.max(theirs.state) == DigestState::Syncing || ours.sum == theirs.sum {
        return (CompareResult::Wait, None);
    }
    let history = before.unwrap_or_default().next(ours, theirs);
    (if history.is_due() { CompareResult::Exchange } else { CompareResult::Wait }, Some(history))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stable(sum: u64) -> Digest {
        Digest { sum, state: DigestState::Stable }
    }

    fn unstable(sum: u64) -> Digest {
        Digest { sum, state: DigestState::Unstable }
    }

    /// Compares one pair of digests after the other.
    fn compare_all(pairs: impl IntoIterator<Item = (Digest, Digest)>) -> Vec<CompareResult> {
        let mut history = None;
        let one = |(ours, theirs)| {
            let (result, next) = compare(history, ours, theirs);
            history = next;
            result
        };
        pairs.into_iter().map(one).collect()
    }

    use CompareResult::{Agree, Exchange, Wait};

    #[test]
    fn a_stable_difference_leads_to_an_exchange_when_it_is_seen_again() {
        assert_eq!(compare_all([(stable(1), stable(2)); 2]), [Wait, Exchange]);
        let moves = [(stable(1), stable(2)), (stable(3), stable(2)), (stable(3), stable(2))];
        assert_eq!(compare_all(moves), [Wait, Wait, Exchange]);
    }

    #[test]
    fn only_a_difference_that_stays_as_it_is_counts_as_lasting() {
        let mut history = None;
        let mut is_lasting = |ours| {
            history = compare(history, ours, stable(100)).1;
            history.is_some_and(MismatchHistory::is_lasting)
        };
        assert!((0..20).all(|round| !is_lasting(stable(round))), "writes are in flight");
        assert!((0..20).all(|_| !is_lasting(unstable(1))), "so they are here");
        assert_eq!([stable(1); 3].map(is_lasting), [false, true, true]);
    }

    #[test]
    fn a_difference_that_goes_away_leaves_nothing_behind() {
        let pairs = [(stable(1), stable(2)), (stable(2), stable(2)), (stable(1), stable(2))];
        assert_eq!(compare_all(pairs), [Wait, Agree, Wait]);
    }

    #[test]
    fn a_slot_that_is_always_unstable_is_exchanged_after_some_rounds() {
        let results = compare_all((0..8).map(|round| (unstable(round), stable(100))));
        assert_eq!(results, [[Wait; 7].as_slice(), &[Exchange]].concat());
    }

    #[test]
    fn equal_sums_of_an_unstable_slot_are_neither_agreement_nor_difference() {
        assert_eq!(compare_all([(unstable(1), stable(1)); 20]), [Wait; 20]);
    }

    #[test]
    fn a_syncing_slot_is_left_out() {
        assert_eq!(compare_all([(stable(1), Digest::SYNCING); 20]), [Wait; 20]);
        assert_eq!(compare_all([(Digest::SYNCING, Digest::SYNCING); 2]), [Wait; 2]);
    }

    #[test]
    fn an_exchange_that_brought_nothing_is_repeated_less_and_less_often_until_something_moves() {
        let (ours, theirs) = (stable(1), stable(2));
        let (mut history, mut waits) = (None, Vec::new());
        for _ in 0..8 {
            let mut wait = 0;
            loop {
                let (result, next) = compare(history, ours, theirs);
                history = next;
                wait += 1;
                if result == Exchange {
                    break;
                }
            }
            history.as_mut().unwrap().exchanged(0);
            waits.push(wait);
        }
        assert_eq!(waits, [2, 2, 4, 8, 16, 32, 32, 32]);
        let (_, moved) = compare(history, stable(3), theirs);
        assert_eq!(compare(moved, stable(3), theirs).0, Exchange);
    }
}
