//! Points on the earth, the distances between them, and units of length.

/// The radius in meters of the sphere that Redis takes the earth for.
pub const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// The limit in degrees, both east and west.
pub const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
pub const LATITUDE_MAX: f64 = 85.051_128_78;

/// A position in degrees.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct Point {
    /// Positive east of the prime meridian.
    pub longitude: f64,
    /// Positive north of the equator.
    pub latitude: f64,
}

impl Point {
    /// The position, if it is within the limits.
    #[must_use]
    pub fn new(longitude: f64, latitude: f64) -> Option<Self> {
        (longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX).then_some(Self { longitude, latitude })
    }

    /// The great-circle distance in meters, by the haversine formula.
    #[must_use]
    pub fn distance_to(self, other: Self) -> f64 {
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
#[must_use]
pub fn meters_in(unit: &[u8]) -> Option<f64> {
    let units = [("M", 1.0), ("KM", 1000.0), ("FT", 0.3048), ("MI", 1609.34)];
    units.into_iter().find_map(|(name, meters)| unit.eq_ignore_ascii_case(name.as_bytes()).then_some(meters))
}
