//! The key in which a command stores its result.

use crate::command::errors::CommandError;
use crate::command::request::updates::UpdateContextExt;
use crate::handler::UpdateContext;
use crate::value::Value;

/// The position among the command's keys of the one that an option such as STORE names.
pub(crate) fn position(context: &UpdateContext<'_>, name: &[u8]) -> Result<usize, CommandError> {
    context.keys.iter().position(|key| *key == name).ok_or(CommandError::Syntax)
}

/// Replaces whatever the key at `position` holds, its expiry included. An empty result deletes the key.
pub(crate) fn replace(context: &mut UpdateContext<'_>, position: usize, result: Option<Value>) {
    match result {
        Some(value) => context.put(position, value, None),
        None if context.current[position].is_some() => context.delete(position),
        None => {}
    }
}
