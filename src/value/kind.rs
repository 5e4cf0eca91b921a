//! The types of values, and the errors for values that are not what they should be.

/// The type of a value, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Bytes.
    String,
    /// Fields with values.
    Hash,
    /// Elements in a sequence.
    List,
    /// Distinct members.
    Set,
    /// Distinct members in the order of their scores.
    SortedSet,
    /// Entries in the order of their IDs, and consumer groups.
    Stream,
}

impl Kind {
    /// The reply of `TYPE`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}

/// A value was opened as a kind that it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value is of another type")]
pub struct WrongType;

/// Why bytes are not a collection, or not a delta for a given base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub &'static str);
