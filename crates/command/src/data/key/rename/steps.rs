//! The steps of a RENAME or COPY as updates, and their replies as results. Their handlers are in
//! `key/updates/moves.rs`.

use bytes::{Buf, Bytes};
use ringkv_base::codec::{Protocol, ReplyValue};
use ringkv_base::time::UnixMs;
use ringkv_cluster::coordinator::{Action, Traits, Update};
use smallvec::smallvec;

use crate::data::key::updates::moves::{COLLECTION_BIT, EXPIRY_BYTES, MovedValue, format_expiry};

/// The values of a key that may be overwritten, besides those that the same move has written before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overwrite {
    /// Any value.
    Always,
    /// None.
    Never,
}

/// Result of [`write_destination`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteResult {
    /// A present value must not be overwritten.
    Occupied,
    /// The value was written.
    Written,
    /// The value was written over an equal one. Another move of the same key may have written that, and relies on it.
    SameValue,
}

/// The last change of the value at the destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Resolution {
    /// It stays, with this expiry.
    Keep(Option<UnixMs>),
    /// It is deleted.
    Delete,
}

/// Result of [`delete_source`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DeleteResult {
    /// The key had the expected value and is deleted.
    Deleted,
    /// The key does not exist: it was deleted or moved by another client, or has expired.
    Missing,
    /// The key has another value or expiry.
    Changed,
}

/// The step that reads `key`.
pub(crate) fn read_source(key: Bytes) -> Update {
    build_update(b"RHOLD", key, [])
}

/// The step that writes `content` to `key`. `before` is the temporary expiry of what the same move has written there.
pub(crate) fn write_destination(
    key: Bytes,
    content: MovedValue,
    before: Option<UnixMs>,
    overwrite: Overwrite,
) -> Update {
    let words = content.into_words().into_iter().chain([format_expiry(before)]);
    let condition = (overwrite == Overwrite::Never).then_some(Bytes::from_static(b"NX"));
    build_update(b"RPLACE", key, words.chain(condition))
}

/// The step that deletes `key` if it holds `content`.
pub(crate) fn delete_source(key: Bytes, content: MovedValue) -> Update {
    build_update(b"RTAKE", key, content.into_words())
}

/// The step that applies `resolution` to the value at `key`, if that still has this temporary expiry.
pub(crate) fn finish_destination(key: Bytes, temp_expiry: UnixMs, resolution: Resolution) -> Update {
    let expiry = if let Resolution::Keep(expires_at) = resolution { Some(format_expiry(expires_at)) } else { None };
    build_update(b"RSETTLE", key, [format_expiry(Some(temp_expiry))].into_iter().chain(expiry))
}

fn build_update(name: &'static [u8], key: Bytes, words: impl IntoIterator<Item = Bytes>) -> Update {
    let words = [Bytes::from_static(name), key.clone()].into_iter().chain(words).collect();
    Update::new(Action::Command(words), smallvec![key], Traits::empty(), Protocol::Resp2)
}

/// Parses the reply to [`read_source`].
///
/// # Errors
/// The step failed; this is the reply that says why.
pub(crate) fn parse_source(reply: Bytes) -> Result<Option<MovedValue>, Bytes> {
    let mut value = match ReplyValue::decode(&reply) {
        Some(ReplyValue::Nil) => return Ok(None),
        Some(ReplyValue::Bulk(held)) if held.len() >= EXPIRY_BYTES => reply.slice_ref(held),
        _ => return Err(reply),
    };
    let word = value.get_u64();
    let (is_collection, expiry) = (word & COLLECTION_BIT != 0, word & !COLLECTION_BIT);
    Ok(Some(MovedValue { value, is_collection, expires_at: (expiry != 0).then_some(UnixMs(expiry)) }))
}

/// Parses the reply to [`write_destination`].
///
/// # Errors
/// The step failed; this is the reply that says why.
pub(crate) fn parse_write_result(reply: Bytes) -> Result<WriteResult, Bytes> {
    match ReplyValue::decode(&reply) {
        Some(ReplyValue::Integer(0)) => Ok(WriteResult::Occupied),
        Some(ReplyValue::Integer(1)) => Ok(WriteResult::Written),
        Some(ReplyValue::Integer(2)) => Ok(WriteResult::SameValue),
        _ => Err(reply),
    }
}

/// Parses the reply to [`finish_destination`]: whether the value was still there.
///
/// # Errors
/// The step failed; this is the reply that says why.
pub(crate) fn parse_finished(reply: Bytes) -> Result<bool, Bytes> {
    match ReplyValue::decode(&reply) {
        Some(ReplyValue::Integer(1)) => Ok(true),
        Some(ReplyValue::Integer(0)) => Ok(false),
        _ => Err(reply),
    }
}

/// Parses the reply to [`delete_source`].
///
/// # Errors
/// The step failed; this is the reply that says why.
pub(crate) fn parse_delete_result(reply: Bytes) -> Result<DeleteResult, Bytes> {
    match ReplyValue::decode(&reply) {
        Some(ReplyValue::Integer(1)) => Ok(DeleteResult::Deleted),
        Some(ReplyValue::Integer(0)) => Ok(DeleteResult::Missing),
        Some(ReplyValue::Integer(-1)) => Ok(DeleteResult::Changed),
        _ => Err(reply),
    }
}

#[cfg(test)]
mod tests {
    use ringkv_peer::messages::golden::forwarded_words;

    use super::*;

    #[test]
    fn the_steps_keep_their_golden_bytes() {
        let content = || MovedValue { value: "v".into(), is_collection: true, expires_at: Some(UnixMs(17)) };
        for (name, step) in [
            ("rename:read", read_source("k".into())),
            ("rename:write", write_destination("k".into(), content(), None, Overwrite::Never)),
            ("rename:delete", delete_source("k".into(), content())),
            ("rename:keep", finish_destination("k".into(), UnixMs(17), Resolution::Keep(None))),
            ("rename:undo", finish_destination("k".into(), UnixMs(17), Resolution::Delete)),
        ] {
            assert_eq!(step.words(), forwarded_words(name), "{name}");
        }
    }
}
