//! What a strict read finds in this node's store. It counts only after another replica has checked it (`strict.rs`).

use std::ops::Deref;

use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::value::ValueInfo;
use ringkv_base::version::Base;
use ringkv_peer::{ReadValue, Summary};
use ringkv_store::{BriefLookups, Lookup, StoredRecord};

use crate::coordinator::batch::convert::copy_record;
use crate::coordinator::{Operation, OperationKind, Outcome};
use crate::replica::Replica;

/// The most keys that are checked or read at a time.
pub(super) const KEYS_AT_ONCE: usize = 2048;

/// Capacity for so many copies is kept after [`OwnCopies::clear`].
const COPIES_KEPT: usize = 128;

/// This node's copies of the first keys of some reads, in the order of these reads.
#[derive(Debug, Default)]
pub struct OwnCopies {
    copies: Vec<OwnCopy>,
    /// The epoch of the topology before the first copy was read. Under a later one, this node and its peer may be no
    /// quorum for the writes that were acknowledged by then.
    pub(super) epoch: u64,
}

/// This node's copy of one key.
#[derive(Debug)]
pub struct OwnCopy {
    /// What another replica has to hold, too.
    pub(super) state: Base,
    /// The record if it has a value. It shares its memory with the store.
    pub record: Option<StoredRecord>,
}

impl OwnCopies {
    /// Adds the copies for further `reads` with this quorum, and returns whether one check can confirm all of them.
    /// Eviction counts the reads if they are a use of their keys.
    #[inline]
    pub fn read(&mut self, replica: &Replica, quorum: Quorum, reads: &[Operation], is_use: bool, now: UnixMs) -> bool {
        let topology = &replica.topology;
        if self.copies.is_empty() {
            self.epoch = topology.epoch;
        }
        let may_check = is_quorum_of_two(quorum.for_read(topology.quorum))
            && self.copies.len() + reads.len() <= KEYS_AT_ONCE
            && reads.iter().all(|read| topology.may_read_locally(replica.number, read.slot));
        if !may_check {
            return false;
        }
        for read in reads {
            let Some(copy) = OwnCopy::read(replica, read, is_use, now) else { return false };
            self.copies.push(copy);
        }
        true
    }

    /// Lets go of the records.
    #[inline]
    pub fn clear(&mut self) {
        self.copies.clear();
        self.copies.shrink_to(COPIES_KEPT);
    }
}

impl Deref for OwnCopies {
    type Target = [OwnCopy];

    #[inline]
    fn deref(&self) -> &[OwnCopy] {
        &self.copies
    }
}

impl OwnCopy {
    /// `None` if this replica does not count for the key.
    #[inline]
    pub(super) fn read(replica: &Replica, read: &Operation, is_use: bool, now: UnixMs) -> Option<Self> {
        let _brief = matches!(read.kind, OperationKind::ReadBrief).then(BriefLookups::begin);
        replica
            .may_serve_reads(read.slot)
            .then(|| replica.store.read_accepted(read.slot, &read.key, is_use, now, Self::of))?
    }

    #[inline]
    pub(super) fn of(lookup: Lookup<'_>) -> Self {
        let record = lookup.live().cloned();
        Self { state: Base { version: lookup.version().unwrap_or_default(), is_live: record.is_some() }, record }
    }

    /// What the store has shown.
    #[must_use]
    #[inline]
    pub fn lookup(&self) -> Lookup<'_> {
        match &self.record {
            Some(record) => Lookup::Live(record),
            None if self.state == Base::default() => Lookup::Missing,
            None => Lookup::Tombstone { version: self.state.version },
        }
    }

    /// The copy as the outcome of this read.
    pub(super) fn to_outcome(&self, read: &Operation) -> Outcome {
        let is_brief = matches!(read.kind, OperationKind::ReadBrief);
        let summary = |info: ValueInfo| is_brief.then_some(ReadValue::Summary(Summary::from(info)));
        Outcome::Read(copy_record(self.lookup(), summary))
    }
}

/// Whether two replicas with the same version are all that a read needs.
#[inline]
pub(super) fn is_quorum_of_two(quorum: Quorum) -> bool {
    quorum.read == 2 && quorum.write == 2
}
