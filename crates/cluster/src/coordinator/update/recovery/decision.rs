//! The result of an update that decides a request in doubt. The first byte of its reply says which one it is.

use ringkv_peer::UpdateResult;

const TOOK_EFFECT: u8 = b'+';
const NO_EFFECT: u8 = b'-';
const UNKNOWN: u8 = b'?';

/// What has become of a request in doubt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::coordinator::update) enum Decision {
    /// It was carried out, with this result.
    TookEffect(UpdateResult),
    /// It has had no effect, and never will have one.
    NoEffect,
    /// The ledgers have forgotten it, or have no quorum.
    Unknown,
}

impl Decision {
    pub(in crate::coordinator::update) fn into_result(self) -> UpdateResult {
        match self {
            Self::TookEffect(result) => result.with_bytes([&[TOOK_EFFECT], &result.bytes()[..]].concat().into()),
            Self::NoEffect => UpdateResult::unchanged(vec![NO_EFFECT]),
            Self::Unknown => UpdateResult::unchanged(vec![UNKNOWN]),
        }
    }

    pub(in crate::coordinator::update) fn of(result: &UpdateResult) -> Self {
        let UpdateResult::Done { reply, .. } = result else { return Self::Unknown };
        match reply.first() {
            Some(&TOOK_EFFECT) => Self::TookEffect(result.with_bytes(reply.slice(1..))),
            Some(&NO_EFFECT) => Self::NoEffect,
            _ => Self::Unknown,
        }
    }
}
