//! The keys of a claim as they travel: their sorted hashes, in parts. The bytes are the same at all nodes, so the hash is fixed.

use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const HASH_BYTES: usize = 8;
/// A renewal repeats one part, so this bounds its size.
const PART_KEYS_MAX: usize = 4096;
/// Further parts are ignored. These hold more keys than a transaction can have.
const PARTS_MAX: usize = 1024;

/// A key as claims see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The 64-bit XXH3 hash of `key`, which is the same on every node.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }
}

/// The keys of a claim, as far as their parts have arrived.
#[derive(Clone, Default)]
pub struct ClaimedKeys {
    /// In ascending order. None is empty, and none overlaps another.
    parts: Arc<Vec<Bytes>>,
}

impl ClaimedKeys {
    /// Hashes `keys`, and splits the sorted, distinct hashes into parts.
    pub fn of(keys: &mut dyn Iterator<Item = &[u8]>) -> Self {
        let mut hashes: Vec<_> = keys.map(KeyHash::of).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let encode = |part: &[KeyHash]| part.iter().flat_map(|hash| hash.0.to_be_bytes()).collect();
        Self { parts: Arc::new(hashes.chunks(PART_KEYS_MAX).map(encode).collect()) }
    }

    /// The encoded parts, as they are sent to peers.
    #[must_use]
    pub fn parts(&self) -> &[Bytes] {
        &self.parts
    }

    /// Adds a part, in place of those that it overlaps.
    pub fn add(&mut self, part: &[u8]) {
        let parts = Arc::make_mut(&mut self.parts);
        let (first, last) = (hashes_in(part).first(), hashes_in(part).last());
        parts.retain(|known| hashes_in(known).last() < first || hashes_in(known).first() > last);
        if !part.is_empty() && parts.len() < PARTS_MAX {
            parts.insert(parts.partition_point(|known| hashes_in(known).last() < first), Bytes::copy_from_slice(part));
        }
    }

    /// Whether a key with this hash is claimed.
    #[must_use]
    pub fn contains(&self, key: KeyHash) -> bool {
        let hash = key.0.to_be_bytes();
        let part = self.parts.get(self.parts.partition_point(|part| hashes_in(part).last() < Some(&hash)));
        part.is_some_and(|part| hashes_in(part).binary_search(&hash).is_ok())
    }
}

fn hashes_in(part: &[u8]) -> &[[u8; HASH_BYTES]] {
    part.as_chunks().0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_bring_all_keys_in_any_order_and_no_others() {
        let mut received = ClaimedKeys::default();
        assert!(!received.contains(KeyHash::of(b"k")));
        for count in [2, 5_000, 100_000] {
            let keys: Vec<_> = (0..count).map(|number| format!("item:{number}")).collect();
            let sent = ClaimedKeys::of(&mut keys.iter().map(String::as_bytes));
            for part in sent.parts().iter().rev().chain(&sent.parts()[..1]) {
                received.add(part);
            }
            let has = |key: &String| received.contains(KeyHash::of(key.as_bytes()));
            assert!(keys.iter().all(has));
            let others = (0..10_000).map(|number| format!("other:{number}")).filter(has).count();
            assert_eq!(others, 0, "beside {count} keys");
        }
    }

    #[test]
    fn the_bytes_of_a_key_are_those_that_other_nodes_expect() {
        let keys = ClaimedKeys::of(&mut [b"".as_slice()].into_iter());
        assert_eq!(keys.parts()[0][..], 0x2d06_8005_38d3_94c2_u64.to_be_bytes());
    }
}
