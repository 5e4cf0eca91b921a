//! Why a definition is refused, or a search has no result.

use std::fmt::Display;

use ringkv_base::memory::job::{Halt, NO_ROOM};

/// How many bytes of a client's word an error repeats.
const QUOTED_BYTES_MAX: usize = 64;

/// The texts have no code before them, as in Redis, where libraries compare them.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SearchError {
    /// The request is wrong, or exceeds a bound.
    #[error("{0}")]
    Invalid(String),
    /// The owner of the [`Work`](super::Work) has ended it.
    #[error("Timeout limit was reached")]
    Interrupted,
}

impl From<Halt> for SearchError {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Postponed => Self::Interrupted,
            Halt::Refused => Self::Invalid(NO_ROOM.to_owned()),
        }
    }
}

pub(super) type Result<T> = std::result::Result<T, SearchError>;

pub(super) fn invalid<T>(text: impl Display) -> Result<T> {
    Err(SearchError::Invalid(text.to_string()))
}

/// Refuses a feature of Redis by its name.
pub(super) fn not_offered<T>(feature: impl Display) -> Result<T> {
    invalid(format_args!("ringkv does not offer {feature}; see docs/search.md"))
}

/// The error for a text whose parser has stopped at the byte `at`.
pub(super) fn syntax_error<T>(text: &[u8], at: usize, problem: impl Display) -> Result<T> {
    match text.get(at..) {
        Some(rest @ [_, ..]) => invalid(format_args!("Syntax error at offset {at} near {}: {problem}", quoted(rest))),
        _ => invalid(format_args!("Syntax error at offset {at}, the end: {problem}")),
    }
}

/// The beginning of a client's word, for an error.
pub(super) fn quoted(word: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&word[..word.len().min(QUOTED_BYTES_MAX)]);
    format!("`{}`", shown.replace(char::is_control, " "))
}
