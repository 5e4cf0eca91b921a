//! The keys on which clients of any node are blocked, as their wait queues have told this node.
//!
//! They are only hints. A key that is missing lets a request overtake blocked clients, and one too many costs it a round trip.
//! A stream is among them while any client waits for it. Each of its groups also counts as a key of its own, so that a
//! group with a backlog pays nothing for an idle one.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::RwLock;
use tokio::time::Instant;

/// What stands for a key among the blocked ones, or for one of its consumer groups.
pub(super) fn blocked_name(key: &Bytes, group: Option<&Bytes>) -> Bytes {
    group.map_or_else(|| key.clone(), |group| [&key[..], group].join(&0xff).into())
}

#[derive(Debug, Default)]
pub(super) struct BlockedKeys {
    /// Whether there are any, so that otherwise nothing is locked.
    has_any: AtomicBool,
    expiries: RwLock<HashMap<Bytes, Instant, RandomState>>,
}

impl BlockedKeys {
    #[inline]
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.has_any() && self.expiries.read().contains_key(key)
    }

    pub(super) fn all(&self) -> BTreeSet<Bytes> {
        self.expiries.read().keys().cloned().collect()
    }

    pub(super) fn insert(&self, keys: &[&[u8]], expires_at: Instant) {
        self.change(|expiries| expiries.extend(keys.iter().map(|key| (Bytes::copy_from_slice(key), expires_at))));
    }

    pub(super) fn remove(&self, key: &[u8]) {
        self.change(|expiries| _ = expiries.remove(key));
    }

    /// Forgets those that were not renewed.
    pub(super) fn sweep(&self, now: Instant) {
        self.change(|expiries| {
            expiries.retain(|_, expires_at| now < *expires_at);
            expiries.shrink_to(2 * expiries.len());
        });
    }

    fn change(&self, change: impl FnOnce(&mut HashMap<Bytes, Instant, RandomState>)) {
        let mut expiries = self.expiries.write();
        change(&mut expiries);
        self.has_any.store(!expiries.is_empty(), Ordering::Relaxed);
    }
}
