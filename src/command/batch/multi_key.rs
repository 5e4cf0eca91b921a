//! Result of a command with many keys: a count, or the first failure.

use crate::codec::reply;
use crate::coordinator::{Outcome, ReplacedRecord};
use crate::peer::ReadRecord;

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

    /// Adds the reply of an update that deletes a key: how many values it has deleted, or an error.
    pub(super) fn add_deletion(&mut self, reply: &[u8]) {
        match reply {
            [b'-', failure @ ..] => {
                self.failure.get_or_insert_with(|| String::from_utf8_lossy(failure).trim_end().to_owned());
            }
            _ => self.count += i64::from(reply == b":1\r\n"),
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
