//! Documentation of a command's arguments, in the terms of COMMAND DOCS. HELP is generated from it too.

/// The type of an argument, as Redis 7 names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArgumentKind {
    /// Any bytes.
    String,
    /// A 64-bit integer.
    Integer,
    /// A number with a fraction.
    Double,
    /// A key of the command's key spec.
    Key,
    /// A glob pattern.
    Pattern,
    /// A point in time, in seconds or milliseconds since 1970.
    UnixTime,
    /// A keyword without a value.
    PureToken,
    /// One of the nested arguments.
    OneOf,
    /// All nested arguments, in order.
    Block,
}

impl ArgumentKind {
    /// The name in COMMAND DOCS.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Double => "double",
            Self::Key => "key",
            Self::Pattern => "pattern",
            Self::UnixTime => "unix-time",
            Self::PureToken => "pure-token",
            Self::OneOf => "oneof",
            Self::Block => "block",
        }
    }
}

/// One argument of a command, as documented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Argument {
    /// The argument's name.
    pub name: &'static str,
    /// The argument's type.
    pub kind: ArgumentKind,
    /// For a key: the index of its key spec in the command, counted from 0.
    pub key_spec: u8,
    /// The keyword before the value, or the keyword itself if the argument has no value.
    pub token: Option<&'static str>,
    /// Whether the argument may be omitted.
    pub optional: bool,
    /// Whether the argument may be repeated.
    pub multiple: bool,
    /// Whether the token is repeated with each value.
    pub repeats_token: bool,
    /// The nested arguments of [`ArgumentKind::Block`] and [`ArgumentKind::OneOf`].
    pub arguments: &'static [Argument],
}

impl Argument {
    /// A required argument that is given once.
    pub(crate) const fn new(name: &'static str, kind: ArgumentKind) -> Self {
        Self {
            name,
            kind,
            key_spec: 0,
            token: None,
            optional: false,
            multiple: false,
            repeats_token: false,
            arguments: &[],
        }
    }

    pub(crate) const fn string(name: &'static str) -> Self {
        Self::new(name, ArgumentKind::String)
    }

    pub(crate) const fn integer(name: &'static str) -> Self {
        Self::new(name, ArgumentKind::Integer)
    }

    /// A key.
    pub(crate) const fn key() -> Self {
        Self::new("key", ArgumentKind::Key)
    }

    /// A key of the command's `key_spec`-th key spec, counted from 0.
    pub(crate) const fn key_of(key_spec: u8, name: &'static str) -> Self {
        Self { key_spec, ..Self::new(name, ArgumentKind::Key) }
    }

    /// A keyword without a value.
    pub(crate) const fn word(name: &'static str, token: &'static str) -> Self {
        Self::new(name, ArgumentKind::PureToken).token(token)
    }

    /// Exactly one of `arguments`.
    pub(crate) const fn one_of(name: &'static str, arguments: &'static [Self]) -> Self {
        Self { arguments, ..Self::new(name, ArgumentKind::OneOf) }
    }

    /// All of `arguments`.
    pub(crate) const fn block(name: &'static str, arguments: &'static [Self]) -> Self {
        Self { arguments, ..Self::new(name, ArgumentKind::Block) }
    }

    /// Puts the keyword `token` before the value.
    pub(crate) const fn token(self, token: &'static str) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Makes the argument optional.
    pub(crate) const fn optional(self) -> Self {
        Self { optional: true, ..self }
    }

    /// Allows several values.
    pub(crate) const fn multiple(self) -> Self {
        Self { multiple: true, ..self }
    }

    /// Allows several values, each after the token.
    pub(crate) const fn multiple_with_token(self) -> Self {
        Self { multiple: true, repeats_token: true, ..self }
    }
}
