//! Points on the earth, the distances between them, and units of length.

use crate::command::collections::arguments::{double, is};
use crate::command::errors::CommandError;

/// The radius in meters of the sphere that Redis takes the earth for.
pub(super) const EARTH_RADIUS: f64 = 6_372_797.560_856;
pub(super) const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

/// A position in degrees.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    /// Parses a position within the limits.
    pub(super) fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Self, CommandError> {
        let (longitude, latitude) = (double(longitude)?, double(latitude)?);
        if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
            return Err(CommandError::text(format!(
                "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
            )));
        }
        Ok(Self { longitude, latitude })
    }

    /// The great-circle distance in meters, by the haversine formula.
    pub(super) fn distance_to(self, other: Self) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let east = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if east == 0.0 {
            return EARTH_RADIUS * (to - from).abs();
        }
        let north = ((to - from) / 2.0).sin();
        let haversine = north * north + from.cos() * to.cos() * east * east;
        // Between opposite points, rounding may take the sine above 1.
        2.0 * EARTH_RADIUS * haversine.sqrt().min(1.0).asin()
    }
}

/// The length of a unit in meters.
pub(super) fn parse_unit(word: &[u8]) -> Result<f64, CommandError> {
    let units = [("M", 1.0), ("KM", 1000.0), ("FT", 0.3048), ("MI", 1609.34)];
    let meters = units.into_iter().find_map(|(name, meters)| is(word, name).then_some(meters));
    meters.ok_or_else(|| CommandError::text("ERR unsupported unit provided. please use M, KM, FT, MI"))
}
