//! Intersections, unions and differences of sets.

use smallvec::SmallVec;

use super::open;
use crate::command::collections::arguments::{at_least, is};
use crate::command::collections::replies::Replies;
use crate::command::errors::CommandError;
use crate::command::updates::UpdateContextExt;
use crate::coordinator::UpdateContext;
use crate::value::Set;

/// Combines one or more sets, which it may reorder. The result is built anew, so that its encoding and order depend on
/// its own members and not on those of an operand.
type Operation = fn(&mut [Set<'_>]) -> Set<'static>;

pub(super) fn intersection(sets: &mut [Set<'_>]) -> Set<'static> {
    common_members(sets).collect()
}

pub(super) fn union(sets: &mut [Set<'_>]) -> Set<'static> {
    sets.iter().flat_map(Set::iter).collect()
}

/// Each step goes through the smaller of its two sets, so that neither many small operands nor a huge one are slow.
pub(super) fn difference(sets: &mut [Set<'_>]) -> Set<'static> {
    let mut rest = sets[0].clone();
    for other in &sets[1..] {
        let smaller = if other.len() < rest.len() { other.clone() } else { rest.clone() };
        for member in smaller.iter().filter(|member| other.contains(member)) {
            rest.remove(member);
        }
    }
    rest.iter().collect()
}

/// The members of the smallest set that are in all others.
fn common_members<'a>(sets: &'a mut [Set<'_>]) -> impl Iterator<Item = &'a [u8]> {
    sets.sort_by_key(Set::len);
    sets[0].iter().filter(|member| sets[1..].iter().all(|set| set.contains(member)))
}

/// SINTER key \[key ...\].
pub(super) fn sinter(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut sets = operands(context, 0)?;
    let members: Vec<_> = common_members(&mut sets).collect();
    context.set(members.len());
    context.bulks(members)
}

/// SUNION or SDIFF key \[key ...\].
pub(super) fn reply(context: &mut UpdateContext<'_>, operation: Operation) -> Result<(), CommandError> {
    let result = operation(&mut operands(context, 0)?);
    context.set(result.len());
    context.bulks(result.iter())
}

/// SINTERSTORE, SUNIONSTORE or SDIFFSTORE destination key \[key ...\]. The destination loses its type and its expiry.
pub(super) fn store(context: &mut UpdateContext<'_>, operation: Operation) -> Result<(), CommandError> {
    let result = operation(&mut operands(context, 1)?);
    context.length(result.len());
    match result.into_value() {
        Some(value) => context.put(0, value, None),
        None if context.current[0].is_some() => context.delete(0),
        None => {}
    }
    Ok(())
}

/// SINTERCARD numkeys key \[key ...\] \[LIMIT limit\].
pub(super) fn sintercard(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let keys = at_least(context.args[1], 1, "ERR numkeys should be greater than 0")?;
    let mut limit = 0;
    for option in context.args[2..].get(keys..).ok_or(CommandError::TooFewKeys)?.chunks(2) {
        match *option {
            [word, number] if is(word, "LIMIT") => limit = at_least(number, 0, "ERR LIMIT can't be negative")?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let mut sets = operands(context, 0)?;
    context.length(common_members(&mut sets).take(if limit == 0 { usize::MAX } else { limit }).count());
    Ok(())
}

/// The sets of the command's keys from `first` on.
fn operands<'a>(context: &UpdateContext<'a>, first: usize) -> Result<SmallVec<[Set<'a>; 4]>, CommandError> {
    (first..context.current.len()).map(|key| open(context, key)).collect()
}
