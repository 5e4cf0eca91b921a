//! Points and units of length as arguments.

use ringkv_base::util::earth::{Point, meters_in};

use crate::data::collections::arguments::double;
use crate::errors::CommandError;

/// Parses a position within the limits.
pub(super) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, CommandError> {
    let (longitude, latitude) = (double(longitude)?, double(latitude)?);
    Point::new(longitude, latitude)
        .ok_or_else(|| CommandError::text(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

/// The length of a unit in meters.
pub(super) fn parse_unit(word: &[u8]) -> Result<f64, CommandError> {
    meters_in(word).ok_or_else(|| CommandError::text("ERR unsupported unit provided. please use M, KM, FT, MI"))
}
