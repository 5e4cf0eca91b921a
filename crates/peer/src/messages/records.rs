//! Records as the replies of other nodes have them.

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use crate::ReadValue;

/// What a replica has for a key, on its way to another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadRecord {
    /// The record's version.
    pub version: Version,
    /// When it expires. A tombstone has no expiry.
    pub expires_at: Option<UnixMs>,
    /// The value; `None` is a tombstone.
    pub value: Option<ReadValue>,
}

impl ReadRecord {
    /// Orders the replies about one key. A clock that was ahead may have left a tombstone of the same version as a
    /// value: then the value counts.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (self.version, self.value.as_ref().map(|value| value.whole().is_some()))
    }
}

/// An entry in the list of a slot's records. It has no value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListedRecord {
    /// The key.
    pub key: Bytes,
    /// The record's version.
    pub version: Version,
    /// Whether it is a tombstone or has expired.
    pub is_gone: bool,
    /// The size of the value; 0 if there is none.
    pub value_bytes: usize,
}
