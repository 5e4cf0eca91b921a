//! DEL, MSET, MGET and EXISTS on all their keys at once, as a transaction or a script needs them.

use bytes::Bytes;
use foldhash::HashSet;
use ringkv_base::codec::reply;
use ringkv_base::value::StringRef;
use ringkv_cluster::handler::UpdateContext;

use crate::data::collections::replies::{Replies, check_reply_bytes};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::{reserve, streaming};

/// DEL and UNLINK key [key ...].
#[expect(clippy::unnecessary_wraps, reason = "all handlers have one signature")]
pub(crate) fn delete(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (keys, mut deleted) = (context.keys, HashSet::default());
    for (position, key) in keys.iter().enumerate() {
        if context.current[position].is_some() && (keys.len() == 1 || deleted.insert(key)) {
            context.delete(position);
        }
    }
    context.length(context.changes.len());
    Ok(())
}

/// MSET key value [key value ...]. Of a key that is named twice the last value counts.
pub(crate) fn set_all(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (pairs, []) = context.args[1..].as_chunks::<2>() else { return Err(CommandError::WrongArity("mset")) };
    for (position, [_, value]) in pairs.iter().enumerate() {
        context.put(position, Bytes::copy_from_slice(value), None);
    }
    context.ok();
    Ok(())
}

/// MGET key [key ...]. A collection counts as missing.
pub(crate) fn get_all(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let strings = context.current.iter().map(|current| current.and_then(|current| current.value.as_string()));
    let bytes = strings.clone().flatten().map(StringRef::len).sum();
    if strings.len() > 1 {
        check_reply_bytes(bytes)?;
    }
    context.array(strings.len());
    if streaming::strings(context, bytes) {
        return Ok(());
    }
    reserve::reply(context, bytes)?;
    for string in strings {
        match string {
            Some(string) => {
                reserve::reply(context, string.len())?;
                reply::string(context.out, string);
            }
            None => context.null(),
        }
    }
    Ok(())
}

/// EXISTS and TOUCH key [key ...]. A key that is named twice counts twice.
#[expect(clippy::unnecessary_wraps, reason = "all handlers have one signature")]
pub(crate) fn count_existing(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(context.current.iter().flatten().count());
    Ok(())
}
