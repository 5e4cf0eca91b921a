//! The keys of a claim as a Bloom filter, so that a million of them fit into one message.
//!
//! A false positive only makes a request wait. The bytes travel between nodes, so the hash and the positions of the bits are fixed.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// With these, one other key in 200 is a false positive.
const BYTES_PER_KEY: usize = 2;
const BITS_SET: u32 = 3;
/// With a few keys, hardly any other is.
const BYTES_MIN: usize = 128;
/// With more keys than fit, more others are: half of them with a million.
const BYTES_MAX: usize = 256 << 10;

/// A key as filters see it.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// Its bits in a filter of so many bytes, each as the position of a byte and a mask.
    fn bits(self, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        (0..BITS_SET).map(move |number| {
            let bit = self.0.rotate_left(21 * number) % (8 * bytes as u64);
            (usize::try_from(bit / 8).expect("it is below a length"), 1 << (bit % 8))
        })
    }
}

/// A set of keys that may have further ones. An empty filter has none.
#[derive(Clone, Default)]
pub(super) struct KeyFilter(pub(super) Bytes);

impl KeyFilter {
    pub(super) fn of(keys: &mut dyn ExactSizeIterator<Item = &[u8]>) -> Self {
        let mut bytes = vec![0; (keys.len() * BYTES_PER_KEY).clamp(BYTES_MIN, BYTES_MAX)];
        for key in keys {
            KeyHash::of(key).bits(bytes.len()).for_each(|(position, mask)| bytes[position] |= mask);
        }
        Self(bytes.into())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn may_contain(&self, key: KeyHash) -> bool {
        !self.is_empty() && key.bits(self.0.len()).all(|(position, mask)| self.0[position] & mask != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_all_its_keys_and_few_others() {
        for (count, others_max) in [(2, 0), (5_000, 100), (100_000, 100)] {
            let keys: Vec<_> = (0..count).map(|number| format!("item:{number}")).collect();
            let filter = KeyFilter::of(&mut keys.iter().map(String::as_bytes));
            let has = |key: &String| filter.may_contain(KeyHash::of(key.as_bytes()));
            assert!(keys.iter().all(has));
            let others = (0..10_000).map(|number| format!("other:{number}")).filter(has).count();
            assert!(others <= others_max, "{others} beside {count} keys");
        }
        assert!(!KeyFilter::default().may_contain(KeyHash::of(b"k")));
    }

    #[test]
    fn the_bits_of_a_key_stay_where_other_nodes_expect_them() {
        let filter = KeyFilter::of(&mut [b"".as_slice()].into_iter());
        let set: Vec<_> = filter.0.iter().copied().enumerate().filter(|(_, byte)| *byte != 0).collect();
        assert_eq!(set, [(24, 4), (26, 1), (28, 8)]);
    }
}
