//! XLEN, XRANGE and XREVRANGE.

use std::ops::Range;

use ringkv_base::codec::reply;
use ringkv_base::value::Stream;
use ringkv_base::value::pieces::Piece;
use ringkv_base::value::stream::Entry;
use ringkv_cluster::handler::UpdateContext;

use super::replies::{StreamReplies, write_id};
use super::{ids, open, parse_count};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::request::streaming::{self, put_bulk};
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
        Some(stream) => {
            let mut positions = stream.positions(ids);
            let omitted = positions.len().saturating_sub(count);
            if REVERSE {
                positions.start += omitted;
            } else {
                positions.end -= omitted;
            }
            if stream_entries::<REVERSE>(context, positions.clone()) {
                context.array(positions.len());
            } else if REVERSE {
                context.entries(stream.at(positions).rev())?;
            } else {
                context.entries(stream.at(positions))?;
            }
        }
    }
    Ok(())
}

/// Streams the entries at `positions` if they are large, and returns whether it does.
fn stream_entries<const REVERSE: bool>(context: &mut UpdateContext<'_>, positions: Range<usize>) -> bool {
    streaming::elements(context, positions.len(), move |value, rest| {
        let stream = Stream::open(Some(value)).expect(streaming::OPENS);
        if REVERSE {
            let left = rest.descending(&positions);
            rest.append(stream.at(left).rev(), put_entry)
        } else {
            let left = rest.ascending(&positions);
            rest.append(stream.at(left), put_entry)
        }
    })
}

fn put_entry(piece: &mut Piece<'_>, entry: Entry<'_>) {
    piece.put_short(|out| {
        reply::array(out, 2);
        write_id(out, entry.id);
        reply::array(out, 2 * entry.fields().count());
    });
    for (field, value) in entry.fields() {
        put_bulk(piece, field);
        put_bulk(piece, value);
    }
}
