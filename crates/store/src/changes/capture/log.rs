//! A capture that is a log of the names of changed keys. Several readers can go through it, each from a position of its own.
//!
//! A position counts the bytes that were ever added. Reading changes nothing, so a request whose reply was lost is simply repeated.
//!
//! A write that may belong to a transaction is logged with its version. A search index needs that to show transactions
//! whole.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashSet;
use ringkv_base::binary::{take_version, version_bytes};
use ringkv_base::version::Version;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use super::notes::{BATCH_KEY_BYTES, BATCH_KEYS};

/// Beyond this size the oldest names are dropped. A reader that still needs them has to list all keys again.
pub const LOG_BYTES_MAX: usize = 16 << 20;
/// So much memory is kept while the log is short.
const KEPT_BYTES: usize = 2 << 10;
/// An entry begins with the length of its key. No key is so long that it needs the two highest bits, which are flags.
const HEAD_BYTES: usize = size_of::<u32>();
const VERSION_BYTES: usize = size_of::<u128>();
/// The flag of an entry that ends with the version of a [`TransactionWrite`].
const HAS_VERSION: u32 = 1 << 31;
/// The flag for [`TransactionWrite::is_ballot`].
const IS_BALLOT: u32 = 1 << 30;

/// A write that was stored while its key had an intent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionWrite {
    /// The version that the key got.
    pub version: Version,
    /// Whether `version` is the ballot of the transaction, which all its other writes have, too. If not, this write
    /// settles or overtakes a transaction of any earlier ballot, whose own write of the key may never be logged.
    pub is_ballot: bool,
}

/// Consecutive entries of a log.
#[derive(PartialEq, Eq, Debug)]
pub struct LogBatch {
    /// The keys of the entries, each once.
    pub keys: Vec<Bytes>,
    /// The entries that are writes of transactions, with their keys.
    pub transaction_writes: Vec<(Bytes, TransactionWrite)>,
    /// The position behind the last entry.
    pub end: u64,
}

#[derive(Default)]
pub struct KeyLog {
    /// The entries: a head, the key, and a version if the head says so.
    bytes: VecDeque<u8>,
    /// The position of the first of them.
    start: u64,
    /// What wakes the readers that wait for the next key, if any do.
    waiters: Option<Arc<Notify>>,
}

impl KeyLog {
    pub(super) fn add(&mut self, key: &[u8], write: Option<TransactionWrite>) {
        let length = u32::try_from(key.len()).ok().filter(|&length| length < IS_BALLOT).expect("no key has 1 GiB");
        let flags = write.map_or(0, |write| if write.is_ballot { HAS_VERSION | IS_BALLOT } else { HAS_VERSION });
        self.bytes.extend((length | flags).to_le_bytes());
        self.bytes.extend(key);
        if let Some(write) = write {
            self.bytes.extend(version_bytes(write.version));
        }
        if let Some(waiters) = self.waiters.take() {
            waiters.notify_waiters();
        }
        while self.bytes.len() > LOG_BYTES_MAX {
            self.trim(self.start + self.head_at(0).entry_len() as u64);
        }
    }

    /// A future that ends when the next key is added.
    pub(super) fn next_key(&mut self) -> OwnedNotified {
        Arc::clone(self.waiters.get_or_insert_default()).notified_owned()
    }

    /// Whether a reader at this position can go on.
    pub fn has(&self, position: u64) -> bool {
        (self.start..=self.end()).contains(&position)
    }

    /// The position behind the last key.
    pub fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// The entries from a position on, a batch divided by `divisor`. `None` if the log does not have that position.
    pub fn read(&self, from: u64, divisor: usize) -> Option<LogBatch> {
        let first = usize::try_from(from.checked_sub(self.start)?).ok().filter(|_| self.has(from))?;
        let mut copied = Vec::new();
        let mut entries = Vec::new();
        let mut at = first;
        while at < self.bytes.len() && at - first < BATCH_KEY_BYTES / divisor && entries.len() < BATCH_KEYS / divisor {
            let head = self.head_at(at);
            let key = at + HEAD_BYTES..at + HEAD_BYTES + head.key_len();
            at = Some(at + head.entry_len()).filter(|&end| end <= self.bytes.len())?;
            entries.push((copied.len()..copied.len() + key.len(), self.transaction_write_at(key.end, head)));
            copied.extend(self.bytes.range(key));
        }
        let copied = Bytes::from(copied);
        let mut batch = LogBatch { keys: Vec::new(), transaction_writes: Vec::new(), end: self.start + at as u64 };
        let mut seen = HashSet::default();
        for (span, write) in entries {
            batch.transaction_writes.extend(write.map(|write| (copied.slice(span.clone()), write)));
            if seen.insert(&copied[span.clone()]) {
                batch.keys.push(copied.slice(span));
            }
        }
        Some(batch)
    }

