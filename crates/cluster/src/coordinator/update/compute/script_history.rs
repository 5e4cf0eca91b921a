//! Which scripts have lately written nothing, as a rate limiter that says no. Their next calls are tried as reads (`read_only.rs`).
//!
//! It is only a guess: a wrong one costs a run of the script. So scripts and keys may share a counter, and no lock is needed.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU8, Ordering};

use fnv::FnvHasher;

use crate::coordinator::update::{ScriptCall, ScriptCode};

const COUNTERS: usize = 4096;
/// A call that writes nothing adds one to its counter, up to the first number, and any other halves it. From the second number on,
/// a call is tried as a read. So a rare write changes nothing, and a script that writes every other time is never run twice.
const COUNT_MAX: u8 = 8;
const COUNT_TO_READ: u8 = 4;

/// A counter for each script and first key.
pub(in crate::coordinator::update) struct ScriptHistories(Box<[AtomicU8]>);

/// The recent calls of one script with one first key.
#[derive(Clone, Copy)]
pub struct ScriptHistory<'a>(&'a AtomicU8);

impl Default for ScriptHistories {
    fn default() -> Self {
        Self((0..COUNTERS).map(|_| AtomicU8::new(0)).collect())
    }
}

impl ScriptHistories {
    pub(super) fn of(&self, call: &ScriptCall, first_key: &[u8]) -> ScriptHistory<'_> {
        let mut hasher = FnvHasher::default();
        match &call.code {
            ScriptCode::Text(_) => call.digest.hash(&mut hasher),
            ScriptCode::Function { name, .. } => hasher.write(name),
        }
        hasher.write(first_key);
        #[expect(clippy::cast_possible_truncation, reason = "any bits of the hash serve")]
        ScriptHistory(&self.0[hasher.finish() as usize % COUNTERS])
    }
}

impl ScriptHistory<'_> {
    /// Whether the next call is likely to write nothing.
    #[must_use]
    pub fn suggests_read(self) -> bool {
        self.0.load(Ordering::Relaxed) >= COUNT_TO_READ
    }

    /// Notes a call, which a read has served or could have served if it `is_read`.
    pub fn note(self, is_read: bool) {
        let count = self.0.load(Ordering::Relaxed);
        self.0.store(if is_read { COUNT_MAX.min(count + 1) } else { count / 2 }, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 calls are tried as reads, if every so many writes.
    fn reads_tried(period: usize) -> usize {
        let counter = AtomicU8::new(0);
        let history = ScriptHistory(&counter);
        let is_tried = |call: &usize| {
            let is_tried = history.suggests_read();
            history.note(!call.is_multiple_of(period));
            is_tried
        };
        (1..=1000).filter(is_tried).count()
    }

    #[test]
    fn only_a_script_that_rarely_writes_is_tried_as_a_read() {
        assert_eq!([1, 2, 100].map(reads_tried), [0, 0, 996]);
    }
}
