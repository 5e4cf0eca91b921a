//! The reads and writes that clients ask of a coordinator, and their outcomes.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::ReadRecord;
use smallvec::SmallVec;

use super::error::QuorumError;
use super::update::two_rounds::prepare::PreparedKey;

/// The operations of a batch. A single one, as a client without a pipeline sends, needs no heap memory.
pub type Operations = SmallVec<[Operation; 1]>;

/// The outcomes of a batch's operations, in order.
pub type Outcomes = SmallVec<[Outcome; 1]>;

/// A read or write of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The key's slot.
    pub slot: Slot,
    /// The key.
    pub key: Bytes,
    /// Read or write.
    pub kind: OperationKind,
}

impl Operation {
    /// The value that a write carries.
    pub(super) fn value(&self) -> Option<&Bytes> {
        match &self.kind {
            OperationKind::Write { value, .. } => value.as_ref(),
            OperationKind::Read | OperationKind::ReadBrief => None,
        }
    }

    /// The length of the value that it writes; 0 for a read or a deletion.
    #[inline]
    pub fn value_bytes(&self) -> usize {
        self.value().map_or(0, Bytes::len)
    }

    /// Whether it is a read of any kind, as opposed to a write or a deletion.
    pub fn is_read(&self) -> bool {
        !matches!(self.kind, OperationKind::Write { .. })
    }
}

/// The kinds of [`Operation`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OperationKind {
    /// Find the newest record.
    Read,
    /// The same, but of a long string its summary is enough.
    ReadBrief,
    /// Replace the record: `value: None` deletes.
    Write {
        /// The new value, or none. One of [`LARGE_BULK_BYTES`](ringkv_base::codec::LARGE_BULK_BYTES) or more is stored without a copy,
        /// so its buffer must not hold much else.
        value: Option<Bytes>,
        /// When it expires, if ever.
        expires_at: Option<UnixMs>,
    },
}

/// The outcome of an [`Operation`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A read's newest record, `None` if there is none.
    Read(Option<ReadRecord>),
    /// A write has its quorum. This is the record that it replaced.
    Written(ReplacedRecord),
    /// The operation failed.
    Failed(QuorumError),
}

impl Outcome {
    /// What a read has found.
    ///
    /// # Errors
    /// The operation has failed.
    pub fn into_read(self) -> Result<Option<ReadRecord>, QuorumError> {
        match self {
            Self::Read(found) => Ok(found),
            Self::Failed(error) => Err(error),
            Self::Written(_) => unreachable!("a read ends as a read"),
        }
    }
}

/// The record that a replica had before a write, to count deleted keys correctly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ReplacedRecord {
    /// The record's version, the smallest of all if there was no record.
    pub(crate) version: Version,
    /// Whether that record was a value.
    pub live: bool,
}

/// How an operation has ended, which may also be a round of an update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Completion {
    /// The outcome for the client.
    Outcome(Outcome),
    /// The first round of an update has succeeded, with this result.
    Prepared(PreparedKey),
    /// An update did not start, because replicas withheld a record that may still be reverted: its prepare needs force,
    /// after a pause if this version is contested. That is the newest one, if it is not known to be on a write quorum: writes are
    /// racing, and in a moment those that lose will have been reverted. Force before that would prevent the reverts.
    Unstable { contested: Option<Version> },
    /// An update was reverted, or did not start, because of this version or ballot. It may start again above it.
    Conflict(Version),
    /// An update did not start, because the id of one of its requests is not above this fence.
    Fenced(Hlc),
    /// All participants have noted a part, and have met small transactions with these keys. Or else this ballot is in its way.
    Noted(Result<Vec<Bytes>, Version>),
}

impl From<Outcome> for Completion {
    fn from(outcome: Outcome) -> Self {
        Self::Outcome(outcome)
    }
}
