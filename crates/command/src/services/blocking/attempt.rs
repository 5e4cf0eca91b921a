//! What one attempt of a blocking command has come to.
//!
//! A proposer returns the command's reply as RESP. It is decoded here, once, and the wait decides by the variant.

use bytes::Bytes;
use ringkv_base::codec::ReplyValue;
use ringkv_peer::UpdateResult;

use crate::request::batch::quorum_errors::EncodedReply;

/// The outcome of an attempt, with the reply for the client if it has one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Attempt {
    /// Its keys had nothing for it.
    Nothing,
    /// It has taken or read something.
    Found(Bytes),
    /// The command was carried out, and has replied with an error.
    Rejected(Bytes),
    /// The cluster has not carried it out.
    NotDone(EncodedReply),
    /// It may have taken something.
    Unknown(EncodedReply),
}

impl Attempt {
    /// The reply for the client; `None` if the command has to wait.
    pub(super) fn into_reply(self) -> Option<EncodedReply> {
        match self {
            Self::Nothing => None,
            Self::Found(reply) | Self::Rejected(reply) => Some(reply.into()),
            Self::NotDone(reply) | Self::Unknown(reply) => Some(reply),
        }
    }
}

impl From<UpdateResult> for Attempt {
    fn from(result: UpdateResult) -> Self {
        match result {
            UpdateResult::Done { reply, .. } => match ReplyValue::decode(&reply) {
                Some(ReplyValue::Nil) => Self::Nothing,
                Some(ReplyValue::Error) => Self::Rejected(reply),
                _ => Self::Found(reply),
            },
            UpdateResult::NotDone { .. } => Self::NotDone(result.into()),
            UpdateResult::Unknown { .. } => Self::Unknown(result.into()),
        }
    }
}
