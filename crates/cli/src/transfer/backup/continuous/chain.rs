//! Which keys a continuous backup has to read, and when. `docs/internals/captures.md` explains the rules.
//!
//! A *chain* is a base and the increments after it. Each *round* adds one increment. There is no I/O here, so the simulation drives the same rules.

use std::collections::BTreeSet;
use std::mem;

use ringkv_base::mutation::{Mutation, is_on};

/// What a name takes in memory beside its bytes.
const NAME_BYTES: usize = 64;

/// What a round has to do next.
#[derive(PartialEq, Eq, Debug)]
pub enum Step<'a> {
    /// Ask for changes, and pass them to [`Chain::add_names`].
    TakeNames,
    /// Begin the snapshot, and call [`Chain::note_mark`].
    Mark,
    /// Read some of these keys from the snapshot, from the first on, and pass each to [`Chain::note_read`].
    Read(&'a [Vec<u8>]),
    /// Store the file, and call [`Chain::end_round`].
    Store,
}

#[derive(Default)]
enum Round {
    /// None is under way.
    #[default]
    None,
    /// Names are taken before the moment only to keep the snapshot short.
    BeforeMark,
    Marking,
    /// It has the names that were due at the moment.
    AfterMark(BTreeSet<Vec<u8>>),
    Reading {
        names: Vec<Vec<u8>>,
        done: usize,
    },
}

/// The state of one chain, whose live capture began before its base.
#[derive(Default)]
pub struct Chain {
    /// The keys that the next round reads.
    due: BTreeSet<Vec<u8>>,
    due_bytes: usize,
    round: Round,
}

impl Chain {
    /// The next step. It begins a round if none is under way.
    pub fn next_step(&mut self) -> Step<'_> {
        if let Round::None = self.round {
            self.round = Round::BeforeMark;
        }
        match &self.round {
            Round::None | Round::BeforeMark | Round::AfterMark(_) => Step::TakeNames,
            Round::Marking => Step::Mark,
            Round::Reading { names, done } if *done < names.len() => Step::Read(&names[*done..]),
            Round::Reading { .. } => Step::Store,
        }
    }

    /// Takes the names of changed keys, at any time. With `is_last`, no node had more.
    pub fn add_names(&mut self, names: impl IntoIterator<Item = Vec<u8>>, is_last: bool) {
        for name in names {
            self.make_due(name);
        }
        self.round = match mem::take(&mut self.round) {
            Round::BeforeMark if is_last => Round::Marking,
            // The write of such a late name may be on either side of the moment, so this round and the next read it.
            Round::AfterMark(mut names) if is_last => {
                names.extend(self.due.iter().cloned());
                if is_on(Mutation::LateNamesAreForgotten) {
                    self.take_due();
                }
                Round::Reading { names: names.into_iter().collect(), done: 0 }
            }
            round => round,
        };
    }

    /// The snapshot of the round has begun.
    pub fn note_mark(&mut self) {
        self.round = Round::AfterMark(self.take_due());
        if is_on(Mutation::NoNamesAfterMark) {
            self.add_names([], true);
        }
    }

    /// A key was read for the round, or for the base. One that is not stable may change without being reported again.
    pub fn note_read(&mut self, name: Vec<u8>, is_stable: bool) {
        if let Round::Reading { done, .. } = &mut self.round {
            *done += 1;
        }
        if !is_stable && !is_on(Mutation::UnstableKeyIsForgotten) {
            self.make_due(name);
        }
    }

    /// Ends the round at any step.
    pub fn end_round(&mut self, is_stored: bool) {
        match mem::take(&mut self.round) {
            _ if is_stored || is_on(Mutation::FailedRoundForgetsNames) => {}
            Round::AfterMark(names) => self.add_names(names, false),
            Round::Reading { names, .. } => self.add_names(names, false),
            Round::None | Round::BeforeMark | Round::Marking => {}
        }
    }

    /// Takes over the names of an `earlier` chain, which has just taken all from the nodes. If that is done before each
    /// [`Step::TakeNames`], the increment fits the last moment of that chain as well.
    pub fn continue_from(&mut self, earlier: &mut Self) {
        self.add_names(earlier.take_due(), false);
    }

    /// About how much memory the names for the next round take.
    #[must_use]
    pub(crate) fn due_bytes(&self) -> usize {
        self.due_bytes
    }

    fn make_due(&mut self, name: Vec<u8>) {
        let bytes = NAME_BYTES + name.len();
        if self.due.insert(name) {
            self.due_bytes += bytes;
        }
    }

    fn take_due(&mut self) -> BTreeSet<Vec<u8>> {
        self.due_bytes = 0;
        mem::take(&mut self.due)
    }
}
