//! Result of a command with many keys: a count, or the first failure.

use ringkv_base::codec::reply;
use ringkv_cluster::coordinator::{Outcome, ReplacedRecord};
use ringkv_peer::ReadRecord;

use super::quorum_errors::{EncodedReply, FirstQuorumError};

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
    /// The first failure.
    pub(super) failure: Option<Box<EncodedReply>>,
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
                    self.failure.get_or_insert_with(|| Box::new(error.clone().into()));
                }
                (_, Outcome::Read(_) | Outcome::Written(_)) => {}
            }
        }
    }

    /// Appends the count or the first failure, and resets both.
    pub(super) fn reply_count(&mut self, out: &mut Vec<u8>, quorum_error: &mut FirstQuorumError) {
        match std::mem::take(self) {
            Self { count, failure: None } => reply::integer(out, count),
            Self { failure: Some(failure), .. } => quorum_error.append(out, &failure),
        }
    }

    /// Appends `OK` or the first failure, and resets it.
    pub(super) fn reply_ok(&mut self, out: &mut Vec<u8>, quorum_error: &mut FirstQuorumError) {
        match self.failure.take() {
            None => reply::ok(out),
            Some(failure) => quorum_error.append(out, &failure),
        }
    }
}
