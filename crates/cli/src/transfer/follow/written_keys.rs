//! Counts the keys that the target has to have, so that the export notices if it has lost some.

use std::collections::HashMap;
use std::hash::BuildHasher;

use foldhash::quality::RandomState;
use ringkv_base::time::UnixMs;

/// A key that expires within this time is not counted, since the target's clock may be ahead.
const EXPIRY_MARGIN_MS: u64 = 60_000;

/// The keys that were written to the target and not deleted, as hashes with their expiries.
#[derive(Default)]
pub(super) struct WrittenKeys {
    hasher: RandomState,
    expiries: HashMap<u64, UnixMs, RandomState>,
}

impl WrittenKeys {
    pub(super) fn insert(&mut self, key: &[u8], expires_at: Option<UnixMs>) {
        self.expiries.insert(self.hasher.hash_one(key), expires_at.unwrap_or(UnixMs(u64::MAX)));
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.expiries.remove(&self.hasher.hash_one(key));
    }

    /// How many keys the target has at least. Those that may have expired are forgotten.
    pub(super) fn count(&mut self, now: UnixMs) -> u64 {
        self.expiries.retain(|_, expires_at| expires_at.0 > now.0 + EXPIRY_MARGIN_MS);
        self.expiries.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_once_until_it_is_deleted_or_about_to_expire() {
        let mut keys = WrittenKeys::default();
        for (key, expires_at) in [(b"a", None), (b"a", None), (b"b", None), (b"c", Some(UnixMs(EXPIRY_MARGIN_MS + 5)))]
        {
            keys.insert(key, expires_at);
        }
        keys.remove(b"b");
        assert_eq!([4, 5].map(|now| keys.count(UnixMs(now))), [2, 1]);
    }
}
