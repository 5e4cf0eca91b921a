//! DEL and MSET as one update of all their keys.

use std::collections::HashSet;

use bytes::Bytes;

use crate::command::errors::CommandError;
use crate::command::updates::UpdateContextExt;
use crate::handler::UpdateContext;

/// DEL and UNLINK key [key ...].
#[expect(clippy::unnecessary_wraps, reason = "all handlers have one signature")]
pub(crate) fn delete(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (keys, mut deleted) = (context.keys, HashSet::new());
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
