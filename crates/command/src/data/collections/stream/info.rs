//! The subcommands of XINFO.

use ringkv_base::time::UnixMs;
use ringkv_base::value::Stream;
use ringkv_base::value::stream::{Group, Progress, StreamId};
use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{group_of_subcommand, open, unlimited_if_zero};
use crate::data::collections::arguments::{integer, is};
use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::integer::saturating_i64;
use crate::request::updates::UpdateContextExt;

/// How many entries each list of XINFO STREAM FULL has, unless COUNT says otherwise.
const DEFAULT_COUNT: usize = 10;

/// `XINFO CONSUMERS key group`.
pub(super) fn consumers(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let stream = open(context, 0)?.ok_or(CommandError::NoSuchKey)?;
    let (group, now) = (group_of_subcommand(context, &stream)?, context.now);
    context.array_of(stream.visible_consumers(group).into_iter(), |context, (name, consumer, times)| {
        context.map(4);
        context.label("name").bulk(name);
        context.label("pending").length(stream.pending_of(consumer, StreamId::ALL).len());
        context.label("idle").unsigned(now.0.saturating_sub(times.seen_at.0));
        context.label("inactive").integer(times.active_at.map_or(-1, |at| now.0.saturating_sub(at.0).cast_signed()));
    })
}

/// `XINFO GROUPS key`.
pub(super) fn groups(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let stream = open(context, 0)?.ok_or(CommandError::NoSuchKey)?;
    context.array_of(stream.groups(), |context, (name, group, progress)| {
        context.map(6);
        context.label("name").bulk(name);
        context.label("consumers").length(stream.visible_consumer_count(group));
        context.label("pending").length(stream.pending(group, StreamId::ALL).len());
        write_progress(context, &stream, progress);
    })
}

/// `XINFO STREAM key [FULL [COUNT count]]`.
pub(super) fn stream(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let stream = open(context, 0)?.ok_or(CommandError::NoSuchKey)?;
    match context.args[3..] {
        [] => write_summary(context, &stream),
        [full] if is(full, "FULL") => write_full(context, &stream, DEFAULT_COUNT)?,
        [full, word, count] if is(full, "FULL") && is(word, "COUNT") => {
            write_full(context, &stream, usize::try_from(integer(count)?).map_or(DEFAULT_COUNT, unlimited_if_zero))?;
        }
        _ => return Err(CommandError::subcommand_syntax(context.args[1], "XINFO")),
    }
    Ok(())
}

fn write_summary(context: &mut UpdateContext<'_>, stream: &Stream<'_>) {
    begin_stream(context, stream, 3);
    context.label("groups").length(stream.groups().len());
    for (label, entry) in [("first-entry", stream.first()), ("last-entry", stream.last())] {
        match entry {
            Some(entry) => context.label(label).entry(entry),
            None => context.label(label).null(),
        }
    }
}

fn write_full(context: &mut UpdateContext<'_>, stream: &Stream<'_>, count: usize) -> Result<(), CommandError> {
    let start = context.out.len();
    begin_stream(context, stream, 2);
    context.label("entries").entries(stream.range(StreamId::ALL).take(count))?;
    context.label("groups").array(stream.groups().len());
    for (name, group, progress) in stream.groups() {
        context.map(7);
        context.label("name").bulk(name);
        write_progress(context, stream, progress);
        let pending = stream.pending(group, StreamId::ALL);
        context.label("pel-count").length(pending.len());
        context.label("pending").array_of(pending.take(count), |context, pending| {
            let (consumer, delivered_at) = stream.delivery(&pending).unwrap_or((b"", UnixMs(0)));
            context.array(4);
            context.id(pending.id);
            context.bulk(consumer);
            context.unsigned(delivered_at.0);
            context.unsigned(pending.deliveries);
        })?;
        write_consumers(context.label("consumers"), stream, group, count)?;
        check_size(context, start)?;
    }
    Ok(())
}

fn write_consumers(
    context: &mut UpdateContext<'_>,
    stream: &Stream<'_>,
    group: Group,
    count: usize,
) -> Result<(), CommandError> {
    context.array(stream.visible_consumer_count(group));
    for (name, consumer, times) in stream.visible_consumers(group) {
        let pending = stream.pending_of(consumer, StreamId::ALL);
        context.map(5);
        context.label("name").bulk(name);
        context.label("seen-time").unsigned(times.seen_at.0);
        context.label("active-time").integer(times.active_at.map_or(-1, |at| at.0.cast_signed()));
        context.label("pel-count").length(pending.len());
        context.label("pending").array_of(pending.take(count), |context, pending| {
            context.array(3);
            context.id(pending.id);
            context.unsigned(pending.delivered_at.0);
            context.unsigned(pending.deliveries);
        })?;
    }
    Ok(())
}

/// Begins a map with the pairs that both forms of XINFO STREAM have; `more_pairs` follow.
fn begin_stream(context: &mut UpdateContext<'_>, stream: &Stream<'_>, more_pairs: usize) {
    let (metadata, blocks) = (stream.metadata(), stream.blocks());
    context.map(7 + more_pairs);
    context.label("length").length(stream.len());
    // There is no radix tree, but clients expect its sizes. These are those of a root with a leaf for each block.
    context.label("radix-tree-keys").length(blocks);
    context.label("radix-tree-nodes").length(blocks + 1);
    context.label("last-generated-id").id(metadata.last_id);
    context.label("max-deleted-entry-id").id(metadata.max_deleted_id);
    context.label("entries-added").unsigned(metadata.entries_added);
    context.label("recorded-first-entry-id").id(stream.first().map_or(StreamId::MIN, |entry| entry.id));
}

/// Writes three pairs of the map of a group.
fn write_progress(context: &mut UpdateContext<'_>, stream: &Stream<'_>, progress: Progress) {
    context.label("last-delivered-id").id(progress.last_delivered);
    for (label, count) in [("entries-read", progress.entries_read.map(saturating_i64)), ("lag", stream.lag(progress))] {
        match count {
            Some(count) => context.label(label).integer(count),
            None => context.label(label).null(),
        }
    }
}
