//! The types of values, and the errors for values that are not what they should be.

/// Declares the kinds together with the list of them, so that none can be missing there.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident,)*) => {
        /// The type of a value, as clients see it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];
        }
    };
}

kinds! {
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
    /// A JSON document.
    Json,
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
            Self::Json => "ReJSON-RL",
        }
    }

    /// The kind with this [name](Self::name).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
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
