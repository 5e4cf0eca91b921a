//! Removing the members with the lowest or the highest scores. The blocking forms reply with nil where they would wait.

use ringkv_base::codec::Protocol;
use ringkv_base::database::name_of;
use ringkv_base::value::SortedSet;
use ringkv_cluster::handler::UpdateContext;

use super::bounds::Direction;
use super::{edit, open};
use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::collections::arguments::{self, MultiPop};
use crate::data::collections::parse_timeout;
use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

const ENDS: [&str; 2] = ["MIN", "MAX"];

/// `ZPOPMIN key [count]` and ZPOPMAX.
pub(super) fn zpop(context: &mut UpdateContext<'_>, direction: Direction) -> Result<(), CommandError> {
    let count = match context.args[2..] {
        [] => None,
        [count] => Some(arguments::count(count)?),
        _ => return Err(CommandError::Syntax),
    };
    let source = Source { position: 0, set: edit(context, 0)? };
    let is_nested = count.is_some() && context.protocol == Protocol::Resp3;
    let count = count.unwrap_or(1).min(source.set.len());
    context.array(if is_nested { count } else { 2 * count });
    if count > 0 {
        source.pop(context, direction, count, is_nested)?;
    }
    Ok(())
}

/// `BZPOPMIN key [key ...] timeout` and BZPOPMAX.
pub(super) fn bzpop(context: &mut UpdateContext<'_>, direction: Direction) -> Result<(), CommandError> {
    parse_timeout(context.args[context.args.len() - 1])?;
    match Source::first_existing(context)? {
        Some(source) => {
            context.array(3);
            context.bulk(name_of(context.keys[source.position]));
            source.pop(context, direction, 1, false)?;
        }
        None => context.null_array(),
    }
    Ok(())
}

/// `ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]`
pub(super) fn zmpop(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    multi_pop(context, MultiPop::parse(&context.args[1..], ENDS)?)
}

/// `BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]`
pub(super) fn bzmpop(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let request = MultiPop::parse(&context.args[2..], ENDS)?;
    parse_timeout(context.args[1])?;
    multi_pop(context, request)
}

fn multi_pop(context: &mut UpdateContext<'_>, request: MultiPop) -> Result<(), CommandError> {
    let direction = if request.is_first_end { Direction::Ascending } else { Direction::Descending };
    match Source::first_existing(context)? {
        Some(source) => {
            context.array(2);
            context.bulk(name_of(context.keys[source.position]));
            context.array(request.count.min(source.set.len()));
            source.pop(context, direction, request.count, true)?;
        }
        None => context.null_array(),
    }
    Ok(())
}

/// The events of ZMPOP or BZMPOP, whose number of keys is the argument at `count_at`.
pub(super) fn multi_pop_events(events: &mut EventList<'_, '_>, count_at: usize) {
    let UpdateContext { args, keys, .. } = events.context;
    let is_min = arguments::is(args[count_at + keys.len() + 1], "MIN");
    events.edit_all(KeyEvent('z', if is_min { "zpopmin" } else { "zpopmax" }));
}

/// The sorted set that a command pops from, and the position of its key.
struct Source<'a> {
    position: usize,
    set: SortedSet<'a>,
}

impl<'a> Source<'a> {
    /// The first key that exists. The types of those behind it do not matter.
    fn first_existing(context: &UpdateContext<'a>) -> Result<Option<Self>, CommandError> {
        let position = context.current.iter().position(Option::is_some);
        position.map(|position| Ok(Self { position, set: open(context, position)? })).transpose()
    }

    /// Removes up to `count` entries and replies with them, each in an array of its own if `is_nested`.
    fn pop(
        mut self,
        context: &mut UpdateContext<'_>,
        direction: Direction,
        count: usize,
        is_nested: bool,
    ) -> Result<(), CommandError> {
        let reply_at = context.out.len();
        let ranks = direction.limit(0..self.set.len(), 0, count);
        Work::Elements(ranks.len()).announce(context)?;
        for (member, score) in direction.entries(&self.set, ranks.clone()) {
            check_size(context, reply_at)?;
            if is_nested {
                context.array(2);
            }
            context.bulk(member);
            context.double(score);
        }
        self.set.remove_range(ranks);
        context.store(self.position, self.set.into_value());
        Ok(())
    }
}
