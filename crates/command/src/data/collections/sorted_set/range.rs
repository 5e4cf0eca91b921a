//! Reading, storing, counting and removing ranges of a sorted set.

use std::ops::Range;

use ringkv_base::value::SortedSet;
use ringkv_cluster::handler::UpdateContext;

use super::bounds::{Bounds, By, Direction};
use super::{edit, open, reply_entries, store_entries};
use crate::data::collections::arguments::{integer, is};
use crate::data::collections::double;
use crate::data::collections::replies::{Replies, write_double_text, write_pair};
use crate::errors::CommandError;
use crate::request::streaming::{self, put_bulk};
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// Which options a command takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// ZRANGE takes all.
    General,
    /// ZRANGESTORE takes no WITHSCORES.
    Store,
    /// The older commands have the kind of range and the direction in their names.
    Fixed(By, Direction),
}

/// The arguments of ZRANGE and its relatives, behind their keys.
struct Query<'a> {
    bounds: Bounds<'a>,
    direction: Direction,
    skip: usize,
    take: usize,
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// Parses `start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`.
    fn parse(args: &[&'a [u8]], form: Form) -> Result<Self, CommandError> {
        let (mut by, mut direction) = match form {
            Form::Fixed(by, direction) => (Some(by), Some(direction)),
            Form::General | Form::Store => (None, None),
        };
        let (mut offset, mut count, mut with_scores) = (0, -1, false);
        let mut options = &args[2..];
        while let Some(word) = options.split_off_first() {
            match options {
                [first, second, rest @ ..] if is(word, "LIMIT") => {
                    (offset, count, options) = (integer(first)?, integer(second)?, rest);
                }
                _ if is(word, "WITHSCORES") && form != Form::Store => with_scores = true,
                _ if is(word, "REV") && direction.is_none() => direction = Some(Direction::Descending),
                _ if is(word, "BYSCORE") && by.is_none() => by = Some(By::Score),
                _ if is(word, "BYLEX") && by.is_none() => by = Some(By::Lex),
                _ => return Err(CommandError::Syntax),
            }
        }
        let (by, direction) = (by.unwrap_or(By::Rank), direction.unwrap_or(Direction::Ascending));
        if by == By::Rank && count != -1 {
            return Err(CommandError::text(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Lex && with_scores {
            return Err(CommandError::text("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        // A negative offset skips everything, and a negative count takes everything.
        let skip = if by == By::Rank { 0 } else { usize::try_from(offset).unwrap_or(usize::MAX) };
        let take = usize::try_from(count).unwrap_or(usize::MAX);
        Ok(Self { bounds: Bounds::parse(by, direction, args[0], args[1])?, direction, skip, take, with_scores })
    }

    fn ranks(&self, set: &SortedSet<'_>) -> Range<usize> {
        self.direction.limit(self.bounds.ranks(set), self.skip, self.take)
    }
}

/// ZRANGE and the older commands that it replaces.
pub(super) fn read(context: &mut UpdateContext<'_>, form: Form) -> Result<(), CommandError> {
    let query = Query::parse(&context.args[2..], form)?;
    let set = open(context, 0)?;
    let ranks = query.ranks(&set);
    if stream_ranks(context, ranks.clone(), &query) {
        return Ok(());
    }
    reply_entries(context, ranks.len(), query.direction.entries(&set, ranks), query.with_scores)
}

/// Streams the whole reply if the range is large, and returns whether it does.
#[inline]
fn stream_ranks(context: &mut UpdateContext<'_>, ranks: Range<usize>, query: &Query<'_>) -> bool {
    let Query { direction, with_scores, .. } = *query;
    let protocol = context.protocol;
    let count = ranks.len();
    let is_streamed = streaming::elements(context, count, move |value, rest| {
        let set = SortedSet::open(Some(value)).expect(streaming::OPENS);
        let left = if direction == Direction::Ascending { rest.ascending(&ranks) } else { rest.descending(&ranks) };
        rest.append(direction.entries(&set, left), |piece, (member, score)| {
            if !with_scores {
                return put_bulk(piece, member);
            }
            piece.put_short(|out| write_pair(out, protocol));
            put_bulk(piece, member);
            piece.put_short(|out| double::with_text(score, |text| write_double_text(out, protocol, text)));
        })
    });
    match (is_streamed, with_scores) {
        (true, true) => context.pairs(count),
        (true, false) => context.array(count),
        (false, _) => {}
    }
    is_streamed
}

/// ZRANGESTORE.
pub(super) fn store(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let query = Query::parse(&context.args[3..], Form::Store)?;
    let set = open(context, 1)?;
    let ranks = query.ranks(&set);
    Work::Elements(ranks.len()).announce(context)?;
    store_entries(context, 0, set.range(ranks))
}

/// ZCOUNT and ZLEXCOUNT.
pub(super) fn count(context: &mut UpdateContext<'_>, by: By) -> Result<(), CommandError> {
    let bounds = Bounds::parse(by, Direction::Ascending, context.args[2], context.args[3])?;
    context.length(bounds.ranks(&open(context, 0)?).len());
    Ok(())
}

/// ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(super) fn remove(context: &mut UpdateContext<'_>, by: By) -> Result<(), CommandError> {
    let bounds = Bounds::parse(by, Direction::Ascending, context.args[2], context.args[3])?;
    let mut set = edit(context, 0)?;
    let ranks = bounds.ranks(&set);
    Work::Elements(ranks.len()).announce(context)?;
    context.length(ranks.len());
    if !ranks.is_empty() {
        set.remove_range(ranks);
        context.store(0, set.into_value());
    }
    Ok(())
}
