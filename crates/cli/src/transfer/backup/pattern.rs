//! The value of `--match`.

use std::ffi::OsStr;
use std::fmt;

use ringkv_base::util::glob::{self, Case};

/// A pattern for names of keys, as SCAN takes it. It holds for all databases.
#[derive(Clone, Copy)]
pub(super) struct Pattern<'a>(pub(super) &'a [u8]);

impl<'a> Pattern<'a> {
    pub(super) fn new(text: &'a OsStr) -> Self {
        Self(text.as_encoded_bytes())
    }

    pub(super) fn matches(self, name: &[u8]) -> bool {
        glob::matches(self.0, name, Case::Sensitive)
    }

    /// What to tell a user whose pattern has matched nothing.
    pub(super) fn advice(self) -> &'static str {
        if self.0.contains(&b'*') {
            "Upper and lower case differ, and the shell needs quotes around a pattern."
        } else {
            "A pattern has to match the whole name, so end a prefix with *."
        }
    }
}

impl fmt::Display for Pattern<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}'", self.0.escape_ascii())
    }
}
