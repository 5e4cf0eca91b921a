//! The commands that push and pop at the ends of lists. The blocking ones answer nil here if there is no element; the
//! waiting is done around them.

use std::ops::Range;

use ringkv_base::database;
use ringkv_base::value::List;
use ringkv_cluster::handler::UpdateContext;

use super::{edit, open};
use crate::catalog::spec::{EventList, KeyEvent, PutBack};
use crate::data::collections::arguments::{self, MultiPop, is};
use crate::data::collections::parse_timeout;
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

#[derive(Clone, Copy)]
pub(super) enum End {
    Left,
    Right,
}

impl End {
    fn parse(arg: &[u8]) -> Result<Self, CommandError> {
        match arg {
            word if is(word, "LEFT") => Ok(Self::Left),
            word if is(word, "RIGHT") => Ok(Self::Right),
            _ => Err(CommandError::Syntax),
        }
    }

    /// The positions of up to `count` elements at this end.
    fn positions(self, list: &List<'_>, count: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count.min(list.len()),
            Self::Right => list.len().saturating_sub(count)..list.len(),
        }
    }

    fn push(self, list: &mut List<'_>, element: &[u8]) {
        match self {
            Self::Left => list.insert(0, element),
            Self::Right => list.push_back(element),
        }
    }

    /// The end that a valid argument names.
    fn named(arg: &[u8]) -> Self {
        Self::parse(arg).unwrap_or(Self::Right)
    }

    fn push_event(self) -> KeyEvent {
        KeyEvent('l', if matches!(self, Self::Left) { "lpush" } else { "rpush" })
    }

    fn pop_event(self) -> KeyEvent {
        KeyEvent('l', if matches!(self, Self::Left) { "lpop" } else { "rpop" })
    }

    /// The command that puts back what was popped from this end.
    pub(super) fn put_back(self) -> PutBack {
        PutBack { name: if matches!(self, Self::Left) { "LPUSH" } else { "RPUSH" }, options: &[] }
    }
}

/// LPUSH or RPUSH key element \[element ...\].
pub(super) fn push(context: &mut UpdateContext<'_>, end: End) -> Result<(), CommandError> {
    let mut list = edit(context, 0)?;
    context.args[2..].iter().for_each(|element| end.push(&mut list, element));
    context.length(list.len());
    context.store(0, list.into_value());
    Ok(())
}

/// LPUSHX or RPUSHX key element \[element ...\].
pub(super) fn push_if_exists(context: &mut UpdateContext<'_>, end: End) -> Result<(), CommandError> {
    if context.current[0].is_some() {
        return push(context, end);
    }
    context.integer(0);
    Ok(())
}

/// LPOP or RPOP key \[count\].
pub(super) fn pop(context: &mut UpdateContext<'_>, end: End) -> Result<(), CommandError> {
    let count = match (&context.args[2..], end) {
        ([], _) => None,
        ([count], _) => Some(arguments::count(count)?),
        (_, End::Left) => return Err(CommandError::WrongArity("lpop")),
        (_, End::Right) => return Err(CommandError::WrongArity("rpop")),
    };
    match (context.current[0], count) {
        (Some(_), _) => pop_from(context, 0, end, count)?,
        (None, Some(_)) => context.null_array(),
        (None, None) => context.null(),
    }
    Ok(())
}

/// BLPOP or BRPOP key \[key ...\] timeout.
pub(super) fn blocking_pop(context: &mut UpdateContext<'_>, end: End) -> Result<(), CommandError> {
    parse_timeout(context.args[context.args.len() - 1])?;
    pop_from_first(context, end, None)
}

/// LMPOP numkeys key \[key ...\] LEFT|RIGHT \[COUNT count\].
pub(super) fn lmpop(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (end, count) = parse_multi_pop(&context.args[1..])?;
    pop_from_first(context, end, Some(count))
}

/// BLMPOP timeout numkeys key \[key ...\] LEFT|RIGHT \[COUNT count\].
pub(super) fn blmpop(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (end, count) = parse_multi_pop(&context.args[2..])?;
    parse_timeout(context.args[1])?;
    pop_from_first(context, end, Some(count))
}

