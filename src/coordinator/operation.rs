//! The reads and writes that clients ask of a coordinator, and their outcomes.

use bytes::Bytes;
use smallvec::SmallVec;

use super::error::QuorumError;
use super::writes::write::ReplacedRecord;
use crate::peer::ReadRecord;
use crate::ring::Slot;
use crate::time::UnixMs;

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

    #[inline]
    pub(crate) fn value_bytes(&self) -> usize {
        self.value().map_or(0, Bytes::len)
    }

    pub(crate) fn is_read(&self) -> bool {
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
        /// The new value, or none. One of [`LARGE_BULK_BYTES`](crate::codec::LARGE_BULK_BYTES) or more is stored without a copy,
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
    pub(crate) fn into_read(self) -> Result<Option<ReadRecord>, QuorumError> {
        match self {
            Self::Read(found) => Ok(found),
            Self::Failed(error) => Err(error),
            Self::Written(_) => unreachable!("a read ends as a read"),
        }
    }
}
