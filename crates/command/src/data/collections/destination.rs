//! The key in which a command stores its result.

use ringkv_base::value::{Value, delta};
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;

/// The position among the command's keys of the one that an option such as STORE names.
pub(crate) fn position(context: &UpdateContext<'_>, name: &[u8]) -> Result<usize, CommandError> {
    context.keys.iter().position(|key| *key == name).ok_or(CommandError::Syntax)
}

/// Replaces whatever the key at `position` holds, its expiry included. An empty result deletes the key.
pub(crate) fn replace(
    context: &mut UpdateContext<'_>,
    position: usize,
    result: Option<Value>,
) -> Result<(), CommandError> {
    match result {
        Some(value) => {
            let rebased = context.current[position].and_then(|current| delta::rebase(current.value, value.as_ref()));
            let (changed_bytes, value) = rebased.unwrap_or((value.as_ref().byte_len(), value));
            reserve::write(context, changed_bytes, reserve::growth(context, position, value.as_ref().memory_len()))?;
            context.put(position, value, None);
        }
        None if context.current[position].is_some() => context.delete(position),
        None => {}
    }
    Ok(())
}
