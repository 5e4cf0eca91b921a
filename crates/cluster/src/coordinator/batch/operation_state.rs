//! The state of one operation of a batch: its key and its progress.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::version::Version;
use smallvec::SmallVec;

use crate::coordinator::reads::counted_read::CountedRead;
use crate::coordinator::reads::read::ReadProgress;
use crate::coordinator::update::transaction::TransactionKeys;
use crate::coordinator::update::transaction::part_progress::PartProgress;
use crate::coordinator::update::two_rounds::key_write::KeyWrite;
use crate::coordinator::update::two_rounds::prepare::{PrepareOptions, PrepareProgress};
use crate::coordinator::writes::unfinished::UnfinishedWrite;
use crate::coordinator::writes::write::WriteProgress;
use crate::coordinator::{
    Completion, ConsistentHashingKvStore, Operation, OperationKind, Operations, Outcome, ReplacedRecord,
};

/// One operation of a batch.
pub(in crate::coordinator) struct OperationState {
    pub(in crate::coordinator) slot: Slot,
    pub(in crate::coordinator) key: Bytes,
    pub(in crate::coordinator) progress: Progress,
}

/// A plain write for which acks are only counted.
#[derive(Default)]
pub(in crate::coordinator) struct CountedWrite {
    pub(in crate::coordinator) value: Option<Bytes>,
    pub(in crate::coordinator) expires_at: Option<UnixMs>,
    pub(in crate::coordinator) version: Version,
    /// The newest record that a replica had before.
    pub(in crate::coordinator) replaced: ReplacedRecord,
    pub(in crate::coordinator) acks: u16,
    /// Whether this node's own copy is among the acks.
    pub(super) is_acked_here: bool,
    /// Whether this node's own ack waits for a transaction.
    pub(super) is_deferred_here: bool,
}

/// The progress of an operation.
pub(in crate::coordinator) enum Progress {
    Read {
        progress: Box<ReadProgress>,
        /// The replicas in the order in which they are asked: this node first.
        order: SmallVec<[NodeNumber; 5]>,
    },
    /// A plain read for which replies are only counted.
    CountedRead(CountedRead),
    /// A plain write for which acks are only counted.
    CountedWrite(CountedWrite),
    /// A write that got a reply other than an ack.
    Write {
        progress: Box<WriteProgress>,
        value: Option<Bytes>,
        expires_at: Option<UnixMs>,
    },
    /// The write of an update. Those of a transaction `are_together`: they are one write for all its keys.
    Accept {
        progress: Box<WriteProgress>,
        writes: Vec<KeyWrite>,
        are_together: bool,
    },
    /// The first round of an update, for one of its keys.
    Prepare {
        progress: Box<PrepareProgress>,
        /// All keys, if these are several that are written together.
        transaction: Option<Arc<TransactionKeys>>,
    },
    /// Keys that the participants of a large transaction add to its intent.
    Part(Box<PartProgress>),
    /// A refused write that is not sent again, because `by`, a later write of its key in this batch, takes its place.
    Superseded {
        by: usize,
        /// The acks that it needed.
        needed: u16,
    },
    /// A plain write that the update engine finishes when all other operations have ended.
    Unfinished(Box<UnfinishedWrite>),
    /// A plain write that has its quorum.
    Written(ReplacedRecord),
    Done(Completion),
}

impl Progress {
    /// The state machine of a write, if it has one.
    pub(super) fn as_write(&mut self) -> Option<&mut WriteProgress> {
        match self {
            Self::Write { progress, .. } | Self::Accept { progress, .. } => Some(progress),
            _ => None,
        }
    }

    /// The value that a write carries.
    pub(in crate::coordinator) fn value(&self) -> Option<&Bytes> {
        match self {
            Self::CountedWrite(CountedWrite { value, .. }) | Self::Write { value, .. } => value.as_ref(),
            _ => None,
        }
    }
}

impl OperationState {
    /// The operations of a client. Each state is written out where it is pushed, so that it is made in its place.
    pub(super) fn of_client(coordinator: &ConsistentHashingKvStore, operations: Operations) -> SmallVec<[Self; 1]> {
        let mut states = SmallVec::with_capacity(operations.len());
        for Operation { slot, key, kind } in operations {
            coordinator.count_forwarded(slot);
            match kind {
                OperationKind::Read => {
                    states.push(Self { slot, key, progress: Progress::CountedRead(CountedRead::default()) });
                }
                OperationKind::ReadBrief => {
                    states.push(Self { slot, key, progress: Progress::CountedRead(CountedRead::brief()) });
                }
                OperationKind::Write { value, expires_at } => {
                    let write = CountedWrite { value, expires_at, ..CountedWrite::default() };
                    states.push(Self { slot, key, progress: Progress::CountedWrite(write) });
                }
            }
        }
        states
    }

    /// The first round of an update of `key`.
    pub(in crate::coordinator) fn prepare(
        coordinator: &ConsistentHashingKvStore,
        slot: Slot,
        key: Bytes,
        options: PrepareOptions,
        transaction: Option<Arc<TransactionKeys>>,
        requesters: &[NodeNumber],
    ) -> Self {
        let mut progress = Box::new(PrepareProgress::new(coordinator.quorum(), options));
        for (position, node) in coordinator.replica.topology.replicas(slot).iter().enumerate() {
            if requesters.contains(node) {
                progress.require_reply(position);
            }
        }
        Self { slot, key, progress: Progress::Prepare { progress, transaction } }
    }

