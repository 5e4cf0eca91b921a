//! A set of keys that keeps only their fingerprints, for the million keys of a large transaction.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use foldhash::HashSet;

/// 96 bits of a keyed hash. Among a million keys, fewer than one lookup in 10^22 finds another key's.
type Fingerprint = ([u8; 8], [u8; 4]);

#[derive(Default)]
pub(in crate::coordinator::update) struct KeySet {
    fingerprints: HashSet<Fingerprint>,
    hashers: [RandomState; 2],
}

impl KeySet {
    #[inline]
    pub(in crate::coordinator::update) fn is_empty(&self) -> bool {
        self.fingerprints.is_empty()
    }

    #[inline]
    pub(in crate::coordinator::update) fn contains(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.fingerprints.contains(&self.fingerprint(key))
    }

    pub(in crate::coordinator::update) fn insert(&mut self, key: &[u8]) {
        self.fingerprints.insert(self.fingerprint(key));
    }

    pub(in crate::coordinator::update) fn insert_all(&mut self, keys: &[Bytes]) {
        self.fingerprints.reserve(keys.len());
        for key in keys {
            self.insert(key);
        }
    }

    /// Returns whether the key was here. The last one frees the memory.
    #[cold]
    pub(in crate::coordinator::update) fn remove(&mut self, key: &[u8]) -> bool {
        let was_here = self.fingerprints.remove(&self.fingerprint(key));
        if self.is_empty() {
            self.fingerprints.shrink_to_fit();
        }
        was_here
    }

    fn fingerprint(&self, key: &[u8]) -> Fingerprint {
        let [first, [second @ .., _, _, _, _]] =
            self.hashers.each_ref().map(|hasher| hasher.hash_one(key).to_le_bytes());
        (first, second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_exactly_its_keys_and_no_memory_after_the_last() {
        let keys: Vec<Bytes> = (0..20_000).map(|number| number.to_string().into()).collect();
        let (inside, outside) = keys.split_at(10_000);
        let mut set = KeySet::default();
        set.insert_all(inside);
        assert!(outside.iter().all(|key| !set.contains(key) && !set.remove(key)));
        assert!(inside.iter().all(|key| set.contains(key) && set.remove(key)));
        assert_eq!(set.fingerprints.capacity(), 0);
    }
}
