//! Commands on positions. They are kept in sorted sets, with the geohash of each member as its score.

mod area;
mod geohash;
mod members;
mod point;
mod query;
mod search;
mod specs;

pub(crate) use specs::COMMANDS;

use ringkv_base::util::earth::Point;
use ringkv_cluster::handler::UpdateContext;

use super::replies::Replies;
use crate::request::updates::UpdateContextExt;

/// Replies with longitude and latitude.
fn reply_point(context: &mut UpdateContext<'_>, point: Point) {
    context.array(2);
    context.double(point.longitude);
    context.double(point.latitude);
}

/// Replies with a distance, which is a string with four decimals in both protocols.
fn reply_distance(context: &mut UpdateContext<'_>, distance: f64) {
    context.bulk(format!("{distance:.4}").as_bytes());
}
