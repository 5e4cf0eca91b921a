//! Tries all schedules of overlapping rounds on three replicas and two keys. `docs/internals/overlap.md` has the rules.
//!
//! This is a model, and runs none of the product's code. Node 0 proposes up to three groups, and node 2 may propose one against
//! them. Messages arrive in any order or never. The protocol of two rounds, by which a later update decides what is left, is one step.

#![allow(clippy::print_stdout, reason = "the counts and the ways to the faults are shown with `--nocapture`")]

mod judge;
mod state;
mod steps;

use std::collections::{HashMap, VecDeque};

use state::{Proposal, State, Version};
use steps::Step;

/// The keys of a group, as bits.
const X: u8 = 1;
const Y: u8 = 2;

/// A way to break the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mistake {
    /// A replica accepts a child although it lacks the parent's result.
    ChildNeedsNoParent,
    /// The proposer reserves a key for a child although it has stored a write above the parent.
    ChildIgnoresNewerWrite,
    /// The proposer stores a child whatever has become of its parent.
    ChildOvertakesParent,
    /// A child of unknown outcome leaves no minimum ballot.
    ChildLeavesNoMinBallot,
    /// The entry of a child of one key is like that of any other group.
    ChildOmitsReceipts,
    /// The same, but the proposer notes the parent's entry in its own ledger, and withdraws it if both replicas refuse.
    ProposerNotesParent,
    /// An intent that its proposer has given up is in the way of none of its later groups.
    AbandonedIntentAdmitsChildren,
}

/// What may happen in one search.
#[derive(Clone, Debug, Default)]
struct Scenario {
    proposals: Vec<Proposal>,
    /// The version and the key of a plain write.
    plain_write: Option<(Version, usize)>,
    /// Whether one node may lose its memory, or all their power.
    has_fault: bool,
    mistake: Option<Mistake>,
}

impl Scenario {
    /// Node 0 proposes groups of these keys, under the ballots 2, 4 and 6.
    fn of(groups: &[u8]) -> Self {
        let proposals = groups.iter().zip([2, 4, 6]).map(|(&keys, ballot)| Proposal { proposer: 0, ballot, keys });
        Self { proposals: proposals.collect(), ..Self::default() }
    }

    fn with_rival(mut self, ballot: Version, keys: u8) -> Self {
        self.proposals.push(Proposal { proposer: 2, ballot, keys });
        self
    }

    fn with_plain_write(self, version: Version, key: usize) -> Self {
        Self { plain_write: Some((version, key)), ..self }
    }

    fn with_fault(self) -> Self {
        Self { has_fault: true, ..self }
    }

    fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    /// The number of states that can be reached, or the shortest way to one that is wrong.
    fn search(&self) -> Result<usize, String> {
        let mut predecessors: HashMap<State, Option<(State, Step)>> = HashMap::from([(State::default(), None)]);
        let mut waiting = VecDeque::from([State::default()]);
        while let Some(state) = waiting.pop_front() {
            if let Some(fault) = judge::fault_of(self, &state) {
                let back = std::iter::successors(predecessors[&state], |(before, _)| predecessors[before]);
                let mut path: Vec<_> = back.map(|(_, step)| step).collect();
                path.reverse();
                return Err(format!("{fault} after {path:?} in {self:?}"));
            }
            for (step, next) in steps::successors(self, &state) {
                predecessors.entry(next).or_insert_with(|| {
                    waiting.push_back(next);
                    Some((state, step))
                });
            }
        }
        Ok(predecessors.len())
    }
}

fn scenarios() -> Vec<Scenario> {
    let mut all = vec![
        Scenario::of(&[X, X]).with_rival(1, X).with_plain_write(5, 0),
        Scenario::of(&[X, X, X]).with_fault(),
        Scenario::of(&[X, X | Y, Y]),
        Scenario::of(&[X | Y, X, X]),
    ];
    for groups in [[X, X], [X | Y, X | Y], [X | Y, X], [X, X | Y]] {
        let keys = if groups[0] == groups[1] { 0..1 } else { 0..2 };
        all.push(Scenario::of(&groups).with_fault());
        for (key, version) in keys.flat_map(|key| [1, 3, 5].map(|version| (key, version))) {
            all.push(Scenario::of(&groups).with_rival(version, 1 << key));
            all.push(Scenario::of(&groups).with_plain_write(version, key));
        }
    }
    all.push(Scenario::of(&[X, X]).with_plain_write(3, 0).with_fault());
    all.push(Scenario::of(&[X, X]).with_rival(3, X).with_fault());
    all
}

#[test]
fn no_schedule_loses_or_repeats_an_update() {
    let states: usize = scenarios().iter().map(|scenario| scenario.search().unwrap()).sum();
    println!("{states} states");
    assert!(states > 100_000, "the search has ended early");
}

#[test]
fn each_mistake_is_found() {
    use Mistake::*;
    for (mistake, scenario) in [
        (ChildNeedsNoParent, Scenario::of(&[X, X]).with_rival(3, X)),
        (ChildIgnoresNewerWrite, Scenario::of(&[X, X]).with_plain_write(3, 0)),
        (ChildOvertakesParent, Scenario::of(&[X | Y, X])),
        (ChildLeavesNoMinBallot, Scenario::of(&[X, X]).with_plain_write(3, 0)),
        (ChildOmitsReceipts, Scenario::of(&[X, X])),
        (ProposerNotesParent, Scenario::of(&[X, X]).with_rival(1, X).with_plain_write(5, 0)),
        (AbandonedIntentAdmitsChildren, Scenario::of(&[X | Y, X])),
    ] {
        let found = Scenario { mistake: Some(mistake), ..scenario }.search();
        println!("{}", found.expect_err(&format!("{mistake:?} does no harm")));
    }
}
