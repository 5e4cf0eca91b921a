//! The hashes in which the sweep has found expired fields.
//!
//! A replica cannot remove such fields by itself, because its value would then differ from others of the same version. So
//! the keys wait here for an update (`coordinator/field_expiry.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Hash;
use tokio::sync::Notify;

use crate::records::record::StoredRecord;

/// How many keys wait at most. A later sweep finds the others again.
const KEYS_MAX: usize = 16_384;

/// What the sweep has seen of a hash.
#[derive(Clone, Copy, Debug)]
pub struct DueHash {
    /// How many of its fields have expired.
    pub fields: usize,
    /// When the first of them did.
    pub since: UnixMs,
}

/// The hashes that wait for an update.
#[derive(Default)]
pub struct DueHashes {
    keys: Mutex<BTreeMap<Bytes, DueHash>>,
    has_keys: Notify,
}

impl DueHashes {
    /// Adds a hash whose first field has expired at `since`.
    pub(super) fn add(&self, record: &StoredRecord, since: UnixMs, now: UnixMs) {
        let mut keys = self.keys.lock();
        if keys.len() < KEYS_MAX
            && let Ok(hash) = Hash::open(record.value())
        {
            keys.insert(Bytes::copy_from_slice(record.key()), DueHash { fields: hash.at(now).expired_len(), since });
            self.has_keys.notify_one();
        }
    }

    /// Waits until the sweep has found hashes, and takes them.
    pub async fn take(&self) -> BTreeMap<Bytes, DueHash> {
        self.has_keys.notified().await;
        std::mem::take(&mut self.keys.lock())
    }
}
