//! Which replies are NOQUORUM or INDETERMINATE, so that a session can close its connection in their place.
//!
//! The bytes of a reply do not say that, since a script may return any error. So it is noted where the reply is made.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_cluster::coordinator::QuorumError;
use ringkv_peer::{Reason, UpdateResult};

use crate::errors::CommandError;

/// A whole reply in RESP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncodedReply {
    pub bytes: Bytes,
    /// Whether it is the cluster's own NOQUORUM or INDETERMINATE.
    pub(crate) is_quorum_error: bool,
}

impl EncodedReply {
    /// This error, with `remark` at the end of its text.
    pub(crate) fn with_remark(self, remark: &str) -> Self {
        Self { bytes: [self.bytes.trim_ascii_end(), b"; ", remark.as_bytes(), b"\r\n"].concat().into(), ..self }
    }
}

impl From<Bytes> for EncodedReply {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, is_quorum_error: false }
    }
}

impl From<CommandError> for EncodedReply {
    fn from(error: CommandError) -> Self {
        reply::encoded_error(&error).into()
    }
}

impl From<QuorumError> for EncodedReply {
    fn from(error: QuorumError) -> Self {
        Self { bytes: reply::encoded_error(&error), is_quorum_error: true }
    }
}

impl From<UpdateResult> for EncodedReply {
    #[inline]
    fn from(result: UpdateResult) -> Self {
        let is_quorum_error = match &result {
            UpdateResult::Done { .. } => false,
            UpdateResult::Unknown { .. } => true,
            UpdateResult::NotDone { reason, .. } => match reason {
                Reason::Unavailable
                | Reason::Fenced(_)
                | Reason::InUseAt(_)
                | Reason::Contended
                | Reason::UnknownScript => true,
                Reason::TooLarge | Reason::TooMuchAtOnce | Reason::Refused => false,
            },
        };
        Self { bytes: reply_of(result), is_quorum_error }
    }
}

/// The client's reply.
#[must_use]
#[inline]
pub fn reply_of(result: UpdateResult) -> Bytes {
    match result {
        UpdateResult::Done { reply, .. } => reply,
        UpdateResult::NotDone { message, .. } | UpdateResult::Unknown { message } => {
            reply::encoded_error(&String::from_utf8_lossy(&message))
        }
    }
}

/// The byte at which the first quorum error begins among some replies.
#[derive(Debug, Default)]
pub(super) struct FirstQuorumError(pub(super) Option<usize>);

impl FirstQuorumError {
    /// Notes a quorum error that begins at byte `at`.
    #[cold]
    pub(super) fn note(&mut self, at: usize) {
        self.0.get_or_insert(at);
    }

    /// Appends an error to the replies, and notes it if it is a quorum error.
    #[cold]
    pub(super) fn append(&mut self, out: &mut Vec<u8>, error: &EncodedReply) {
        if error.is_quorum_error {
            self.note(out.len());
        }
        out.extend_from_slice(&error.bytes);
    }
}
