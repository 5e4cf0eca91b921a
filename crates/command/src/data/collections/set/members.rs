//! The commands that add, remove and read the members of a set.

use ringkv_base::value::Set;
use ringkv_cluster::handler::UpdateContext;

use super::{edit, open};
use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::collections::arguments;
use crate::data::collections::replies::Replies;
use crate::data::collections::sample::{self, Sample, select};
use crate::data::collections::scan::{self, ScanOptions};
use crate::errors::CommandError;
use crate::request::streaming::{self, put_bulk};
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// SADD key member \[member ...\].
pub(super) fn sadd(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    change_each(context, Set::insert)
}

/// SREM key member \[member ...\].
pub(super) fn srem(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    change_each(context, Set::remove)
}

/// Calls `change` for each member in the arguments, and replies with how often it changed the set.
fn change_each<'a>(
    context: &mut UpdateContext<'a>,
    change: impl Fn(&mut Set<'a>, &[u8]) -> bool,
) -> Result<(), CommandError> {
    let mut set = edit(context, 0)?;
    let changed = context.args[2..].iter().filter(|member| change(&mut set, member)).count();
    if changed > 0 {
        context.store(0, set.into_value());
    }
    context.length(changed);
    Ok(())
}

/// SMOVE source destination member. As in Redis, the type of the destination does not matter if the source is missing.
pub(super) fn smove(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut source, member) = (open(context, 0)?, context.args[3]);
    context.integer(source.contains(member).into());
    if source.is_empty() || context.keys[0] == context.keys[1] {
        return Ok(());
    }
    let mut destination = open(context, 1)?;
    if source.remove(member) {
        context.store(0, source.into_value());
        if destination.insert(member) {
            context.store(1, destination.into_value());
        }
    }
    Ok(())
}

/// The events of SMOVE. The destination has none if it had the member.
pub(super) fn smove_events(events: &mut EventList<'_, '_>) {
    events.edit(0, KeyEvent('s', "srem"));
    if events.context.changes.iter().any(|&(position, _)| position == 1) {
        events.write(1, KeyEvent('s', "sadd"));
    }
}

/// SCARD key.
pub(super) fn scard(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(open(context, 0)?.len());
    Ok(())
}

/// SISMEMBER key member.
pub(super) fn sismember(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.integer(open(context, 0)?.contains(context.args[2]).into());
    Ok(())
}

/// SMISMEMBER key member \[member ...\].
pub(super) fn smismember(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (set, members) = (open(context, 0)?, &context.args[2..]);
    context.array(members.len());
    for member in members {
        context.integer(set.contains(member).into());
    }
    Ok(())
}

/// SMEMBERS key.
pub(super) fn smembers(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let set = open(context, 0)?;
    context.set(set.len());
    let is_streamed = streaming::elements(context, set.len(), |value, rest| {
        let set = Set::open(Some(value)).expect(streaming::OPENS);
        let left = rest.ascending(&(0..set.len()));
        rest.append(set.range(left), put_bulk)
    });
    if is_streamed { Ok(()) } else { context.bulks(set.iter()) }
}

/// SRANDMEMBER key \[count\].
pub(super) fn srandmember(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let sample = optional_count(context.args, Sample::parse)?;
    let set = open(context, 0)?;
    let Some(sample) = sample else {
        context.optional_bulk(random_member(&set));
        return Ok(());
    };
    sample.announce(context, set.len())?;
    let members = select(&sample.indices(set.len())?, set.iter(), |position| set.get_at(position));
    context.array(members.len());
    context.bulks(members.iter().copied())
}

/// SPOP key \[count\].
pub(super) fn spop(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let count = optional_count(context.args, arguments::count)?;
    let set = open(context, 0)?;
    let Some(count) = count else {
        let member = random_member(&set);
        store_without(context, set.clone(), member.as_slice());
        context.optional_bulk(member);
        return Ok(());
    };
    Work::Elements(count.min(set.len())).announce(context)?;
    let members = select(&sample::distinct(set.len(), count), set.iter(), |position| set.get_at(position));
    store_without(context, set.clone(), &members);
    context.set(members.len());
    context.bulks(members.iter().copied())
}

/// Removes distinct members that are all in the set.
fn store_without(context: &mut UpdateContext<'_>, mut set: Set<'_>, members: &[&[u8]]) {
    match members.len() {
        0 => {}
        count if count == set.len() => context.delete(0),
        _ => {
            for member in members {
                set.remove(member);
            }
            context.store(0, set.into_value());
        }
    }
}

fn optional_count<T>(args: &[&[u8]], parse: fn(&[u8]) -> Result<T, CommandError>) -> Result<Option<T>, CommandError> {
    match args[2..] {
        [] => Ok(None),
        [count] => parse(count).map(Some),
        _ => Err(CommandError::Syntax),
    }
}

fn random_member<'a>(set: &'a Set<'_>) -> Option<&'a [u8]> {
    set.get_at(fastrand::choice(0..set.len())?)
}

/// SSCAN key cursor \[MATCH pattern\] \[COUNT count\].
pub(super) fn sscan(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (cursor, set) = (scan::cursor(context.args[2])?, open(context, 0)?);
    if set.is_empty() {
        scan::reply_header(context.out, 0, 0);
        return Ok(());
    }
    let options = ScanOptions::parse(&context.args[3..])?;
    let (next, page) = set.scan(cursor, options.count);
    let members = options.select(context, page, |member| member)?;
    scan::reply_header(context.out, next, members.len());
    context.bulks(members.iter().copied())
}