/// How many elements BLMPOP takes at most.
pub(super) fn blmpop_count(args: &[&[u8]]) -> usize {
    parse_multi_pop(&args[2..]).map_or(1, |(_, count)| count)
}

fn parse_multi_pop(args: &[&[u8]]) -> Result<(End, usize), CommandError> {
    let MultiPop { is_first_end, count } = MultiPop::parse(args, ["LEFT", "RIGHT"])?;
    Ok((if is_first_end { End::Left } else { End::Right }, count))
}

/// Pops from the first key that exists, and replies with its name and what was popped.
fn pop_from_first(context: &mut UpdateContext<'_>, end: End, count: Option<usize>) -> Result<(), CommandError> {
    let Some(key) = context.current.iter().position(Option::is_some) else {
        context.null_array();
        return Ok(());
    };
    context.array(2);
    context.bulk(database::name_of(context.keys[key]));
    pop_from(context, key, end, count)
}

/// Pops from a key that exists, and replies with an array if there is a count, or else with one element.
fn pop_from(context: &mut UpdateContext<'_>, key: usize, end: End, count: Option<usize>) -> Result<(), CommandError> {
    let mut list = edit(context, key)?;
    let positions = end.positions(&list, count.unwrap_or(1));
    if count.is_some() {
        context.array(positions.len());
    }
    match end {
        End::Left => context.bulks(list.range(positions.clone()))?,
        End::Right => context.bulks(list.range(positions.clone()).rev())?,
    }
    if !positions.is_empty() {
        list.remove_range(positions);
        context.store(key, list.into_value());
    }
    Ok(())
}

/// LMOVE source destination LEFT|RIGHT LEFT|RIGHT, or BLMOVE with a timeout after these.
pub(super) fn lmove(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (from, to) = (End::parse(context.args[3])?, End::parse(context.args[4])?);
    if let Some(timeout) = context.args.get(5) {
        parse_timeout(timeout)?;
    }
    move_element(context, from, to)
}

/// RPOPLPUSH source destination, or BRPOPLPUSH with a timeout after these.
pub(super) fn rpoplpush(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    if let Some(timeout) = context.args.get(3) {
        parse_timeout(timeout)?;
    }
    move_element(context, End::Right, End::Left)
}

fn move_element(context: &mut UpdateContext<'_>, from: End, to: End) -> Result<(), CommandError> {
    let original = open(context, 0)?;
    let positions = from.positions(&original, 1);
    let Some(element) = original.get(positions.start) else {
        context.null();
        return Ok(());
    };
    Work::Bytes(element.len()).announce(context)?;
    reserve::building(context, || element.len())?;
    reserve::write(context, element.len(), 0)?;
    let mut source = original.clone();
    source.remove_range(positions);
    if context.keys[0] == context.keys[1] {
        to.push(&mut source, element);
    } else {
        let mut destination = open(context, 1)?;
        to.push(&mut destination, element);
        context.store(1, destination.into_value());
    }
    context.store(0, source.into_value());
    context.bulk(element);
    Ok(())
}

/// The events of LMPOP or BLMPOP, whose number of keys is the argument at `count_at`.
pub(super) fn multi_pop_events(events: &mut EventList<'_, '_>, count_at: usize) {
    let UpdateContext { args, keys, .. } = events.context;
    events.edit_all(End::named(args[count_at + keys.len() + 1]).pop_event());
}

/// The events of LMOVE and BLMOVE.
pub(super) fn lmove_events(events: &mut EventList<'_, '_>) {
    move_events(events, End::named(events.context.args[3]), End::named(events.context.args[4]));
}

/// The events of moving an element from the first key to the second.
pub(super) fn move_events(events: &mut EventList<'_, '_>, from: End, to: End) {
    events.write(1, to.push_event());
    events.edit(0, from.pop_event());
}

/// The command that puts back what BLMPOP has popped.
pub(super) fn blmpop_put_back(args: &[&[u8]]) -> PutBack {
    parse_multi_pop(&args[2..]).map_or(End::Left, |(end, _)| end).put_back()
}
