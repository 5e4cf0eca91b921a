//! XADD, XTRIM, XDEL and XSETID.

use ringkv_base::value::limits::STREAM_BLOCK_ENTRIES;
use ringkv_base::value::stream::{Metadata, StreamId, Threshold, Trim};
use ringkv_cluster::handler::UpdateContext;

use super::ids::{self, NewId};
use super::references::Policy;
use super::replies::StreamReplies;
use super::{open, save, unlimited_if_zero};
use crate::data::collections::arguments::{integer, is};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

const NO_IDEMPOTENT_PRODUCERS: &str =
    "ERR ringkv has no idempotent producers, and so neither IDMP nor IDMPAUTO; give each entry an ID of its own";

/// How many entries approximate trimming removes at most, unless LIMIT says otherwise.
fn default_limit() -> usize {
    match STREAM_BLOCK_ENTRIES.get() {
        0 => 10_000,
        entries => entries.min(10_000) * 100,
    }
}

/// `XADD key [NOMKSTREAM] [trimming options] id field value [field value ...]`.
pub(super) fn add(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let AddOptions { trimming, creates, id, rest } = AddOptions::parse(context.args)?;
    let trim = trimming.finish(false)?;
    let (Some(id), (fields @ [_, ..], [])) = (id, rest.as_chunks::<2>()) else {
        return Err(CommandError::WrongArity("xadd"));
    };
    if id == NewId::Exact(StreamId::MIN) {
        return Err(CommandError::text("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if !creates && context.current[0].is_none() {
        context.null();
        return Ok(());
    }
    let mut stream = open(context, 0)?.unwrap_or_default();
    let Some(next) = stream.last_id().successor() else {
        return Err(CommandError::text("ERR The stream has exhausted the last possible ID, unable to add more items"));
    };
    let id = id.resolve(next, context.now);
    if !stream.append(id, fields.iter().map(|&[field, value]| (field, value))) {
        return Err(CommandError::text(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ));
    }
    if let Some(trim) = trim {
        trimming.policy.unwrap_or_default().trim(context, &mut stream, trim)?;
    }
    save(context, 0, stream);
    context.id(id);
    Ok(())
}

/// `XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]`.
pub(super) fn trim(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut options = TrimOptions::default();
    if !options.parse(&context.args[2..])?.is_empty() {
        return Err(CommandError::Syntax);
    }
    let mut removed = 0;
    if let (Some(trim), Some(mut stream)) = (options.finish(true)?, open(context, 0)?) {
        removed = options.policy.unwrap_or_default().trim(context, &mut stream, trim)?;
        save(context, 0, stream);
    }
    context.length(removed);
    Ok(())
}

/// `XDEL key id [id ...]`.
pub(super) fn delete(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut removed = 0;
    if let Some(mut stream) = open(context, 0)? {
        for id in &context.args[2..] {
            removed += usize::from(stream.remove(ids::exact(id)?));
        }
        save(context, 0, stream);
    }
    context.length(removed);
    Ok(())
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`.
pub(super) fn set_id(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let too_small =
        |what, than| Err(CommandError::text(format!("ERR The {what} specified in XSETID is smaller than {than}")));
    let last_id = ids::exact(context.args[2])?;
    let (mut added, mut deleted) = (None, StreamId::MIN);
    for option in context.args[3..].chunks(2) {
        match option {
            [word, count] if is(word, "ENTRIESADDED") => {
                added = Some(not_negative(count, "ERR entries_added must be positive")?);
            }
            [word, id] if is(word, "MAXDELETEDID") => deleted = ids::exact(id)?,
            _ => return Err(CommandError::Syntax),
        }
        if last_id < deleted {
            return too_small("ID", "the provided max_deleted_entry_id");
        }
    }
    let mut stream = open(context, 0)?.ok_or(CommandError::NoSuchKey)?;
    let old = stream.metadata();
    if last_id < old.max_deleted_id {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if stream.last().is_some_and(|entry| last_id < entry.id) {
        return too_small("ID", "the target stream top item");
    }
    if added.is_some_and(|added| added < stream.len()) {
        return too_small("entries_added", "the target stream length");
    }
    if added.is_some_and(|added| added as u64 != old.entries_added) {
        stream.forget_blocks();
    }
    stream.set_metadata(Metadata {
        last_id,
        max_deleted_id: if deleted == StreamId::MIN { old.max_deleted_id } else { deleted },
        entries_added: added.map_or(old.entries_added, |added| added as u64),
    });
    save(context, 0, stream);
    context.ok();
    Ok(())
}

/// The arguments of XADD up to its ID, and the `rest` behind it.
struct AddOptions<'a> {
    trimming: TrimOptions,
    creates: bool,
    id: Option<NewId>,
    rest: &'a [&'a [u8]],
}

impl<'a> AddOptions<'a> {
    #[inline]
    fn parse(args: &'a [&'a [u8]]) -> Result<Self, CommandError> {
        let (mut trimming, mut creates, mut rest) = (TrimOptions::default(), true, &args[2..]);
        let id = loop {
            rest = trimming.parse(rest)?;
            match rest.split_off_first() {
                Some(word) if is(word, "NOMKSTREAM") => creates = false,
                Some(word) if is(word, "IDMP") || is(word, "IDMPAUTO") => {
                    return Err(CommandError::text(NO_IDEMPOTENT_PRODUCERS));
                }
                id => break id.copied().map(NewId::parse).transpose()?,
            }
        };
        Ok(Self { trimming, creates, id, rest })
    }
}

/// The options that XADD and XTRIM share, as far as they have been read.
#[derive(Clone, Copy, Default)]
struct TrimOptions {
    policy: Option<Policy>,
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
}

impl TrimOptions {
    /// Reads the options at the start of `args`, and returns the arguments behind them.
    fn parse<'a>(&mut self, mut args: &'a [&'a [u8]]) -> Result<&'a [&'a [u8]], CommandError> {
        loop {
            args = match args {
                [word, limit, rest @ ..] if is(word, "LIMIT") => {
                    self.limit = Some(not_negative(limit, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                [word, b"~" | b"=", value, rest @ ..] | [word, value, rest @ ..]
                    if is(word, "MAXLEN") || is(word, "MINID") =>
                {
                    if self.threshold.is_some() {
                        return Err(syntax_error("MAXLEN and MINID options at the same time are not compatible"));
                    }
                    self.is_approximate = args[1] == b"~";
                    self.threshold = Some(match is(word, "MAXLEN") {
                        true => Threshold::MaxLen(not_negative(value, "ERR The MAXLEN argument must be >= 0.")?),
                        false => Threshold::MinId(ids::exact(value)?),
                    });
                    rest
                }
                [word, rest @ ..] if self.policy.is_none() && Policy::parse(word).is_some() => {
                    self.policy = Policy::parse(word);
                    rest
                }
                _ => return Ok(args),
            };
        }
    }

    /// Checks that the options fit together.
    fn finish(self, needs_threshold: bool) -> Result<Option<Trim>, CommandError> {
        let Self { threshold, is_approximate, limit, .. } = self;
        let limit = match (threshold, limit) {
            (None, Some(1..)) => Err("LIMIT cannot be used without specifying a trimming strategy"),
            (None, _) if needs_threshold => Err("XTRIM must be called with a trimming strategy"),
            _ if is_approximate => Ok(limit.map_or_else(default_limit, unlimited_if_zero)),
            (_, Some(_)) => Err("LIMIT cannot be used without the special ~ option"),
            (_, None) => Ok(usize::MAX),
        };
        let limit = limit.map_err(syntax_error)?;
        Ok(threshold.map(|threshold| Trim { threshold, is_approximate, limit }))
    }
}

fn syntax_error(reason: &str) -> CommandError {
    CommandError::text(format!("ERR syntax error, {reason}"))
}

/// Parses an integer, and refuses a negative one with the text `error`.
fn not_negative(arg: &[u8], error: &'static str) -> Result<usize, CommandError> {
    usize::try_from(integer(arg)?).map_err(|_| CommandError::text(error))
}
