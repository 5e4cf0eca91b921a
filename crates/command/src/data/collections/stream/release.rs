//! XNACK, by which a consumer gives pending entries back to its group.

use ringkv_base::value::stream::Pending;
use ringkv_cluster::handler::UpdateContext;

use super::{ids, open_group, save};
use crate::data::collections::arguments::{integer, is};
use crate::errors::{CommandError, sanitize};
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// What becomes of the number of deliveries of a released entry.
#[derive(Clone, Copy)]
enum Deliveries {
    /// SILENT: the last delivery does not count.
    OneLess,
    /// FAIL.
    Unchanged,
    /// FATAL or RETRYCOUNT.
    Exactly(u64),
}

struct Options<'a> {
    deliveries: Deliveries,
    ids: &'a [&'a [u8]],
    /// Whether entries that are not pending are released too.
    force: bool,
}

/// `XNACK key group SILENT|FAIL|FATAL IDS count id [id ...] [RETRYCOUNT count] [FORCE]`.
pub(super) fn release(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut stream, group, _) = open_group(context, 0, context.args[2], "")?;
    let options = Options::parse(context.args[3], &context.args[4..])?;
    Work::Elements(options.ids.len()).announce(context)?;
    let mut released = 0;
    for id in options.ids {
        let id = ids::exact(id)?;
        let earlier = match stream.get_pending(group, id) {
            Some(pending) => pending.deliveries,
            None if options.force && stream.get(id).is_some() => 0,
            None => continue,
        };
        let deliveries = match options.deliveries {
            Deliveries::OneLess => earlier.saturating_sub(1),
            Deliveries::Unchanged => earlier,
            Deliveries::Exactly(count) => count,
        };
        stream.release(group, id, deliveries);
        released += 1;
    }
    save(context, 0, stream);
    context.length(released);
    Ok(())
}

impl<'a> Options<'a> {
    fn parse(mode: &[u8], mut args: &'a [&'a [u8]]) -> Result<Self, CommandError> {
        let deliveries = match mode.to_ascii_uppercase().as_slice() {
            b"SILENT" => Deliveries::OneLess,
            b"FAIL" => Deliveries::Unchanged,
            b"FATAL" => Deliveries::Exactly(Pending::DELIVERIES_MAX),
            _ => return Err(CommandError::text("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let mut options = Self { deliveries, ids: &[], force: false };
        loop {
            args = match args {
                [] if options.ids.is_empty() => {
                    return Err(CommandError::text("ERR syntax error, expected IDS keyword"));
                }
                [] => return Ok(options),
                [word, count, rest @ ..] if is(word, "IDS") => {
                    let count = parse_i64(count).and_then(|count| usize::try_from(count).ok());
                    let Some(count @ 1..) = count else {
                        return Err(CommandError::text("ERR numids must be a positive integer"));
                    };
                    let Some((ids, rest)) = rest.split_at_checked(count) else {
                        return Err(CommandError::text("ERR number of IDs doesn't match numids"));
                    };
                    options.ids = ids;
                    rest
                }
                [word, count, rest @ ..] if is(word, "RETRYCOUNT") => {
                    let Ok(count) = u64::try_from(integer(count)?) else {
                        return Err(CommandError::text("ERR Invalid RETRYCOUNT value, must be >= 0"));
                    };
                    options.deliveries = Deliveries::Exactly(count);
                    rest
                }
                [word, rest @ ..] if is(word, "FORCE") => {
                    options.force = true;
                    rest
                }
                [word, ..] => {
                    return Err(CommandError::text(format!("ERR Unrecognized XNACK option '{}'", sanitize(word))));
                }
            };
        }
    }
}
