//! The commands that find the elements of a list by their indices.

use ringkv_base::value::List;
use ringkv_cluster::handler::UpdateContext;

use super::{edit, open};
use crate::data::collections::arguments::{index_range, integer};
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::streaming::{self, put_bulk};
use crate::request::updates::UpdateContextExt;

/// LLEN key.
pub(super) fn llen(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(open(context, 0)?.len());
    Ok(())
}

/// LINDEX key index. As in Redis, the index is not parsed if the key is missing.
pub(super) fn lindex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let list = open(context, 0)?;
    let position = if list.is_empty() { None } else { position_in(&list, integer(context.args[2])?) };
    context.optional_bulk(position.and_then(|position| list.get(position)));
    Ok(())
}

/// LSET key index element.
pub(super) fn lset(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut list = edit(context, 0)?;
    if list.is_empty() {
        return Err(CommandError::NoSuchKey);
    }
    let position = position_in(&list, integer(context.args[2])?);
    list.set(position.ok_or_else(|| CommandError::text("ERR index out of range"))?, context.args[3]);
    context.store(0, list.into_value());
    context.ok();
    Ok(())
}

/// LRANGE key start stop.
pub(super) fn lrange(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (start, stop) = (integer(context.args[2])?, integer(context.args[3])?);
    let list = open(context, 0)?;
    let positions = index_range(start, stop, list.len());
    context.array(positions.len());
    let all = positions.clone();
    let is_streamed = streaming::elements(context, all.len(), move |value, rest| {
        let list = List::open(Some(value)).expect(streaming::OPENS);
        let left = rest.ascending(&all);
        rest.append(list.range(left), put_bulk)
    });
    if is_streamed {
        return Ok(());
    }
    context.bulks(list.range(positions))
}

/// LTRIM key start stop.
pub(super) fn ltrim(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (start, stop) = (integer(context.args[2])?, integer(context.args[3])?);
    let mut list = edit(context, 0)?;
    let kept = index_range(start, stop, list.len());
    if kept.len() < list.len() {
        list.remove_range(kept.end..list.len());
        list.remove_range(0..kept.start);
        context.store(0, list.into_value());
    }
    context.ok();
    Ok(())
}

/// The position of an element that exists. A negative index counts from the end.
fn position_in(list: &List<'_>, index: i64) -> Option<usize> {
    index_range(index, index, list.len()).next()
}
