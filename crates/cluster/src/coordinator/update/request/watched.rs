//! A watched key, and what WATCH has seen of it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_store::watch_hash;
use tokio::time::Instant;

use crate::replica::Replica;

/// A watched key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchedKey {
    /// The key.
    pub key: Bytes,
    seen: Seen,
    /// Set at the client's node if the key was missing. It lasts as long as the transaction may still be computed.
    registration: Option<Arc<Registration>>,
}

/// What WATCH has seen of a key, and so what EXEC has to find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    /// A value of this version.
    Value(Version),
    /// A key with replicas had no value.
    Tombstone {
        /// The key had no record above this version.
        version: Version,
        /// What the clock of the client's node showed.
        time: Hlc,
    },
    /// A key without replicas had no value, and this stamp.
    Stamp(Version),
}

impl Seen {
    /// What no EXEC finds, for a key whose changes may have gone unnoticed.
    #[must_use]
    pub fn nothing() -> Self {
        Self::Value(Version::last_of(Hlc::default()))
    }
}

impl WatchedKey {
    /// Notes what WATCH has seen of `key`. The `registration` lasts until the last clone is dropped.
    pub fn new(key: Bytes, seen: Seen, registration: Option<Registration>) -> Self {
        Self { key, seen, registration: registration.map(Arc::new) }
    }

    /// What an attempt has to find that begins now.
    pub fn seen(&self) -> Seen {
        match (&self.registration, self.seen) {
            (Some(registration), Seen::Tombstone { .. }) if registration.has_lapsed() => Seen::nothing(),
            (_, seen) => seen,
        }
    }

    /// About how much memory it takes, its entry in the store included.
    pub fn memory_len(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.registration.as_ref().map_or(0, |_| 2 * size_of::<Registration>())
    }
}

/// Keeps a key among the watched keys of this node's store, until it is dropped.
pub struct Registration {
    replica: Arc<Replica>,
    hash: u64,
    /// The key's stamp when the watch began. The store forgets it when the key is written.
    pub stamp: Version,
    began: Instant,
    epoch: u64,
    incarnation: Incarnation,
}

impl Registration {
    /// Begins to watch `key` in the store of `replica`.
    pub fn new(replica: &Arc<Replica>, key: &[u8]) -> Self {
        let (hash, fresh) = (watch_hash(key), replica.next_id());
        Self {
            replica: Arc::clone(replica),
            hash,
            stamp: replica.store.observers().with_watched_keys(|keys| keys.add(hash, fresh)),
            began: Instant::now(),
            epoch: replica.topology.epoch,
            incarnation: replica.incarnation(),
        }
    }

    /// Whether a tombstone may have been dropped without a question to this node: by digests, among other members, or while
    /// this node was excluded.
    fn has_lapsed(&self) -> bool {
        self.began.elapsed() > self.replica.config.watch_time_max()
            || self.epoch != self.replica.topology.epoch
            || self.incarnation != self.replica.incarnation()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.replica.store.observers().with_watched_keys(|keys| keys.remove(self.hash));
    }
}

impl PartialEq for Registration {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Registration {}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration").field("hash", &self.hash).finish_non_exhaustive()
    }
}
