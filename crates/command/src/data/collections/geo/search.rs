//! Finding the members within an area, and returning or storing them.

use std::ops::Range;

use ringkv_base::value::SortedSet;
use ringkv_cluster::handler::UpdateContext;

use super::area::Area;
use super::query::{Form, Order, Query};
use super::{geohash, reply_distance, reply_point};
use crate::data::collections::destination;
use crate::data::collections::replies::{Replies, check_size};
use crate::data::collections::sorted_set::{open, store_entries};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// A member within the area.
struct Match<'s> {
    member: &'s [u8],
    score: f64,
    /// Its distance from the center.
    meters: f64,
}

/// GEOSEARCH, GEORADIUS and their relatives.
pub(super) fn search(context: &mut UpdateContext<'_>, form: Form) -> Result<(), CommandError> {
    let set = open(context, usize::from(form == Form::SearchStore))?;
    let (area, query) = Query::parse(context.args, form, &set)?;
    let rank_of = |limit: f64| set.count_below_score(limit, false);
    let cells = area.cells().into_iter().map(geohash::Cell::scores);
    let ranks: Vec<_> = cells.map(|scores| rank_of(scores.start)..rank_of(scores.end)).collect();
    let candidates = ranks.iter().map(Range::len).sum();
    Work::Elements(candidates).announce(context)?;
    reserve::building(context, || 2 * candidates * size_of::<Match<'_>>())?;
    let matches = select(members_within(&set, ranks, area), &query);
    if let Some(name) = query.destination {
        let score = |found: &Match<'_>| if query.stores_distances { found.meters / query.unit } else { found.score };
        let entries = matches.iter().map(|found| (found.member, score(found)));
        return store_entries(context, destination::position(context, name)?, entries);
    }
    context.array(matches.len());
    let reply_at = context.out.len();
    for found in &matches {
        check_size(context, reply_at)?;
        reply_match(context, found, &query);
    }
    Ok(())
}

/// Those of the members at these ranks that are within the area.
fn members_within<'s>(set: &'s SortedSet<'_>, ranks: Vec<Range<usize>>, area: Area) -> impl Iterator<Item = Match<'s>> {
    let candidates = ranks.into_iter().flat_map(|ranks| set.range(ranks));
    candidates.filter_map(move |(member, score)| {
        area.distance_within(geohash::decode(score)).map(|meters| Match { member, score, meters })
    })
}

/// Applies the order and the count. A count without ANY and without an order asks for the nearest members.
fn select<'s>(matches: impl Iterator<Item = Match<'s>>, query: &Query<'_>) -> Vec<Match<'s>> {
    let count = query.count.unwrap_or(usize::MAX);
    let mut matches: Vec<_> = matches.take(if query.takes_any { count } else { usize::MAX }).collect();
    let implied_order = (query.count.is_some() && !query.takes_any).then_some(Order::Ascending);
    match query.order.or(implied_order) {
        Some(Order::Ascending) => matches.sort_by(|one, other| one.meters.total_cmp(&other.meters)),
        Some(Order::Descending) => matches.sort_by(|one, other| other.meters.total_cmp(&one.meters)),
        None => {}
    }
    matches.truncate(count);
    matches
}

fn reply_match(context: &mut UpdateContext<'_>, found: &Match<'_>, query: &Query<'_>) {
    let details = query.details;
    if details.count() > 0 {
        context.array(1 + details.count());
    }
    context.bulk(found.member);
    if details.distance {
        reply_distance(context, found.meters / query.unit);
    }
    if details.hash {
        context.integer(geohash::number(found.score));
    }
    if details.point {
        reply_point(context, geohash::decode(found.score));
    }
}
