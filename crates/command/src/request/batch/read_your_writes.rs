//! Read your writes within a batch: a read that follows a write of the same key is answered by that write.
//!
//! Commands of one connection on one key take effect in order. A read after a write of its key could wait until the
//! write has reached its quorum, and then go to the replicas; but that would split a pipeline on popular keys into many
//! batches, each with its own round trip. If the write succeeds, a read that takes effect immediately after it finds
//! exactly what was written, whatever other clients write later, so no replica has to be asked. The client gets both
//! replies together, once the write can no longer be reverted. If the write fails, the read is sent to the replicas
//! after all. If a later write of the batch has, or may have, changed the key by then, it is too late for that, and the
//! read fails with its write.

use std::collections::HashMap;
use std::vec;

use bytes::Bytes;
use foldhash::fast::RandomState;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::{Operation, OperationKind, Operations, Outcome, Outcomes, QuorumError};
use ringkv_peer::{ReadRecord, ReadValue};

/// A write that is read in the same batch.
#[derive(Debug)]
struct ReadBackWrite {
    /// Its index among the operations.
    operation: usize,
    slot: Slot,
    key: Bytes,
    /// What the reads find if the write succeeds.
    found: ReadRecord,
}

/// The last write of a key so far.
#[derive(Clone, Copy, Debug)]
struct LastWrite {
    operation: usize,
    /// Its index in [`ReadYourWrites::writes`], if it is read.
    read_back: Option<usize>,
}

/// The reads of a batch that are answered by its writes.
#[derive(Debug, Default)]
pub(crate) struct ReadYourWrites {
    /// The writes that are read, in the order of their first reads.
    writes: Vec<ReadBackWrite>,
    /// For each read, in order: the index of its outcome among those of all operations and reads, and the index of its
    /// write in `writes`.
    reads: Vec<(usize, usize)>,
    /// The total size of the values read. A value that is read several times counts several times.
    value_bytes: usize,
    last_writes: HashMap<Bytes, LastWrite, RandomState>,
    /// For each operation indexed so far, the next write of the same key.
    next_writes: Vec<Option<usize>>,
}

impl ReadYourWrites {
    /// Adds a read of `key` if one of `operations`, which are those of the batch so far, writes it. Returns whether one
    /// does.
    pub(crate) fn try_add(&mut self, operations: &[Operation], key: &[u8], now: UnixMs) -> bool {
        self.index_writes(operations);
        let Some(last) = self.last_writes.get_mut(key) else { return false };
        let index = operations.len() + self.reads.len();
        let write = *last.read_back.get_or_insert_with(|| {
            let Operation { slot, key, kind } = operations[last.operation].clone();
            let (value, expires_at) = match kind {
                OperationKind::Write { value, expires_at } => (value, expires_at),
                OperationKind::Read | OperationKind::ReadBrief => (None, None),
            };
            let value = value.filter(|_| expires_at.is_none_or(|at| at > now)).map(ReadValue::from);
            let found = ReadRecord { version: Version::default(), expires_at, value };
            self.writes.push(ReadBackWrite { operation: last.operation, slot, key, found });
            self.writes.len() - 1
        });
        self.value_bytes += self.writes[write].found.value.as_ref().map_or(0, ReadValue::byte_len);
        self.reads.push((index, write));
        true
    }

    /// Indexes the writes among the operations added since the last call.
    fn index_writes(&mut self, operations: &[Operation]) {
        for (position, operation) in operations.iter().enumerate().skip(self.next_writes.len()) {
            self.next_writes.push(None);
            if operation.is_read() {
                continue;
            }
            let last = LastWrite { operation: position, read_back: None };
            if let Some(before) = self.last_writes.insert(operation.key.clone(), last) {
                self.next_writes[before.operation] = Some(position);
            }
        }
    }

    /// Whether no operation of the batch was indexed.
    pub(crate) fn is_unused(&self) -> bool {
        self.next_writes.is_empty()
    }

    /// The number of reads.
    pub(crate) fn len(&self) -> usize {
        self.reads.len()
    }

    /// The total size of the values read.
    pub(crate) fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// Indexes the rest of the batch's operations, now that no more will follow.
    pub(crate) fn complete(&mut self, operations: &[Operation]) {
        if !self.next_writes.is_empty() {
            self.index_writes(operations);
            self.last_writes = HashMap::default();
        }
        if self.reads.is_empty() {
            self.next_writes = Vec::new();
        }
    }

    /// The reads that have to be sent to replicas after all, given the outcomes of the operations: one for each write
    /// that failed, but at most `reads_max`.
    pub(crate) fn reads_to_retry(&self, outcomes: &[Outcome], reads_max: usize) -> Operations {
        let failed_writes = self.writes.iter().filter(|write| self.can_retry(write, outcomes)).take(reads_max);
        failed_writes
            .map(|write| Operation { slot: write.slot, key: write.key.clone(), kind: OperationKind::Read })
            .collect()
    }

    /// Whether a write has failed and no later write of the batch can have changed its key.
    fn can_retry(&self, write: &ReadBackWrite, outcomes: &[Outcome]) -> bool {
        let mut later = std::iter::successors(self.next_writes[write.operation], |&write| self.next_writes[write]);
        failure(&outcomes[write.operation]).is_some() && later.all(|write| has_no_effect(&outcomes[write]))
    }

    /// Inserts the outcomes of the reads among those of the operations. `retried` are the outcomes of
    /// [`Self::reads_to_retry`].
    pub(crate) fn merge(&mut self, outcomes: Outcomes, retried: Outcomes) -> Outcomes {
        if self.reads.is_empty() {
            return outcomes;
        }
        let mut retried_outcomes = retried.into_iter();
        let read_outcomes: Vec<Outcome> = self
            .writes
            .iter()
            .map(|write| match failure(&outcomes[write.operation]) {
                None => Outcome::Read(Some(write.found.clone())),
                Some(failure) if !self.can_retry(write, &outcomes) => failure.clone(),
                Some(failure) => retried_outcomes.next().unwrap_or_else(|| failure.clone()),
            })
            .collect();
        let mut all = Outcomes::with_capacity(outcomes.len() + self.reads.len());
        let mut outcomes: vec::IntoIter<Outcome> = outcomes.into_vec().into_iter();
        for &(index, write) in &self.reads {
            all.extend(outcomes.by_ref().take(index - all.len()));
            all.push(read_outcomes[write].clone());
        }
        all.extend(outcomes);
        *self = Self::default();
        all
    }
}

/// The outcome of a write, if it is not a success.
fn failure(outcome: &Outcome) -> Option<&Outcome> {
    if matches!(outcome, Outcome::Written(_)) { None } else { Some(outcome) }
}

/// Whether a failed write certainly has no effect, now or later.
fn has_no_effect(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(QuorumError::TooFewForWrite { .. } | QuorumError::Reverted { .. }))
}
