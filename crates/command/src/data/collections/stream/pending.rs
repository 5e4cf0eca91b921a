//! XACK and XPENDING.

use ringkv_base::value::stream::{Pending, StreamId};
use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{ids, open, open_group, parse_count, save};
use crate::data::collections::arguments::{integer, is};
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// `XACK key group id [id ...]`.
pub(super) fn acknowledge(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut acknowledged = 0;
    if let Some(mut stream) = open(context, 0)?
        && let Some((group, _)) = stream.group(context.args[2])
    {
        for id in &context.args[3..] {
            acknowledged += usize::from(stream.remove_pending(group, ids::exact(id)?));
        }
        save(context, 0, stream);
    }
    context.length(acknowledged);
    Ok(())
}

/// `XPENDING key group [[IDLE ms] start end count [consumer]]`.
pub(super) fn list(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (min_idle_ms, filters) = match &context.args[3..] {
        [] => return summarize(context),
        options if !(3..=6).contains(&options.len()) => return Err(CommandError::Syntax),
        [word, ms, filters @ ..] if is(word, "IDLE") => (u64::try_from(integer(ms)?).unwrap_or(0), filters),
        filters => (0, filters),
    };
    let [start, end, count, consumer @ ..] = filters else { return Err(CommandError::Syntax) };
    let (count, ids) = (parse_count(count)?, ids::start(start)?..=ids::end(end)?);
    let (stream, group, _) = open_group(context, 0, context.args[2], "")?;
    let found = match consumer.first().map(|name| stream.consumer(group, name)) {
        None => idle_entries(context, stream.pending(group, ids), min_idle_ms, count)?,
        Some(Some(consumer)) => idle_entries(context, stream.pending_of(consumer, ids), min_idle_ms, count)?,
        Some(None) => Vec::new(),
    };
    context.array_of(found.iter(), |context, pending| {
        context.array(4);
        context.id(pending.id);
        if let Some((consumer, _)) = stream.delivery(pending) {
            context.bulk(consumer);
            context.unsigned(pending.idle_ms(context.now));
        } else {
            context.bulk(b"");
            context.integer(-1);
        }
        context.unsigned(pending.deliveries);
    })
}

/// The first `count` of these entries that have been idle for long enough.
fn idle_entries(
    context: &mut UpdateContext<'_>,
    entries: impl Iterator<Item = Pending>,
    min_idle_ms: u64,
    count: usize,
) -> Result<Vec<Pending>, CommandError> {
    let mut found = Vec::new();
    for (seen, pending) in entries.enumerate() {
        if found.len() == count {
            break;
        }
        Work::Elements(seen).announce(context)?;
        if pending.idle_ms(context.now) >= min_idle_ms {
            found.push(pending);
        }
    }
    Ok(found)
}

/// Replies with the number of pending entries, their lowest and highest ID, and their number for each consumer.
fn summarize(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (stream, group, _) = open_group(context, 0, context.args[2], "")?;
    Work::Elements(stream.consumers(group).len()).announce(context)?;
    let mut pending = stream.pending(group, StreamId::ALL);
    context.array(4);
    context.length(pending.len());
    let Some(first) = pending.next() else {
        context.null();
        context.null();
        context.null_array();
        return Ok(());
    };
    context.id(first.id);
    context.id(pending.next_back().unwrap_or(first).id);
    let counts: Vec<(&[u8], usize)> = stream
        .visible_consumers(group)
        .into_iter()
        .map(|(name, consumer, _)| (name, stream.pending_of(consumer, StreamId::ALL).len()))
        .filter(|&(_, count)| count > 0)
        .collect();
    context.array_of(counts.into_iter(), |context, (name, count)| {
        context.array(2);
        context.bulk(name);
        context.bulk(itoa::Buffer::new().format(count).as_bytes());
    })
}
