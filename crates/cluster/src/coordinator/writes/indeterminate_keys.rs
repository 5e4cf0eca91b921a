//! The keys for which this node has replied INDETERMINATE.
//!
//! Such a write may be on a replica that cannot be reached, and spread from there later. Any newer write supersedes it, but an
//! update that changes nothing writes nothing: a DEL would reply 0, and the value would appear afterwards. So the next update of
//! such a key writes it even if it is unchanged.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::HashMap;
use parking_lot::RwLock;

/// The keys of at least so many of the latest writes are kept, and at most twice as many keys.
const WRITES_KEPT: usize = 50_000;

/// The keys with a write of unknown outcome that no update at this node has superseded.
#[derive(Default)]
pub(in crate::coordinator) struct IndeterminateKeys {
    has_any: AtomicBool,
    table: RwLock<Table>,
}

#[derive(Default)]
struct Table {
    /// By the hash of a key, the number of its latest such write.
    latest: HashMap<u64, usize>,
    writes: usize,
}

/// The latest write of unknown outcome that a key had at some moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator) struct IndeterminateWrite {
    hash: u64,
    number: usize,
}

impl IndeterminateKeys {
    /// Notes such a write. That has to happen before its client gets the reply.
    #[cold]
    pub(in crate::coordinator) fn insert(&self, key: &[u8]) {
        let Table { latest, writes } = &mut *self.table.write();
        if latest.len() == 2 * WRITES_KEPT {
            latest.retain(|_, number| *writes - *number < WRITES_KEPT);
        }
        *writes += 1;
        latest.insert(latest.hasher().hash_one(key), *writes);
        self.has_any.store(true, Ordering::Release);
    }

    #[inline]
    pub(in crate::coordinator) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Acquire)
    }

    pub(in crate::coordinator) fn get(&self, key: &[u8]) -> Option<IndeterminateWrite> {
        let latest = &self.table.read().latest;
        let hash = latest.hasher().hash_one(key);
        latest.get(&hash).map(|&number| IndeterminateWrite { hash, number })
    }

    /// Forgets a write that is superseded. Its key stays if it has had another one since.
    pub(in crate::coordinator) fn remove(&self, IndeterminateWrite { hash, number }: IndeterminateWrite) {
        let latest = &mut self.table.write().latest;
        if latest.get(&hash) == Some(&number) {
            latest.remove(&hash);
            self.has_any.store(!latest.is_empty(), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_until_its_latest_write_is_superseded() {
        let keys = IndeterminateKeys::default();
        keys.insert(b"k");
        let first = keys.get(b"k").unwrap();
        keys.insert(b"k");
        keys.remove(first);
        assert!(!keys.is_empty());
        keys.remove(keys.get(b"k").unwrap());
        assert_eq!((keys.get(b"k"), keys.is_empty()), (None, true));
    }

    #[test]
    fn the_latest_writes_are_kept_in_bounded_memory() {
        let keys = IndeterminateKeys::default();
        for number in 0..4 * WRITES_KEPT {
            keys.insert(&number.to_le_bytes());
            assert!(keys.get(&number.saturating_sub(WRITES_KEPT - 1).to_le_bytes()).is_some());
            assert!(keys.table.read().latest.len() <= 2 * WRITES_KEPT);
        }
    }
}
