//! The outcome of a request, as a client sees it.

use ringkv::coordinator::{Outcome, QuorumError};

use super::text;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClientReply {
    Value(Option<String>),
    /// Written; whether the key had a value before.
    Done {
        existed: bool,
    },
    /// Refused beforehand: nothing was written.
    NotWritten(String),
    Reverted(String),
    Indeterminate(String),
    /// The read found too few replicas.
    ReadFailed(String),
    /// The node that was asked died.
    Died,
}

impl ClientReply {
    pub(crate) fn value(text: &str) -> Self {
        Self::Value(Some(text.to_owned()))
    }

    pub(crate) fn nil() -> Self {
        Self::Value(None)
    }

    /// What the text of a reply says.
    pub(crate) fn of(reply: Option<String>) -> Self {
        let Some(text) = reply else { return Self::Died };
        match text.as_bytes() {
            // Its reason may say that something could not be reverted.
            _ if text.starts_with("-INDETERMINATE ") => Self::Indeterminate(text),
            [b'-', ..] if text.contains("nothing was written") || text.starts_with("-OOM ") => Self::NotWritten(text),
            [b'-', ..] if text.contains("reverted") => Self::Reverted(text),
            [b'-', ..] => Self::Indeterminate(text),
            b"$-1" | b"*-1" | b"_" => Self::Value(None),
            [b'$', ..] => Self::Value(text.split_once("\r\n").map(|(_, value)| value.to_owned())),
            _ => Self::Value(Some(text)),
        }
    }

    /// The same reply to a command that only reads, as the coordinator would give it.
    pub(crate) fn of_read(self) -> Self {
        match self {
            Self::NotWritten(error) | Self::Reverted(error) | Self::Indeterminate(error) => {
                Self::ReadFailed(error[1..].into())
            }
            reply => reply,
        }
    }

    /// The same reply to SET, DEL or a flush, as the coordinator would give it.
    pub(crate) fn of_write(self) -> Self {
        match self {
            Self::Value(reply) => Self::Done { existed: reply.as_deref() == Some(":1") },
            Self::NotWritten(error) => Self::NotWritten(error[1..].into()),
            Self::Reverted(error) => Self::Reverted(error[1..].into()),
            Self::Indeterminate(error) => Self::Indeterminate(error[1..].into()),
            reply => reply,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done { .. })
    }
}

impl From<Outcome> for ClientReply {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Read(found) => Self::Value(found.and_then(|found| Some(text(found.value?.string()?.to_bytes())))),
            Outcome::Written(before) => Self::Done { existed: before.live },
            Outcome::Failed(error) => error.into(),
        }
    }
}

impl From<QuorumError> for ClientReply {
    fn from(error: QuorumError) -> Self {
        let words = error.to_string();
        match error {
            QuorumError::UndecidedTransaction => Self::ReadFailed(error.to_string()),
            QuorumError::TooFewForWrite { .. } | QuorumError::Paused => Self::NotWritten(words),
            QuorumError::Reverted { .. } => Self::Reverted(words),
            QuorumError::Indeterminate { .. } => Self::Indeterminate(words),
            QuorumError::TooFewForRead { .. } | QuorumError::NotWrittenBack { .. } => Self::ReadFailed(words),
        }
    }
}
