//! The keys whose transactions are proposed by a node that does not keep them, as these nodes have announced.
//!
//! All updates of such a key follow to that node. If a replica changed the key in between, the proposer would have to fetch its
//! value again for each transaction. This is only a preference; no rule depends on it.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};

use fnv::{FnvBuildHasher, FnvHashMap};
use parking_lot::Mutex;

use crate::time::UnixMs;
use crate::version::Version;

/// For how long an announcement holds: as long as its node keeps a value that is not used.
const VALID_MS: u64 = 60_000;
/// Announcements of further keys are ignored.
const KEYS_MAX: usize = 65_536;

/// By the hash of a key, a ballot of its proposer and when that has announced it.
#[derive(Default)]
pub(crate) struct KeyProposers {
    /// So that nothing is locked where all nodes keep all keys.
    has_any: AtomicBool,
    by_key: Mutex<FnvHashMap<u64, (Version, UnixMs)>>,
}

impl KeyProposers {
    pub(crate) fn note(&self, keys: &[&[u8]], ballot: Version, now: UnixMs) {
        let mut by_key = self.by_key.lock();
        for hash in keys.iter().map(|key| hash_of(key)) {
            if by_key.len() < KEYS_MAX || by_key.contains_key(&hash) {
                by_key.insert(hash, (ballot, now));
            }
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// The ballot of the last announcement of a key.
    #[inline]
    pub(super) fn ballot_of(&self, key: &[u8]) -> Option<Version> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        self.by_key.lock().get(&hash_of(key)).map(|(ballot, _)| *ballot)
    }

    /// Forgets old announcements.
    pub(crate) fn sweep(&self, now: UnixMs) {
        let mut by_key = self.by_key.lock();
        by_key.retain(|_, (_, announced_at)| now.0.abs_diff(announced_at.0) < VALID_MS);
        self.has_any.store(!by_key.is_empty(), Ordering::Relaxed);
    }
}

fn hash_of(key: &[u8]) -> u64 {
    FnvBuildHasher::default().hash_one(key)
}
