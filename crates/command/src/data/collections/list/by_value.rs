//! The commands that search a list for an element.

use ringkv_base::value::List;
use ringkv_cluster::handler::UpdateContext;
use smallvec::SmallVec;

use super::open;
use crate::data::collections::arguments::{at_least, is, negatable};
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::{QUICK_COMPARISONS, Work};

const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                         negative to start from the end of the list";

/// Which occurrences of an element are wanted.
struct Search {
    is_backwards: bool,
    /// The occurrences to pass over.
    skipped: usize,
    max_found: usize,
    max_compared: usize,
}

impl Search {
    const FIRST: Self = Self { is_backwards: false, skipped: 0, max_found: 1, max_compared: usize::MAX };

    /// The positions of the occurrences, in the order in which they were found.
    fn run(
        &self,
        context: &mut UpdateContext<'_>,
        list: &List<'_>,
        element: &[u8],
    ) -> Result<SmallVec<[usize; 4]>, CommandError> {
        // How far the search goes is known only afterwards.
        let allowed = if context.must_be_quick() { QUICK_COMPARISONS + 1 } else { usize::MAX };
        let mut elements = list.iter().enumerate();
        let positions = std::iter::from_fn(|| if self.is_backwards { elements.next_back() } else { elements.next() })
            .take(self.max_compared.min(allowed))
            .filter_map(|(position, other)| (other == element).then_some(position))
            .skip(self.skipped)
            .take(self.max_found)
            .collect();
        Work::Comparisons(list.len() - elements.len()).announce(context)?;
        Ok(positions)
    }
}

/// LPOS key element \[RANK rank\] \[COUNT count\] \[MAXLEN length\].
pub(super) fn lpos(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut search, mut has_count) = (Search::FIRST, false);
    for option in context.args[3..].chunks(2) {
        match *option {
            [word, rank] if is(word, "RANK") => {
                let rank = negatable(rank)?;
                search.is_backwards = rank < 0;
                search.skipped = magnitude(rank).checked_sub(1).ok_or_else(|| CommandError::text(ZERO_RANK))?;
            }
            [word, count] if is(word, "COUNT") => {
                search.max_found = unlimited_if_zero(at_least(count, 0, "ERR COUNT can't be negative")?);
                has_count = true;
            }
            [word, length] if is(word, "MAXLEN") => {
                search.max_compared = unlimited_if_zero(at_least(length, 0, "ERR MAXLEN can't be negative")?);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let positions = search.run(context, &open(context, 0)?, context.args[2])?;
    if has_count {
        context.array(positions.len());
    } else if positions.is_empty() {
        context.null();
    }
    for position in positions {
        context.length(position);
    }
    Ok(())
}

/// LREM key count element.
pub(super) fn lrem(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let count = negatable(context.args[2])?;
    let mut list = open(context, 0)?;
    let search = Search { is_backwards: count < 0, max_found: unlimited_if_zero(magnitude(count)), ..Search::FIRST };
    let mut positions = search.run(context, &list, context.args[3])?;
    Work::Elements(positions.len()).announce(context)?;

    positions.sort_unstable();
    for run in positions.chunk_by(|a, b| a + 1 == *b).rev() {
        list.remove_range(run[0]..run[0] + run.len());
    }
    if !positions.is_empty() {
        context.store(0, list.into_value());
    }
    context.length(positions.len());
    Ok(())
}

/// LINSERT key BEFORE|AFTER pivot element.
pub(super) fn linsert(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let offset = ["BEFORE", "AFTER"].iter().position(|side| is(context.args[2], side)).ok_or(CommandError::Syntax)?;
    let mut list = open(context, 0)?;
    match Search::FIRST.run(context, &list, context.args[3])?.first() {
        Some(pivot) => {
            list.insert(pivot + offset, context.args[4]);
            context.length(list.len());
            context.store(0, list.into_value());
        }
        None => context.integer(if list.is_empty() { 0 } else { -1 }),
    }
    Ok(())
}

fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

fn unlimited_if_zero(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}
