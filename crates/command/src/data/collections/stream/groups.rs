//! The subcommands of XGROUP.

use ringkv_base::value::Stream;
use ringkv_base::value::stream::{Progress, StreamId};
use ringkv_cluster::handler::UpdateContext;

use super::{group_of_subcommand, ids, open, save};
use crate::data::collections::arguments::{integer, is};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

const NO_STREAM: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
    the MKSTREAM option to create an empty stream automatically.";

/// `XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]`.
pub(super) fn create(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let args = context.args;
    let Options { creates_stream, entries_read } = Options::parse(args)?;
    let mut stream = if creates_stream { open(context, 0)?.unwrap_or_default() } else { open_existing(context)? };
    if args.len() > 8 {
        return Err(syntax_error(args));
    }
    let last_delivered = if args[4] == b"$" { stream.last_id() } else { ids::exact(args[4])? };
    if stream.group(args[3]).is_some() {
        return Err(CommandError::text("BUSYGROUP Consumer Group name already exists"));
    }
    stream.put_group(args[3], progress(&stream, last_delivered, entries_read));
    save(context, 0, stream);
    context.ok();
    Ok(())
}

/// `XGROUP SETID key group id|$ [ENTRIESREAD count]`.
pub(super) fn set_id(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let args = context.args;
    let entries_read = Options::parse(args)?.entries_read;
    let mut stream = open_existing(context)?;
    group_of_subcommand(context, &stream)?;
    if args.len() > 7 {
        return Err(syntax_error(args));
    }
    let last_delivered = if args[4] == b"$" { stream.last_id() } else { ids::bound(args[4], 0)? };
    stream.put_group(args[3], progress(&stream, last_delivered, entries_read));
    save(context, 0, stream);
    context.ok();
    Ok(())
}

/// `XGROUP DESTROY key group`.
pub(super) fn destroy(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut stream = open_existing(context)?;
    if let Some((group, _)) = stream.group(context.args[3]) {
        Work::Elements(stream.consumers(group).len()).announce(context)?;
    }
    context.integer(stream.remove_group(context.args[3]).into());
    save(context, 0, stream);
    Ok(())
}

/// `XGROUP CREATECONSUMER key group consumer`.
pub(super) fn create_consumer(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut stream = open_existing(context)?;
    let group = group_of_subcommand(context, &stream)?;
    let is_new = stream.consumer(group, context.args[4]).is_none();
    if is_new {
        stream.touch_consumer(group, context.args[4], context.now);
        save(context, 0, stream);
    }
    context.integer(is_new.into());
    Ok(())
}

/// `XGROUP DELCONSUMER key group consumer`.
pub(super) fn delete_consumer(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut stream = open_existing(context)?;
    let group = group_of_subcommand(context, &stream)?;
    if let Some(consumer) = stream.consumer(group, context.args[4]) {
        Work::Elements(stream.pending_of(consumer, StreamId::ALL).len()).announce(context)?;
    }
    context.length(stream.remove_consumer(group, context.args[4]));
    save(context, 0, stream);
    Ok(())
}

/// The progress that CREATE or SETID gives a group. It cannot have read more entries than were added.
fn progress(stream: &Stream<'_>, last_delivered: StreamId, entries_read: Option<u64>) -> Progress {
    Progress { last_delivered, entries_read: entries_read.map(|count| count.min(stream.metadata().entries_added)) }
}

/// The options of CREATE and SETID.
#[derive(Default)]
struct Options {
    creates_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(args: &[&[u8]]) -> Result<Self, CommandError> {
        let (mut options, mut rest) = (Self::default(), args[5..].iter());
        while let Some(word) = rest.next() {
            if is(word, "MKSTREAM") && is(args[1], "CREATE") {
                options.creates_stream = true;
                continue;
            }
            let count = rest.next().filter(|_| is(word, "ENTRIESREAD")).ok_or_else(|| syntax_error(args))?;
            options.entries_read = match integer(count)? {
                ..-1 => return Err(CommandError::text("ERR value for ENTRIESREAD must be positive or -1")),
                count => u64::try_from(count).ok(),
            };
        }
        Ok(options)
    }
}

fn open_existing<'a>(context: &UpdateContext<'a>) -> Result<Stream<'a>, CommandError> {
    open(context, 0)?.ok_or_else(|| CommandError::text(NO_STREAM))
}

fn syntax_error(args: &[&[u8]]) -> CommandError {
    CommandError::subcommand_syntax(args[1], "XGROUP")
}
