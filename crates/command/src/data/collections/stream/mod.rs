//! Commands on streams and their consumer groups.
//!
//! Some handlers look at their key before their arguments and others after them, so that of several mistakes the same
//! one is reported as in Redis.

mod claim;
mod events;
mod groups;
mod ids;
mod info;
mod pending;
mod range;
mod read;
mod references;
mod release;
mod replies;
mod specs;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use self::specs::COMMANDS;
use ringkv_base::database::name_of;
use ringkv_base::value::Stream;
use ringkv_base::value::stream::{Group, Progress};
use ringkv_cluster::handler::UpdateContext;

use super::arguments::integer;
use crate::errors::{CommandError, sanitize};
use crate::request::updates::UpdateContextExt;

/// The stream of the key at `position`, if the key exists.
fn open<'a>(context: &UpdateContext<'a>, position: usize) -> Result<Option<Stream<'a>>, CommandError> {
    Ok(context.current[position].map(|current| Stream::open(Some(current.value))).transpose()?)
}

/// The stream of the key at `position` and its group `name`, which must both exist. `suffix` ends the error's text.
fn open_group<'a>(
    context: &UpdateContext<'a>,
    position: usize,
    name: &[u8],
    suffix: &str,
) -> Result<(Stream<'a>, Group, Progress), CommandError> {
    if let Some(stream) = open(context, position)?
        && let Some((group, progress)) = stream.group(name)
    {
        return Ok((stream, group, progress));
    }
    let (key, name) = (sanitize(name_of(context.keys[position])), sanitize(name));
    Err(CommandError::text(format!("NOGROUP No such key '{key}' or consumer group '{name}'{suffix}")))
}

/// The group that a subcommand of XGROUP or XINFO names behind its key.
fn group_of_subcommand(context: &UpdateContext<'_>, stream: &Stream<'_>) -> Result<Group, CommandError> {
    stream.group(context.args[3]).map(|(group, _)| group).ok_or_else(|| {
        let (key, name) = (sanitize(name_of(context.keys[0])), sanitize(context.args[3]));
        CommandError::text(format!("NOGROUP No such consumer group '{name}' for key name '{key}'"))
    })
}

/// Writes a stream to the key at `position`, if it has changed.
fn save(context: &mut UpdateContext<'_>, position: usize, stream: Stream<'_>) {
    if stream.is_changed() {
        context.store(position, stream.into_value());
    }
}

/// Parses a count of which negative values mean 0.
fn parse_count(arg: &[u8]) -> Result<usize, CommandError> {
    Ok(usize::try_from(integer(arg)?).unwrap_or(0))
}

/// The limit that a count stands for where 0 means none.
fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
