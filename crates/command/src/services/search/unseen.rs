//! The writes of transactions that one source has told of and the index lacks. They decide whether the index is
//! *whole*: whether it has all writes of each transaction of which it has any.
//!
//! A follower reads its keys at different times, so it may read one key before a transaction and another after it. To
//! read until no key changes would never end under steady writes. But all writes of a transaction have its ballot as
//! their version, and a key's versions only rise. So an index can show a part only of transactions whose ballots are at
//! most the newest version that it has read. Their unseen writes are *missing*, and all later ones can wait for the
//! next search.
//!
//! A strict read returns a write only when W replicas have stored all writes that its transaction makes in that shard.
//! So N - W + 1 sources that are asked after the last read tell of each missing write.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkv_base::version::Version;
use ringkv_store::TransactionWrite;

/// The unseen writes of one source, by their keys. Each of these keys is open for that source.
#[derive(Default)]
pub(super) struct UnseenWrites(BTreeMap<Bytes, Unseen>);

/// The unseen writes of one key.
struct Unseen {
    /// None of their transactions has an earlier ballot.
    ballot_min: Version,
    /// The version of the last of them. An index that has it lacks none.
    version_max: Version,
}

impl UnseenWrites {
    /// Notes a write that is newer than what the index has of its key.
    pub(super) fn add(&mut self, key: &[u8], TransactionWrite { version, is_ballot }: TransactionWrite) {
        let ballot_min = if is_ballot { version } else { Version::default() };
        if let Some(unseen) = self.0.get_mut(key) {
            unseen.ballot_min = unseen.ballot_min.min(ballot_min);
            unseen.version_max = unseen.version_max.max(version);
        } else {
            self.0.insert(Bytes::copy_from_slice(key), Unseen { ballot_min, version_max: version });
        }
    }

    /// Notes that the index has this version of a key.
    pub(super) fn note_read(&mut self, key: &[u8], version: Version) {
        if self.0.get(key).is_some_and(|unseen| unseen.version_max <= version) {
            self.0.remove(key);
        }
    }

    /// Forgets the writes of a key, because the source no longer has them: they were reverted, or deleted without a
    /// trace.
    pub(super) fn remove(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.keys()
    }

    /// The keys with missing writes, if `newest_read` is the newest version that the index has read.
    pub(super) fn missing(&self, newest_read: Version) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |(_, unseen)| unseen.ballot_min <= newest_read).map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    fn version(time: u64) -> Version {
        Version::of_writer(Hlc(time), 1)
    }

    fn missing_at(unseen: &UnseenWrites, time: u64) -> Vec<Bytes> {
        unseen.missing(version(time)).cloned().collect()
    }

    #[test]
    fn a_key_is_missing_from_its_first_ballot_on_until_its_last_write_is_read() {
        let mut unseen = UnseenWrites::default();
        for time in [5, 8] {
            unseen.add(b"k", TransactionWrite { version: version(time), is_ballot: true });
        }
        assert!(missing_at(&unseen, 4).is_empty());
        assert_eq!(missing_at(&unseen, 5), ["k"]);
        unseen.note_read(b"k", version(5));
        assert_eq!(missing_at(&unseen, 8), ["k"]);
        unseen.note_read(b"k", version(8));
        assert!(!unseen.has(b"k"));
    }

    #[test]
    fn a_write_that_may_hide_that_of_an_earlier_transaction_is_always_missing() {
        let mut unseen = UnseenWrites::default();
        unseen.add(b"k", TransactionWrite { version: version(9), is_ballot: false });
        assert_eq!(missing_at(&unseen, 1), ["k"]);
    }
}
