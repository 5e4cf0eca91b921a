//! Which keys of a slot have a value, in four bytes.
//!
//! The writes of a transaction share a version, so a sum of versions does not tell them apart. This digest does. It changes
//! only when a key gets or loses its value, so an overwrite does not hash its key.

/// The XOR of the hashes of some keys. Replicas compare it, so the hash never changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct KeysDigest(u32);

impl KeysDigest {
    /// Adds a key that is not among them, or removes one that is.
    #[inline(never)]
    pub(crate) fn toggle(&mut self, key: &[u8]) {
        // A CRC alone is linear: those of a1, a2, b1 and b2 cancel each other.
        let product = (u64::from(crc32c::crc32c(key)) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 ^= ((product ^ product >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) as u32;
    }

    pub(crate) fn get(self) -> u32 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn digest_of<'a>(keys: impl Iterator<Item = &'a str>) -> u32 {
        let mut digest = KeysDigest::default();
        keys.for_each(|key| digest.toggle(key.as_bytes()));
        digest.get()
    }

    #[test]
    fn all_sets_of_similar_keys_differ() {
        let keys = ["", "{t}a1", "{t}a2", "{t}a3", "{t}b1", "{t}b2", "{t}b3", "{t}c1", "{t}c2", "{t}c3"];
        let subset =
            |bits: usize| keys.iter().enumerate().filter(move |(at, _)| bits >> at & 1 == 1).map(|(_, key)| *key);
        let digests: HashSet<u32> = (0..1 << keys.len()).map(|bits| digest_of(subset(bits))).collect();
        assert_eq!(digests.len(), 1 << keys.len());
    }

    #[test]
    fn the_hash_is_that_of_every_release() {
        assert_eq!(digest_of(["a", "user:1"].into_iter()), 0xfe8a_79fb);
    }
}
