//! What has happened to a key. All observers of a store are told the same, and each takes what concerns it.

use crate::StoredRecord;

/// A change of a key. It is reported under the lock of the key's slot, unless the key is discarded.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    /// `record` becomes the newest of its key.
    Write {
        /// The record that it replaces, unless that was overwritten in place.
        before: Option<&'a StoredRecord>,
        record: &'a StoredRecord,
        replaces_expired: bool,
    },
    /// The newest write of this key is reverted.
    Revert(&'a [u8]),
    /// A record loses its value, or is removed, without a write.
    Removal {
        record: &'a StoredRecord,
        cause: Cause,
        /// Whether it was below a newer record, which stays.
        is_covered: bool,
    },
}

/// Why a record is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Expiry,
    Eviction,
    Flush,
    /// This node no longer keeps the key, or fetches it anew.
    Discard,
    /// It is a tombstone that no replica needs any more.
    Obsolete,
}

impl<'a> Change<'a> {
    /// The removal of the newest record of a key.
    pub(crate) fn removal(record: &'a StoredRecord, cause: Cause) -> Self {
        Self::Removal { record, cause, is_covered: false }
    }

    pub(super) fn key(self) -> &'a [u8] {
        match self {
            Self::Write { record, .. } | Self::Removal { record, .. } => record.key(),
            Self::Revert(key) => key,
        }
    }
}
