//! Commands on sets.

mod algebra;
mod members;
mod specs;

pub(crate) use self::specs::COMMANDS;
use ringkv_base::value::Set;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;

/// The set of one of the command's keys, which is empty if the key is missing.
fn open<'a>(context: &UpdateContext<'a>, key: usize) -> Result<Set<'a>, CommandError> {
    Ok(Set::open(context.current[key].map(|current| current.value))?)
}

/// As [`open`], for the commands that may change it [in place](super::in_place).
fn edit<'a>(context: &mut UpdateContext<'a>, key: usize) -> Result<Set<'a>, CommandError> {
    context.in_place.take().map_or_else(|| open(context, key), |trees| Ok(Set::in_place(trees)?))
}
