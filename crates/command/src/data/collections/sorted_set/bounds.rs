//! The bounds of a range by rank, by score or by member, and the ranks that lie between them.

use std::ops::Range;

use ringkv_base::value::SortedSet;

use crate::data::collections::arguments::{index_range, integer};
use crate::data::collections::double;
use crate::errors::CommandError;

/// What the bounds of a range are compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum By {
    Rank,
    Score,
    /// The members themselves. This has a meaning only if all scores are equal.
    Lex,
}

/// The order in which entries are counted and returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    /// The part of `ranks` that remains if `skip` of them are left out in this direction, and at most `take` are taken.
    pub(super) fn limit(self, ranks: Range<usize>, skip: usize, take: usize) -> Range<usize> {
        let skip = skip.min(ranks.len());
        let take = take.min(ranks.len() - skip);
        match self {
            Self::Ascending => ranks.start + skip..ranks.start + skip + take,
            Self::Descending => ranks.end - skip - take..ranks.end - skip,
        }
    }

    /// The entries with these ranks, in this direction.
    pub(super) fn entries<'s>(
        self,
        set: &'s SortedSet<'_>,
        ranks: Range<usize>,
    ) -> impl Iterator<Item = (&'s [u8], f64)> + Clone {
        let mut entries = set.range(ranks);
        std::iter::from_fn(move || if self == Self::Ascending { entries.next() } else { entries.next_back() })
    }
}

/// A range as a client gave it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bounds<'a> {
    Ranks { start: i64, stop: i64, direction: Direction },
    Scores(Bound<f64>, Bound<f64>),
    Members(Bound<Lex<'a>>, Bound<Lex<'a>>),
}

impl<'a> Bounds<'a> {
    /// Parses the bounds at which a range begins and ends in `direction`.
    pub(super) fn parse(by: By, direction: Direction, start: &'a [u8], stop: &'a [u8]) -> Result<Self, CommandError> {
        let (min, max) = if direction == Direction::Ascending { (start, stop) } else { (stop, start) };
        Ok(match by {
            By::Rank => Self::Ranks { start: integer(start)?, stop: integer(stop)?, direction },
            By::Score => Self::Scores(score_bound(min)?, score_bound(max)?),
            By::Lex => Self::Members(lex_bound(min)?, lex_bound(max)?),
        })
    }

    /// The ascending ranks of the entries within the bounds.
    pub(super) fn ranks(self, set: &SortedSet<'_>) -> Range<usize> {
        let (start, end) = match self {
            Self::Ranks { start, stop, direction } => {
                let indices = index_range(start, stop, set.len());
                return direction.limit(0..set.len(), indices.start, indices.len());
            }
            Self::Scores(min, max) => (
                set.count_below_score(min.limit, !min.is_inclusive),
                set.count_below_score(max.limit, max.is_inclusive),
            ),
            Self::Members(min, max) => {
                (min.limit.count_below(set, !min.is_inclusive), max.limit.count_below(set, max.is_inclusive))
            }
        };
        start..end.max(start)
    }
}

/// One end of a range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound<T> {
    limit: T,
    is_inclusive: bool,
}

/// A member, or one of the limits `-` and `+` below and above all members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lex<'a> {
    Lowest,
    Member(&'a [u8]),
    Highest,
}

impl Lex<'_> {
    fn count_below(self, set: &SortedSet<'_>, or_equal: bool) -> usize {
        match self {
            Self::Lowest => 0,
            Self::Member(member) => set.count_below_member(member, or_equal),
            Self::Highest => set.len(),
        }
    }
}

fn score_bound(arg: &[u8]) -> Result<Bound<f64>, CommandError> {
    let (text, is_inclusive) = arg.strip_prefix(b"(").map_or((arg, true), |text| (text, false));
    let limit = double::parse_bound(text).ok_or_else(|| CommandError::text("ERR min or max is not a float"))?;
    Ok(Bound { limit, is_inclusive })
}

fn lex_bound(arg: &[u8]) -> Result<Bound<Lex<'_>>, CommandError> {
    let limit = match arg {
        b"-" => Lex::Lowest,
        b"+" => Lex::Highest,
        [b'(' | b'[', member @ ..] => Lex::Member(member),
        _ => return Err(CommandError::text("ERR min or max not valid string range item")),
    };
    Ok(Bound { limit, is_inclusive: arg[0] == b'[' })
}
