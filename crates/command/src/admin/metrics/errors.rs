//! Error replies by their code: the first word, by which clients distinguish errors.
//!
//! Each code of the server is always counted. Other words share a limited table, since a script may begin its error with any text.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ringkv_base::activity::errors::{OTHER_CODE, is_server_code};
use ringkv_base::activity::text;

/// With so many codes in the table, only those of the server are added.
const CODES_MAX: usize = 128;
/// The code has to end within this many bytes of the reply.
const CODE_BYTES_MAX: usize = 32;
/// The code of errors without one.
const DEFAULT_CODE: &str = "ERR";

/// The number of error replies with each code.
#[derive(Debug, Default)]
pub struct ErrorCounts {
    by_code: Mutex<BTreeMap<String, u64>>,
    /// How many of those with [`DEFAULT_CODE`] have answered a probe of a library.
    probes: AtomicU64,
}

impl ErrorCounts {
    /// Counts one error reply.
    pub fn add(&self, code: &str) {
        self.add_several(code, 1);
    }

    /// Counts so many error replies.
    pub(super) fn add_several(&self, code: &str, replies: u64) {
        let escaped = (!is_server_code(code)).then(|| escape(code));
        let mut counts = self.by_code.lock();
        let code = match &escaped {
            None => code,
            Some(word) if counts.len() < CODES_MAX || counts.contains_key(word) => word,
            Some(_) => OTHER_CODE,
        };
        if let Some(count) = counts.get_mut(code) {
            *count += replies;
        } else {
            counts.insert(code.to_owned(), replies);
        }
    }

    /// Every code that was sent, and how often.
    pub(crate) fn all(&self) -> Vec<(String, u64)> {
        self.by_code.lock().iter().map(|(code, count)| (code.clone(), *count)).collect()
    }

    /// Counts an error that its client had to expect.
    pub(crate) fn add_probe(&self) {
        let mut counts = self.by_code.lock();
        *counts.entry(DEFAULT_CODE.to_owned()).or_default() += 1;
        self.probes.fetch_add(1, Ordering::Relaxed);
    }

    /// As [`Self::all`], without such errors.
    pub(crate) fn unexpected(&self) -> BTreeMap<String, u64> {
        let locked = self.by_code.lock();
        let mut counts = locked.clone();
        if let Some(count) = counts.get_mut(DEFAULT_CODE) {
            *count = count.saturating_sub(self.probes.load(Ordering::Relaxed));
        }
        counts
    }

    /// How many errors were sent.
    pub(crate) fn total(&self) -> u64 {
        self.by_code.lock().values().sum()
    }

    pub(super) fn reset(&self) {
        self.by_code.lock().clear();
        self.probes.store(0, Ordering::Relaxed);
    }
}

/// A word as it is safe in a terminal, and in the name of a field of INFO.
fn escape(word: &str) -> String {
    text::name(word.as_bytes()).replace([':', '#'], "_")
}

/// The code of an error reply, with or without the leading `-`.
#[must_use]
pub fn error_code(reply: &[u8]) -> &str {
    let text = reply.strip_prefix(b"-").unwrap_or(reply);
    let text = &text[..text.len().min(CODE_BYTES_MAX)];
    let code = memchr::memchr(b' ', text).map_or(&[][..], |end| &text[..end]);
    std::str::from_utf8(code).ok().filter(|code| !code.is_empty()).unwrap_or(DEFAULT_CODE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_is_the_first_word() {
        assert_eq!(error_code(b"-WRONGTYPE Operation against a key"), "WRONGTYPE");
        assert_eq!(error_code(b"NOQUORUM 1 of 2 acks; reverted"), "NOQUORUM");
        for reply in [&b"-"[..], b"-\xff x", b"-averylongwordthatneverendsandisnocode x", b"- x"] {
            assert_eq!(error_code(reply), "ERR", "{reply:?}");
        }
    }

    #[test]
    fn errors_are_counted_by_code_and_in_total() {
        let counts = ErrorCounts::default();
        for code in ["WRONGTYPE", "ERR", "ERR"] {
            counts.add(code);
        }
        assert_eq!(counts.all(), [("ERR".to_owned(), 2), ("WRONGTYPE".to_owned(), 1)]);
        assert_eq!(counts.total(), 3);
        for number in 0..2 * CODES_MAX {
            counts.add(&number.to_string());
        }
        counts.add("NOQUORUM");
        assert_eq!(counts.all().len(), CODES_MAX + 2);
        for (code, count) in [("NOQUORUM", 1), (OTHER_CODE, CODES_MAX as u64 + 2)] {
            assert!(counts.all().contains(&(code.to_owned(), count)), "{code}");
        }
        assert_eq!(counts.total(), 2 * CODES_MAX as u64 + 4);
        counts.reset();
        assert_eq!(counts.total(), 0);
    }
}
