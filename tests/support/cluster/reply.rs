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

    pub(super) fn of_update(reply: &[u8]) -> Self {
        let text = String::from_utf8_lossy(reply).trim_end().to_owned();
        match text.as_bytes() {
            // Its reason may say that something could not be reverted.
            _ if text.starts_with("-INDETERMINATE ") => Self::Indeterminate(text),
            [b'-', ..] if text.contains("nothing was written") => Self::NotWritten(text),
            [b'-', ..] if text.contains("reverted") => Self::Reverted(text),
            [b'-', ..] => Self::Indeterminate(text),
            b"$-1" => Self::Value(None),
            [b'$', ..] => Self::Value(text.split_once("\r\n").map(|(_, value)| value.to_owned())),
            _ => Self::Value(Some(text)),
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
