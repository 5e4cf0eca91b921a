//! When the guesses of a slow script are checked, and when a key is read in place of a guess: a plain state machine.
//!
//! A read before each key costs a round trip for each, and a run after each wrong guess costs the square of the keys. So the
//! number of keys that a run reads before it uses them doubles with each run, and the rest is read together.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

/// How long a run goes on with an unchecked guess at first, and by which factor that grows. So a script that loops on a guess
/// is stopped soon, and one with a million keys loses less than a second to repetitions.
const FIRST_PATIENCE: Duration = Duration::from_millis(10);
const PATIENCE_FACTOR: u32 = 8;
/// A wrong run was worth its time if it has named so many keys, but only so often.
const MANY_GUESSES: usize = 32;
const WRONG_RUNS_MAX: usize = 3;
const FIRST_SINGLE_READS: usize = 4;
/// So many of the latest single reads are kept as examples.
const EXAMPLES_MAX: usize = 8;

pub(super) struct Plan {
    pub(super) patience: Duration,
    wrong_runs: usize,
    /// How many keys the current run reads before it uses them, and how many of these are left.
    single_reads: usize,
    single_reads_left: usize,
    examples: VecDeque<Bytes>,
}

impl Plan {
    pub(super) fn new(reads_first: bool) -> Self {
        let single_reads = if reads_first { FIRST_SINGLE_READS } else { 0 };
        Self {
            patience: FIRST_PATIENCE,
            wrong_runs: 0,
            single_reads,
            single_reads_left: single_reads,
            examples: VecDeque::new(),
        }
    }

    /// Whether guesses have been wrong so often that they are not left to the prepare.
    pub(super) fn reads_first(&self) -> bool {
        self.single_reads > 0
    }

    /// Whether this key is read before it is used.
    pub(super) fn takes_single_read(&mut self, key: &Bytes) -> bool {
        let Some(left) = self.single_reads_left.checked_sub(1) else { return false };
        self.single_reads_left = left;
        if self.examples.len() == EXAMPLES_MAX {
            self.examples.pop_front();
        }
        self.examples.push_back(key.clone());
        true
    }

    /// Of the keys that were read singly, the latest whose name is most like this one, apart from digits.
    pub(super) fn example_for(&self, key: &[u8]) -> Option<&Bytes> {
        fn letters(name: &[u8]) -> impl DoubleEndedIterator<Item = &u8> {
            name.iter().filter(|byte| !byte.is_ascii_digit())
        }
        self.examples.iter().max_by_key(|example| {
            let prefix = letters(example).zip(letters(key)).take_while(|(one, other)| one == other);
            let suffix = letters(example).rev().zip(letters(key).rev()).take_while(|(one, other)| one == other);
            prefix.count() + suffix.count()
        })
    }

    /// Notes the check of so many guesses. Unless all `are_right`, another run follows.
    pub(super) fn note_check(&mut self, guesses: usize, are_right: bool) {
        if are_right || guesses >= MANY_GUESSES {
            self.patience = self.patience.saturating_mul(PATIENCE_FACTOR);
        }
        if are_right {
            return;
        }
        self.wrong_runs += 1;
        if self.reads_first() || guesses < MANY_GUESSES || self.wrong_runs > WRONG_RUNS_MAX {
            self.single_reads = self.single_reads.saturating_mul(2).max(FIRST_SINGLE_READS);
            self.single_reads_left = self.single_reads;
        }
        if guesses < MANY_GUESSES {
            self.patience = FIRST_PATIENCE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_show_one_at_a_time_take_few_runs() {
        let (mut plan, mut runs) = (Plan::new(false), 1);
        for _ in 0..100_000 {
            if !plan.takes_single_read(&Bytes::new()) {
                plan.note_check(1, false);
                runs += 1;
            }
        }
        assert_eq!((runs, plan.patience), (16, FIRST_PATIENCE));
    }

    #[test]
    fn runs_that_name_many_keys_go_on_guessing_for_a_while() {
        let mut plan = Plan::new(false);
        for reads_first in [false, false, false, true] {
            plan.note_check(1000, false);
            assert_eq!(plan.reads_first(), reads_first);
        }
    }

    #[test]
    fn the_example_is_a_key_of_the_same_sort() {
        let mut plan = Plan::new(true);
        for key in ["user:11", "user:11:tags", "order:af3", "user:12"] {
            assert!(plan.takes_single_read(&key.into()));
        }
        let examples = ["user:12:tags", "user:13", "order:7cb"].map(|key| plan.example_for(key.as_bytes()).unwrap());
        assert_eq!(examples, ["user:11:tags", "user:12", "order:af3"]);
    }
}
