//! Commands on sorted sets.
//!
//! Every kind of range is first turned into ranks ([`bounds`]), so counting, reading, storing and removing a range
//! share one search, and the offset of LIMIT costs nothing.

pub(super) mod add;
mod bounds;
mod combine;
mod members;
mod pop;
mod range;
mod specs;

pub(crate) use specs::COMMANDS;

use ringkv_base::value::SortedSet;
use ringkv_cluster::handler::UpdateContext;

use super::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The sorted set of the key at `position`, which is empty if the key does not exist.
pub(super) fn open<'a>(context: &UpdateContext<'a>, position: usize) -> Result<SortedSet<'a>, CommandError> {
    Ok(SortedSet::open(context.current[position].map(|current| current.value))?)
}

/// As [`open`], for the commands that may change it [in place](super::in_place).
fn edit<'a>(context: &mut UpdateContext<'a>, position: usize) -> Result<SortedSet<'a>, CommandError> {
    context.in_place.take().map_or_else(|| open(context, position), |trees| Ok(SortedSet::in_place(trees)?))
}

/// Replaces the key at `position`, its expiry included, by a sorted set of `entries`, and replies with their number.
pub(super) fn store_entries<'e>(
    context: &mut UpdateContext<'_>,
    position: usize,
    entries: impl IntoIterator<Item = (&'e [u8], f64)>,
) -> Result<(), CommandError> {
    let (mut set, mut bytes) = (SortedSet::default(), 0);
    for (member, score) in entries {
        bytes += member.len();
        Work::Bytes(bytes).announce(context)?;
        // Each of its two trees has the member.
        reserve::building(context, || 2 * (member.len() + reserve::ELEMENT_BYTES))?;
        set.insert(member, score);
    }
    context.length(set.len());
    super::destination::replace(context, position, set.into_value())
}

/// Replies with `count` members, or with as many pairs of a member and its score.
fn reply_entries<'e>(
    context: &mut UpdateContext<'_>,
    count: usize,
    entries: impl Iterator<Item = (&'e [u8], f64)> + Clone,
    with_scores: bool,
) -> Result<(), CommandError> {
    if !with_scores {
        context.array(count);
        return context.bulks(entries.map(|(member, _)| member));
    }
    let reply_at = context.out.len();
    context.pairs(count);
    for (member, score) in entries {
        check_size(context, reply_at)?;
        context.pair();
        context.bulk(member);
        context.double(score);
    }
    Ok(())
}

/// Replies with a score or nil.
fn reply_score(context: &mut UpdateContext<'_>, score: Option<f64>) {
    match score {
        Some(score) => context.double(score),
        None => context.null(),
    }
}
