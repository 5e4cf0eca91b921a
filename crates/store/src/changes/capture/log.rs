//! A capture that is a log of the names of changed keys. Several readers can go through it, each from a position of its own.
//!
//! A position counts the bytes that were ever added. Reading changes nothing, so a request whose reply was lost is simply repeated.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashSet;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use super::notes::{BATCH_KEY_BYTES, BATCH_KEYS};

/// Beyond this size the oldest names are dropped. A reader that still needs them has to list all keys again.
pub const LOG_BYTES_MAX: usize = 16 << 20;
/// So much memory is kept while the log is short.
const KEPT_BYTES: usize = 2 << 10;
const LENGTH_BYTES: usize = size_of::<u32>();

#[derive(Default)]
pub struct KeyLog {
    /// Each key behind its length.
    bytes: VecDeque<u8>,
    /// The position of the first of them.
    start: u64,
    /// What wakes the readers that wait for the next key, if any do.
    waiters: Option<Arc<Notify>>,
}

impl KeyLog {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.bytes.extend(u32::try_from(key.len()).expect("no key has 4 GiB").to_le_bytes());
        self.bytes.extend(key);
        if let Some(waiters) = self.waiters.take() {
            waiters.notify_waiters();
        }
        while self.bytes.len() > LOG_BYTES_MAX {
            self.trim(self.start + (LENGTH_BYTES + self.key_len(0)) as u64);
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

    /// Distinct keys from a position on, a batch divided by `divisor`, and the position behind them.
    /// `None` if the log does not have that position.
    pub fn read(&self, from: u64, divisor: usize) -> Option<(Vec<Bytes>, u64)> {
        let first = usize::try_from(from.checked_sub(self.start)?).ok().filter(|_| self.has(from))?;
        let mut copied = Vec::new();
        let (mut at, mut spans) = (first, Vec::new());
        while at < self.bytes.len() && at - first < BATCH_KEY_BYTES / divisor && spans.len() < BATCH_KEYS / divisor {
            let key = at + LENGTH_BYTES..at + LENGTH_BYTES + self.key_len(at);
            at = Some(key.end).filter(|&end| end <= self.bytes.len())?;
            spans.push(copied.len()..copied.len() + key.len());
            copied.extend(self.bytes.range(key));
        }
        let copied = Bytes::from(copied);
        let mut seen = HashSet::default();
        spans.retain(|span| seen.insert(&copied[span.clone()]));
        Some((spans.into_iter().map(|span| copied.slice(span)).collect(), self.start + at as u64))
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

    fn key_len(&self, at: usize) -> usize {
        u32::from_le_bytes(std::array::from_fn(|byte| self.bytes.get(at + byte).copied().unwrap_or(0))) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_get_each_key_of_a_batch_once_and_as_often_as_they_ask() {
        let mut log = KeyLog::default();
        for key in [&b"a"[..], b"", b"a", b"b"] {
            log.add(key);
        }
        let (keys, next) = log.read(0, 1).unwrap();
        assert_eq!((&keys[..], next), (&["a", "", "b"].map(Bytes::from)[..], log.end()));
        assert_eq!(log.read(0, 1).unwrap().0, keys);
        log.add(b"c");
        log.trim(next);
        assert_eq!((log.read(0, 1), log.read(log.end() + 1, 1)), (None, None));
        assert_eq!(log.read(next, 1).unwrap().0, ["c"]);
    }

    #[test]
    fn only_a_reader_that_is_far_behind_loses_its_place() {
        let (mut log, key) = (KeyLog::default(), vec![7; 1 << 20]);
        log.add(b"first");
        let second = log.end();
        (1..LOG_BYTES_MAX / key.len()).for_each(|_| log.add(&key));
        let last = log.end();
        assert!(log.has(0));
        log.add(&key);
        assert!(!log.has(0) && !log.has(second) && log.byte_len() <= LOG_BYTES_MAX);
        assert_eq!(log.read(last, 1), Some((vec![key.into()], log.end())));
    }
}