    /// A part of a large transaction. It has to stand before the prepares of its keys.
    pub(in crate::coordinator) fn part(progress: PartProgress) -> Self {
        let key = progress.keys[0].clone();
        Self { slot: Slot::of_key(&key), key, progress: Progress::Part(Box::new(progress)) }
    }

    /// The second round of an update: the write that follows from what was read, or several that `are_together`.
    ///
    /// The `requesters`, which have forwarded the updates, get the writes before the reply, so that their clients find them in
    /// these nodes' own copies; and every replica gets a value before its deltas. A link keeps that order, unless the writes
    /// wait for a large value: then these nodes have to reply first.
    pub(in crate::coordinator) fn accept(
        coordinator: &ConsistentHashingKvStore,
        writes: Vec<KeyWrite>,
        are_together: bool,
        requesters: &[NodeNumber],
    ) -> Self {
        let (slot, key) = (writes[0].slot, writes[0].key.clone());
        let mut progress = Box::new(WriteProgress::of_update(coordinator.quorum()));
        for (position, &node) in coordinator.replica.topology.replicas(slot).iter().enumerate() {
            let needs_order = requesters.contains(&node) || writes.iter().any(KeyWrite::precedes_deltas);
            if needs_order && writes.iter().any(|write| write.is_large_for(node)) {
                progress.require_reply(position);
            }
        }
        Self { slot, key, progress: Progress::Accept { progress, writes, are_together } }
    }

    /// A brief read of all reachable replicas, which writes the newest record back to each. `None` if there are fewer
    /// than two.
    pub(in crate::coordinator) fn comparison(
        coordinator: &ConsistentHashingKvStore,
        slot: Slot,
        key: Bytes,
    ) -> Option<Self> {
        let replicas = coordinator.replica.topology.replicas(slot).as_slice().iter();
        let all: u16 = replicas.map(|&node| u16::from(coordinator.is_eligible(node, slot))).sum();
        (all > 1)
            .then(|| Self::brief_read(coordinator, slot, key, Quorum { write: all, read: all, ..coordinator.quorum() }))
    }

    /// A brief read that sees all acknowledged updates, and ends when so many `copies` of its record exist.
    pub(in crate::coordinator) fn confirmation(
        coordinator: &ConsistentHashingKvStore,
        slot: Slot,
        key: Bytes,
        copies: u16,
    ) -> Self {
        let configured = coordinator.quorum();
        Self::brief_read(
            coordinator,
            slot,
            key,
            Quorum { write: copies, read: copies, ..configured }.after_updates(configured),
        )
    }

    fn brief_read(coordinator: &ConsistentHashingKvStore, slot: Slot, key: Bytes, quorum: Quorum) -> Self {
        let order = coordinator.reading_order(slot);
        let reachable = order.iter().map(|&node| coordinator.is_eligible(node, slot));
        let mut progress = Box::new(ReadProgress::new(quorum, reachable));
        progress.is_brief = true;
        Self { slot, key, progress: Progress::Read { progress, order } }
    }

    /// Whether it is or was a write.
    pub(in crate::coordinator) fn is_write(&self) -> bool {
        let is_read = matches!(
            self.progress,
            Progress::CountedRead(_) | Progress::Read { .. } | Progress::Done(Completion::Outcome(Outcome::Read(_)))
        );
        !is_read
    }

    /// Whether it is a write that may still be reverted or decided.
    pub(super) fn may_be_reverted(&self) -> bool {
        matches!(
            self.progress,
            Progress::CountedWrite(_)
                | Progress::Write { .. }
                | Progress::Unfinished(_)
                | Progress::Superseded { .. }
                | Progress::Accept { .. }
                | Progress::Prepare { .. }
        )
    }

    /// The outcome of an operation that is done and no part of an update.
    pub(super) fn take_outcome(&mut self) -> Outcome {
        match &mut self.progress {
            Progress::Written(replaced) => Outcome::Written(*replaced),
            Progress::Done(Completion::Outcome(outcome)) => std::mem::replace(outcome, Outcome::Read(None)),
            _ => unreachable!("the batch is done, and only updates end otherwise"),
        }
    }

    /// How an operation of an update has ended, if it has.
    pub(in crate::coordinator) fn take_completion(&mut self) -> Option<Completion> {
        let Progress::Done(completion) = &mut self.progress else { return None };
        Some(std::mem::replace(completion, Completion::Unstable { contested: None }))
    }

    /// Counts one more ack of a plain write. True if the write has its quorum now.
    pub(in crate::coordinator) fn ack(&mut self, needed: u16) -> bool {
        let Progress::CountedWrite(write) = &mut self.progress else { return false };
        write.acks += 1;
        self.complete_if_acked(needed)
    }

    /// Completes a plain write if it has enough acks. True if it had.
    pub(super) fn complete_if_acked(&mut self, needed: u16) -> bool {
        match &self.progress {
            Progress::CountedWrite(write) if write.acks >= needed => {
                self.progress = Progress::Written(write.replaced);
                true
            }
            _ => false,
        }
    }
}
