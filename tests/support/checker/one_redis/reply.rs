//! Replies, as a client gets them and as the model expects them.

use std::fmt;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Reply {
    Nil,
    Integer(usize),
    Text(String),
    Error(String),
    Array(Vec<Reply>),
    /// The model expects an array of these groups, which are sorted and of one length, in any order.
    Unordered(Vec<Vec<Reply>>),
    /// The model expects nothing, since the reply depends on the keys of other histories.
    Any,
}

/// What a client knows of its command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    Replied(Reply),
    /// This error says that it has had no effect, and never will have one.
    Refused(String),
    /// After this error it may take effect at any time, or never.
    Unknown(String),
}

impl Reply {
    pub(crate) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    /// Whether a client may get `actual` where the model replies this.
    pub(crate) fn allows(&self, actual: &Self) -> bool {
        match (self, actual) {
            (Self::Array(expected), Self::Array(actual)) => {
                expected.len() == actual.len() && expected.iter().zip(actual).all(|(one, other)| one.allows(other))
            }
            (Self::Unordered(expected), Self::Array(actual)) => {
                let mut groups: Vec<_> = actual.chunks(expected.first().map_or(1, Vec::len)).collect();
                groups.sort();
                *expected == groups
            }
            (Self::Any, _) => true,
            _ => self == actual,
        }
    }

    /// Reads one frame of RESP whose strings have no line ends.
    fn parse(lines: &mut std::str::Lines<'_>) -> Self {
        match lines.next().expect("a whole frame").split_at(1) {
            ("$" | "*", "-1") | ("_", "") => Self::Nil,
            (":", number) => Self::Integer(number.parse().expect("a number that is not negative")),
            ("+", text) => Self::text(text),
            ("-", text) => Self::Error(text.to_owned()),
            ("$", _) => Self::text(lines.next().unwrap_or_default()),
            ("*", count) => Self::Array((0..count.parse().expect("a count")).map(|_| Self::parse(lines)).collect()),
            other => panic!("no command of the model has the reply {other:?}"),
        }
    }
}

impl Outcome {
    /// What a frame says, or the end of the connection.
    pub(crate) fn of(frame: Option<&str>) -> Self {
        const REFUSALS: [&str; 6] = ["-NOQUORUM", "-TRYAGAIN", "-LOADING", "-OOM", "-MISCONF", "-EXECABORT"];
        match frame {
            None => Self::Unknown("no reply".to_owned()),
            Some(error) if error.starts_with("-INDETERMINATE") => Self::Unknown(error.to_owned()),
            Some(error) if REFUSALS.iter().any(|code| error.starts_with(code)) => Self::Refused(error.to_owned()),
            Some(frame) => Self::Replied(Reply::parse(&mut frame.lines())),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Any => f.write_str("anything"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(text),
            Self::Error(text) => write!(f, "-{text}"),
            Self::Array(items) => write!(f, "[{}]", items.iter().map(Self::to_string).collect::<Vec<_>>().join(" ")),
            Self::Unordered(groups) => Self::Array(groups.concat()).fmt(f),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replied(reply) => reply.fmt(f),
            Self::Refused(error) | Self::Unknown(error) => f.write_str(error),
        }
    }
}
