//! Result of a command with many keys: a count, or the first failure.

use crate::codec::{count_of, is_error, reply};
use crate::coordinator::{Outcome, ReplacedRecord};
use crate::peer::{ReadRecord, UpdateResult};

/// The kind of outcome that counts in one part of a multi-key command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PartialReply {
    /// Reads that found a value.
    Existing,
    /// Deletions that removed a value.
    Deleted,
    /// Nothing: only failures matter.
    Stored,
}

/// Result so far of a multi-key command, which may take several batches.
#[derive(Debug, Default)]
pub(super) struct MultiKeyResult {
    /// Keys counted.
    pub(super) count: i64,
    /// Error text of the first failure.
    pub(super) failure: Option<String>,
}

impl MultiKeyResult {
    /// Adds the outcomes of one part's operations.
    #[inline]
    pub(super) fn add(&mut self, part: PartialReply, outcomes: &[Outcome]) {
        for outcome in outcomes {
            match (part, outcome) {
                (PartialReply::Existing, Outcome::Read(Some(ReadRecord { value: Some(_), .. })))
                | (PartialReply::Deleted, Outcome::Written(ReplacedRecord { live: true, .. })) => self.count += 1,
                (_, Outcome::Failed(error)) => {
                    self.failure.get_or_insert_with(|| error.to_string());
                }
                (_, Outcome::Read(_) | Outcome::Written(_)) => {}
            }
        }
    }

    /// Adds the result of an update of one key. A write replies `OK`, and a deletion the number of deleted values.
    pub(super) fn add_update(&mut self, result: &UpdateResult) {
        match count_of(result.bytes()).filter(|_| result.is_done()) {
            Some(count) => self.count += i64::from(count > 0),
            None if result.is_done() && !is_error(result.bytes()) => {}
            None => _ = self.failure.get_or_insert_with(|| error_text(result)),
        }
    }

    /// Appends the count or the first failure, and resets both.
    pub(super) fn reply_count(&mut self, out: &mut Vec<u8>) {
        match std::mem::take(self) {
            Self { count, failure: None } => reply::integer(out, count),
            Self { failure: Some(failure), .. } => reply::error(out, &failure),
        }
    }

    /// Appends `OK` or the first failure, and resets it.
    pub(super) fn reply_ok(&mut self, out: &mut Vec<u8>) {
        match self.failure.take() {
            None => reply::ok(out),
            Some(failure) => reply::error(out, &failure),
        }
    }
}

/// The text of an update's error, be that its result or its reply.
fn error_text(result: &UpdateResult) -> String {
    String::from_utf8_lossy(result.bytes()).trim_start_matches('-').trim_end().to_owned()
}
