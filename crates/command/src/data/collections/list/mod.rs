//! Commands on lists.

mod by_index;
mod by_value;
mod ends;
mod specs;

pub(crate) use self::specs::COMMANDS;
use ringkv_base::value::List;
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;

/// The list of one of the command's keys, which is empty if the key is missing.
fn open<'a>(context: &UpdateContext<'a>, key: usize) -> Result<List<'a>, CommandError> {
    Ok(List::open(context.current[key].map(|current| current.value))?)
}

/// As [`open`], for the commands that may change it [in place](super::in_place).
fn edit<'a>(context: &mut UpdateContext<'a>, key: usize) -> Result<List<'a>, CommandError> {
    context.in_place.take().map_or_else(|| open(context, key), |trees| Ok(List::in_place(trees)?))
}
