//! Commands on the positions of named members.

use ringkv_base::util::earth::Point;
use ringkv_cluster::handler::UpdateContext;

use super::point::{parse_point, parse_unit};
use super::{geohash, reply_distance, reply_point};
use crate::data::collections::replies::Replies;
use crate::data::collections::sorted_set::add::{AddOptions, add};
use crate::data::collections::sorted_set::open;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]`
pub(super) fn geoadd(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (args, mut options) = (&context.args[2..], AddOptions::default());
    let keywords = args.iter().take_while(|word| options.take_common(word)).count();
    let (triples @ [_, ..], []) = args[keywords..].as_chunks() else { return Err(CommandError::Syntax) };
    options.check(triples.len()).map_err(|_| CommandError::Syntax)?;
    let mut entries = Vec::with_capacity(triples.len());
    for &[longitude, latitude, member] in triples {
        entries.push((member, geohash::encode(parse_point(longitude, latitude)?)));
    }
    add(context, options, &entries)
}

/// `GEODIST key member member [unit]`
pub(super) fn geodist(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let unit = match context.args[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(CommandError::Syntax),
    };
    let set = open(context, 0)?;
    match [2, 3].map(|index| set.score(context.args[index]).map(geohash::decode)) {
        [Some(from), Some(to)] => reply_distance(context, from.distance_to(to) / unit),
        _ => context.null(),
    }
    Ok(())
}

/// `GEOPOS key [member ...]`
pub(super) fn geopos(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_for_each(context, |context, point| match point {
        Some(point) => reply_point(context, point),
        None => context.null_array(),
    })
}

/// `GEOHASH key [member ...]`
pub(super) fn geohash(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_for_each(context, |context, point| match point {
        Some(point) => context.bulk(&geohash::text(point)),
        None => context.null(),
    })
}

fn reply_for_each(
    context: &mut UpdateContext<'_>,
    reply: fn(&mut UpdateContext<'_>, Option<Point>),
) -> Result<(), CommandError> {
    let (set, members) = (open(context, 0)?, &context.args[2..]);
    context.array(members.len());
    for member in members {
        reply(context, set.score(member).map(geohash::decode));
    }
    Ok(())
}
