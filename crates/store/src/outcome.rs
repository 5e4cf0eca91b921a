//! Results of the store's operations.

use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::records::record::StoredRecord;

/// The result of a lookup.
#[derive(Clone, Copy, Debug)]
pub enum Lookup<'a> {
    /// Nothing is known of the key; another replica may know more.
    Missing,
    /// The key is known not to exist: it was deleted or flushed, or it expired.
    Tombstone {
        /// The version of the delete, the flush, or the expired record.
        version: Version,
    },
    /// The key exists.
    Live(&'a StoredRecord),
}

impl<'a> Lookup<'a> {
    /// The record if the key exists.
    #[must_use]
    pub fn live(self) -> Option<&'a StoredRecord> {
        match self {
            Self::Live(record) => Some(record),
            Self::Missing | Self::Tombstone { .. } => None,
        }
    }

    /// The version of the result, if it has one.
    #[must_use]
    pub fn version(self) -> Option<Version> {
        match self {
            Self::Missing => None,
            Self::Tombstone { version } => Some(version),
            Self::Live(record) => Some(record.version()),
        }
    }
}

/// The newest record of a key just before a write.
///
/// After a delete it may be told to a client, so it counts as read. After any other write it must not be told.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Prior {
    /// The version of that record; if there was none, the flush marker or the default version.
    pub version: Version,
    /// Whether the key existed.
    pub live: bool,
}

impl Prior {
    pub(super) fn of(record: &StoredRecord, now: UnixMs) -> Self {
        Self { version: record.version(), live: record.is_live(now) }
    }
}

/// The result of a coordinator's new write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteResult {
    /// The write is, or was, the newest of its key here. A repeated write is applied once.
    Applied {
        /// What it replaced. For a repeated write, as far as that is still known.
        prior: Prior,
    },
    /// This larger version, or flush marker, was here first and stays; the write is refused from now on.
    Stale(Version),
    /// The version was reverted here; nothing changed.
    Aborted,
    /// An update with this larger ballot is under way, or may have failed half-done. Nothing changed; a version above
    /// it would be accepted.
    Conflict(Version),
}

/// The result of an update's accept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcceptResult {
    /// The same results as for a new write.
    Written(WriteResult),
    /// The update's promise is not active any more, or this version came in between; nothing changed.
    Refused(Version),
}

/// The result of an update's prepare.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PrepareResult<T> {
    /// The ballot is promised, and this was read.
    Granted(T),
    /// The ballot is promised, but the newest record, with this version, may still be reverted and was not read.
    Unstable(Version),
    /// This larger ballot is, or was, promised.
    Conflict(Version),
}

/// The result of copying a record from another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyResult {
    /// The record is, or once was, the newest of its key here.
    Newest,
    /// This version is newer. The copy is kept below it in case the newer one is reverted.
    Older(Version),
    /// An update with this larger ballot is under way. Nothing changed, and the copy may be accepted afterwards.
    Conflict(Version),
    /// An update below this version may have failed half-done, or has written nothing. Nothing changed, and the copy is
    /// never accepted: the key has to be refreshed above this version.
    NeedsRefresh(Version),
}

/// The result of a revert.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RevertResult {
    /// The version has never been read here and never will be, unless another replica sends a copy.
    Confirmed,
    /// The version stays, or may stay: it is committed, was read, or is unknown. Nothing changed.
    Refused,
}
