//! The keys that a scan wants, so that replicas need not list the others.

use bytes::Bytes;

use crate::util::glob::{Case, Glob};
use crate::value::Kind;

/// A longer pattern is not sent to replicas, since each would compile it for each page.
const PATTERN_BYTES_MAX: usize = 256;
/// A replica matches names under the lock of their slot, so it lists those unmatched that would take more steps.
const STEPS_MAX: usize = 256;

/// A pattern and a type. A replica may list keys that do not meet them, so its caller has to check again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanFilter {
    pattern: Bytes,
    glob: Glob,
    kind: Option<Kind>,
}

impl ScanFilter {
    /// The filter for the names that match `pattern`, and for values of one kind. `None` if it would let all keys pass.
    #[must_use]
    pub fn new(pattern: &[u8], kind: Option<Kind>) -> Option<Self> {
        let pattern = if pattern.len() <= PATTERN_BYTES_MAX { pattern } else { b"*" };
        if pattern == b"*" && kind.is_none() {
            return None;
        }
        Some(Self { pattern: Bytes::copy_from_slice(pattern), glob: Glob::new(pattern, Case::Sensitive), kind })
    }

    /// The text of its pattern.
    #[must_use]
    pub fn pattern(&self) -> &[u8] {
        &self.pattern
    }

    /// The kind of the wanted values, if not any.
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        self.kind
    }

    /// False if a short look shows that a name does not match.
    #[must_use]
    pub fn may_match(&self, name: &[u8]) -> bool {
        self.glob.may_match(name, STEPS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_long_to_match_passes() {
        let filter = ScanFilter::new(b"*a*b*", None).unwrap();
        assert!(filter.may_match(b"ab") && !filter.may_match(b"ba"));
        assert!(filter.may_match(&[b'c'; STEPS_MAX]));
        assert_eq!(ScanFilter::new(&[b'a'; PATTERN_BYTES_MAX + 1], None), None);
        assert!(ScanFilter::new(&[b'a'; PATTERN_BYTES_MAX + 1], Some(Kind::Set)).unwrap().may_match(b"b"));
    }
}
