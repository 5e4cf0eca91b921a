//! Why a text, a path or an edit is refused.

use super::DEPTH_MAX;

/// A mistake in what a client has sent, or a bound that it exceeds.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JsonError {
    /// The text is not JSON. The message names the position.
    #[error("{0}")]
    Syntax(String),
    /// The text is not a path.
    #[error("invalid JSON path: expected {expected} at byte {at}")]
    Path {
        /// What should stand there.
        expected: &'static str,
        /// The position, counted from 1.
        at: usize,
    },
    /// The document would be nested too deeply.
    #[error("a document can have {DEPTH_MAX} levels of arrays and objects at most")]
    TooDeep,
    /// The document would be too large.
    #[error("a document can hold 500 MB at most, and one edit can fill a fifth of what is left: use several keys")]
    TooLarge,
    /// The [`Budget`](super::Budget) is used up.
    #[error("the command takes too many steps for the size of its documents: use a narrower path")]
    TooMuchWork,
    /// A path matches more values than are kept.
    #[error("the path matches more than {0} values: use a slice, or the path of their array")]
    TooManyMatches(usize),
    /// The result of an operation is no integer of 64 bits, or no finite double.
    #[error("the result is not a number of 64 bits")]
    Overflow,
}
