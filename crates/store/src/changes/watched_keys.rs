//! The missing keys that clients WATCH, by their hashes. A value has a version by which EXEC notices a change, but a missing
//! key may have no record at all.
//!
//! With replicas, a write leaves at least a tombstone, and that is not dropped while any node has its key here. Without
//! replicas there are no tombstones, so the entry has a *stamp*, which each write of the key removes.
//!
//! The table of CLIENT TRACKING does not serve: it tells clients later, while EXEC has to know under the lock of the slot.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use foldhash::HashMap;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;
use xxhash_rust::xxh3::xxh3_64;

/// The most leases: twice the keys that one connection may watch. Beyond that the oldest ends, and its EXEC does nothing.
const LEASES_MAX: usize = 1 << 17;

/// The hash by which all nodes know a watched key. A collision only keeps a tombstone, or lets an EXEC do nothing.
#[must_use]
pub fn watch_hash(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// The watched keys of a node.
#[derive(Default)]
pub struct WatchedKeys {
    by_hash: HashMap<u64, Watches>,
    /// The watches of other nodes' clients, each with its end. These nodes do not say when they are done.
    leases: VecDeque<(u64, UnixMs)>,
}

#[derive(Default)]
struct Watches {
    count: usize,
    stamp: Option<Version>,
}

impl WatchedKeys {
    /// Adds a watch, and returns the stamp of its key. If that has none, it gets the `fresh` one, which it has never had.
    pub fn add(&mut self, hash: u64, fresh: Version) -> Version {
        let watches = self.by_hash.entry(hash).or_default();
        watches.count += 1;
        *watches.stamp.get_or_insert(fresh)
    }

    /// The same for a watch that ends by itself.
    pub fn lease(&mut self, hash: u64, fresh: Version, until: UnixMs) -> Version {
        if self.leases.len() == LEASES_MAX
            && let Some((oldest, _)) = self.leases.pop_front()
        {
            self.remove(oldest);
        }
        self.leases.push_back((hash, until));
        self.add(hash, fresh)
    }

    pub fn remove(&mut self, hash: u64) {
        if let Entry::Occupied(mut entry) = self.by_hash.entry(hash) {
            entry.get_mut().count -= 1;
            if entry.get().count == 0 {
                entry.remove();
            }
        }
    }

    pub fn contains(&self, hash: u64) -> bool {
        self.by_hash.contains_key(&hash)
    }

    /// The stamp of a key, unless it was written after its last watch began.
    pub fn stamp_of(&self, key: &[u8]) -> Option<Version> {
        self.by_hash.get(&watch_hash(key))?.stamp
    }

    pub(super) fn note_write(&mut self, hash: u64) {
        if let Some(watches) = self.by_hash.get_mut(&hash) {
            watches.stamp = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_hash.is_empty()
    }

    /// Ends the leases that have run out, and returns unused memory.
    pub(crate) fn sweep(&mut self, now: UnixMs) {
        while let Some((hash, _)) = self.leases.pop_front_if(|(_, until)| *until <= now) {
            self.remove(hash);
        }
        self.by_hash.shrink_to(2 * self.by_hash.len());
        self.leases.shrink_to(2 * self.leases.len());
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    #[test]
    fn a_later_watch_does_not_hide_a_write_from_an_earlier_one() {
        let [first, second, third] = [1, 2, 3].map(|time| Version::last_of(Hlc(time)));
        let (mut keys, hash) = (WatchedKeys::default(), watch_hash(b"k"));
        assert_eq!([keys.add(hash, first), keys.add(hash, second)], [first, first]);
        keys.note_write(hash);
        assert_eq!(keys.add(hash, third), third);
        for stamp in [Some(third), Some(third), None] {
            keys.remove(hash);
            assert_eq!(keys.stamp_of(b"k"), stamp);
        }
    }

    #[test]
    fn leases_are_bounded_in_number_and_in_time() {
        let mut keys = WatchedKeys::default();
        for hash in 0..=LEASES_MAX as u64 {
            keys.lease(hash, Version::default(), UnixMs(5));
        }
        keys.sweep(UnixMs(4));
        assert!(!keys.contains(0) && keys.contains(1));
        keys.sweep(UnixMs(5));
        assert!(keys.is_empty());
    }
}
