//! XLEN, XRANGE and XREVRANGE.

use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{ids, open, parse_count};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// `XLEN key`.
pub(super) fn len(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(open(context, 0)?.map_or(0, |stream| stream.len()));
    Ok(())
}

/// `XRANGE key start end [COUNT count]`, and `XREVRANGE key end start [COUNT count]` if `REVERSE`.
pub(super) fn range<const REVERSE: bool>(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let args = context.args;
    let (start, end) = if REVERSE { (args[3], args[2]) } else { (args[2], args[3]) };
    let ids = ids::start(start)?..=ids::end(end)?;
    let count = args[4..].chunks(2).try_fold(usize::MAX, |_, option| match option {
        [word, count] if is(word, "COUNT") => parse_count(count),
        _ => Err(CommandError::Syntax),
    })?;
    match open(context, 0)? {
        None => context.array(0),
        Some(_) if count == 0 => context.null_array(),
        Some(stream) if REVERSE => context.entries(stream.range(ids).rev().take(count))?,
        Some(stream) => context.entries(stream.range(ids).take(count))?,
    }
    Ok(())
}
