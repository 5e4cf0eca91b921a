//! The keys whose last write a replica has refused although it took effect. Their next group takes two rounds.
//!
//! That replica lacks the base of every further write in one round, and the hints of a busy key would never catch up.
//! Two rounds bring it up to date.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use foldhash::HashSet;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Further keys are not noted until all are forgotten.
const KEYS_MAX: usize = 65_536;

#[derive(Default)]
pub(in crate::coordinator::update) struct MissedKeys {
    has_any: AtomicBool,
    /// Their hashes, and when all of them are forgotten. A key that is still busy then is noted again.
    table: Mutex<Option<(HashSet<u64>, Instant)>>,
}

impl MissedKeys {
    pub(super) fn insert(&self, key: &Bytes, until: Instant) {
        let mut table = self.table.lock();
        let (hashes, _) = table.get_or_insert_with(|| (HashSet::default(), until));
        if hashes.len() < KEYS_MAX {
            hashes.insert(hashes.hasher().hash_one(key));
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Removes these keys, and returns whether any was here.
    #[inline]
    pub(super) fn take(&self, keys: &[Bytes], now: Instant) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let mut table = self.table.lock();
        table.take_if(|(hashes, until)| hashes.is_empty() || *until <= now);
        self.has_any.store(table.is_some(), Ordering::Relaxed);
        let Some((hashes, _)) = &mut *table else { return false };
        keys.iter().filter(|&key| hashes.remove(&hashes.hasher().hash_one(key))).count() > 0
    }
}
