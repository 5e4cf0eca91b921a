//! Commands on hashes.

mod read;
mod specs;
mod write;

pub(in crate::command) use self::specs::COMMANDS;
use crate::command::errors::CommandError;
use crate::handler::UpdateContext;
use crate::value::Hash;

/// The hash of the command's key, which is empty if the key is missing.
fn open<'a>(context: &UpdateContext<'a>) -> Result<Hash<'a>, CommandError> {
    Ok(Hash::open(context.current[0].map(|current| current.value))?)
}

/// As [`open`], for the commands that may change it [in place](super::in_place).
fn edit<'a>(context: &mut UpdateContext<'a>) -> Result<Hash<'a>, CommandError> {
    context.in_place.take().map_or_else(|| open(context), |trees| Ok(Hash::in_place(trees)?))
}
