//! Merging is commutative, associative and idempotent: in all small scenarios, in whatever order copies arrive, once or
//! twice, and whatever is written and reverted in between, the replicas end up with the same newest record.

use ringkv_base::record::Record;

use super::*;
use crate::NewValue;

/// A copy to be merged: its version, and whether it is a value.
const COPIES: [(u64, bool); 4] = [(2, true), (4, false), (6, true), (8, true)];

/// All sequences of `length` over the numbers below `choices`.
fn sequences(choices: usize, length: u32) -> impl Iterator<Item = Vec<usize>> + Clone {
    (0..choices.pow(length)).map(move |code| (0..length).map(|place| code / choices.pow(place) % choices).collect())
}

/// A store in which each scenario has a key of its own, and nearly a slot.
struct Scenarios {
    bench: Bench,
    key: String,
    count: u16,
}

impl Scenarios {
    fn new() -> Self {
        let options = StoreOptions { uncommitted_bytes_max: usize::MAX, ..OPTIONS };
        Self { bench: Bench::with(options), key: String::new(), count: 0 }
    }

    fn next(&mut self) {
        self.count = (self.count + 1) % ringkv_base::ring::SLOT_COUNT;
        self.bench.slot = Slot::new(self.count).unwrap();
        self.key = format!("{}.{}", self.count, self.bench.list(self.bench.slot).len());
    }

    fn merge(&self, index: usize) {
        let (hlc, has_value) = COPIES[index];
        let value = has_value.then(|| hlc.to_string());
        let value = value.as_ref().map(String::as_bytes);
        self.bench.store.copy(
            self.bench.slot,
            Record::new(self.key.as_bytes(), value.map(NewValue::Copied), None),
            v(hlc),
            NOW,
        );
    }

    fn assert_newest_is_largest_of(&self, sequence: &[usize], scenario: &str) {
        let (hlc, has_value) = COPIES[*sequence.iter().max().unwrap()];
        assert_eq!(self.bench.newest(&self.key), Some(v(hlc)), "{scenario}");
        assert_eq!(self.bench.get(&self.key), has_value.then(|| hlc.to_string()), "{scenario}");
    }
}

/// The largest version of these copies.
fn largest_of(sequence: &[usize]) -> Version {
    v(sequence.iter().map(|&index| COPIES[index].0).max().unwrap())
}

#[test]
fn any_order_and_any_repetition_shows_the_largest() {
    let mut scenarios = Scenarios::new();
    for sequence in sequences(COPIES.len(), 5) {
        scenarios.next();
        for &index in &sequence {
            scenarios.merge(index);
        }
        scenarios.assert_newest_is_largest_of(&sequence, &format!("{sequence:?}"));
    }
}

#[test]
fn reverted_writes_change_no_merge() {
    // Before each copy comes an uncommitted write of some odd version. All of these are reverted at the end, except
    // those for which another one was refused: they stay.
    let odd = |write: usize| of_node(1 + 2 * write as u64, 1);
    let mut scenarios = Scenarios::new();
    let all = sequences(COPIES.len(), 4).flat_map(|copies| sequences(5, 4).map(move |writes| (copies.clone(), writes)));
    for (copies, writes) in all {
        scenarios.next();
        let mut observed = Vec::new();
        for (&copy, &write) in copies.iter().zip(&writes) {
            if let WriteResult::Stale(newer) = scenarios.bench.set(&scenarios.key, "open", odd(write)) {
                observed.push(newer);
            }
            scenarios.merge(copy);
        }
        let scenario = format!("{copies:?} {writes:?}");
        for version in (0..5).map(odd) {
            let is_observed = observed.contains(&version);
            let expected = if is_observed { RevertResult::Refused } else { RevertResult::Confirmed };
            assert_eq!(scenarios.bench.revert(&scenarios.key, version), expected, "{scenario}");
        }
        match observed.iter().max() {
            Some(&stays) if stays > largest_of(&copies) => {
                assert_eq!(scenarios.bench.newest(&scenarios.key), Some(stays), "{scenario}");
            }
            _ => scenarios.assert_newest_is_largest_of(&copies, &scenario),
        }
    }
}

#[test]
fn a_copy_adds_something_unless_what_is_here_stays() {
    let bench = Bench::new();
    let needs_copy = |version| bench.store.needs_copy(bench.slot, b"k", version, NOW);
    assert!(needs_copy(v(10)), "nothing is here");
    bench.set("k", "v", v(10));
    assert!(needs_copy(v(10)) && needs_copy(v(5)) && needs_copy(v(11)), "it may be taken back");
    bench.copy("k", "below", v(5));
    bench.get("k");
    assert!(!needs_copy(v(10)) && !needs_copy(v(5)) && needs_copy(v(11)), "somebody has read it");

    bench.set("k", "v", v(20));
    assert!(needs_copy(v(20)), "it is open");
    bench.copy("k", "v", v(20));
    assert!(!needs_copy(v(20)), "another replica keeps it");
    drop(bench.store.flush(v(30)));
    assert!(!needs_copy(v(30)) && needs_copy(v(31)), "a flush outranks all before it");
}