    /// Drops the keys before a position that [`Self::read`] or [`Self::end`] has returned.
    pub fn trim(&mut self, position: u64) {
        let count = usize::try_from(position.saturating_sub(self.start))
            .map_or(self.bytes.len(), |count| count.min(self.bytes.len()));
        self.bytes.drain(..count);
        self.start += count as u64;
        if self.bytes.capacity() > KEPT_BYTES.max(4 * self.bytes.len()) {
            self.bytes.shrink_to(KEPT_BYTES.max(2 * self.bytes.len()));
        }
    }

    pub(super) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    fn head_at(&self, at: usize) -> Head {
        Head(u32::from_le_bytes(self.bytes_at(at)))
    }

    /// The write of the entry with this head, whose key ends at `at`.
    fn transaction_write_at(&self, at: usize, head: Head) -> Option<TransactionWrite> {
        if !head.has(HAS_VERSION) {
            return None;
        }
        let version = take_version(&mut &self.bytes_at::<VERSION_BYTES>(at)[..])?;
        Some(TransactionWrite { version, is_ballot: head.has(IS_BALLOT) })
    }

    fn bytes_at<const COUNT: usize>(&self, at: usize) -> [u8; COUNT] {
        std::array::from_fn(|byte| self.bytes.get(at + byte).copied().unwrap_or(0))
    }
}

/// The length of the key of an entry, and its flags.
#[derive(Clone, Copy)]
struct Head(u32);

impl Head {
    fn has(self, flag: u32) -> bool {
        self.0 & flag != 0
    }

    fn key_len(self) -> usize {
        (self.0 & !(HAS_VERSION | IS_BALLOT)) as usize
    }

    fn entry_len(self) -> usize {
        HEAD_BYTES + self.key_len() + if self.has(HAS_VERSION) { VERSION_BYTES } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::Hlc;

    use super::*;

    #[test]
    fn readers_get_each_key_of_a_batch_once_and_as_often_as_they_ask() {
        let mut log = KeyLog::default();
        for key in [&b"a"[..], b"", b"a", b"b"] {
            log.add(key, None);
        }
        let LogBatch { keys, end: next, .. } = log.read(0, 1).unwrap();
        assert_eq!((&keys[..], next), (&["a", "", "b"].map(Bytes::from)[..], log.end()));
        assert_eq!(log.read(0, 1).unwrap().keys, keys);
        log.add(b"c", None);
        log.trim(next);
        assert_eq!((log.read(0, 1), log.read(log.end() + 1, 1)), (None, None));
        assert_eq!(log.read(next, 1).unwrap().keys, ["c"]);
    }

    #[test]
    fn only_a_reader_that_is_far_behind_loses_its_place() {
        let (mut log, key) = (KeyLog::default(), vec![7; 1 << 20]);
        log.add(b"first", None);
        let second = log.end();
        (1..LOG_BYTES_MAX / key.len()).for_each(|_| log.add(&key, None));
        let last = log.end();
        assert!(log.has(0));
        log.add(&key, None);
        assert!(!log.has(0) && !log.has(second) && log.byte_len() <= LOG_BYTES_MAX);
        let expected = LogBatch { keys: vec![key.into()], transaction_writes: Vec::new(), end: log.end() };
        assert_eq!(log.read(last, 1), Some(expected));
    }

    #[test]
    fn readers_get_each_write_of_a_transaction() {
        let write = |time, is_ballot| TransactionWrite { version: Version::of_writer(Hlc(time), 1), is_ballot };
        let mut log = KeyLog::default();
        log.add(b"a", Some(write(1, true)));
        log.add(b"b", None);
        log.add(b"a", Some(write(2, false)));
        let batch = log.read(0, 1).unwrap();
        assert_eq!(batch.keys, ["a", "b"]);
        assert_eq!(batch.transaction_writes, [("a".into(), write(1, true)), ("a".into(), write(2, false))]);
        assert_eq!(batch.end, log.end());
    }
}
