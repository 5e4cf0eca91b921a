//! The places of a field. They are sorted by narrow bands of latitude, and within a band by longitude.

use std::collections::BTreeSet;

use ringkv_base::util::earth::{EARTH_RADIUS, LONGITUDE_MAX, Point};
use roaring::RoaringBitmap;

use crate::error::Result;
use crate::ids::{DocumentId, bitmap_of, ordered};
use crate::work::Work;

/// A band is about 11 km wide.
const BANDS_PER_DEGREE: f64 = 10.0;
/// The area that is looked at is wider by so many degrees, against rounding.
const MARGIN: f64 = 1e-6;
/// About what a place takes, and the steps for finding a band or measuring a distance.
const PLACE_BYTES: usize = 56;
const PLACE_STEPS: usize = 100;

/// The band, the ordered longitude, the document, and the bits of both coordinates.
type Entry = (i16, u64, DocumentId, [u64; 2]);

#[derive(Clone, Default)]
pub(crate) struct Places(BTreeSet<Entry>);

impl Places {
    pub(super) fn insert(&mut self, id: DocumentId, places: &[Point]) {
        self.0.extend(places.iter().map(|&place| entry_of(id, place)));
    }

    pub(super) fn remove(&mut self, id: DocumentId, places: &[Point]) {
        for &place in places {
            self.0.remove(&entry_of(id, place));
        }
    }

    /// The documents that have a place within so many meters of `center`.
    pub(crate) fn around(&self, center: Point, meters: f64, work: &mut Work<'_>) -> Result<RoaringBitmap> {
        let angle = (meters / EARTH_RADIUS).to_degrees() + MARGIN;
        let mut found = Vec::new();
        for band in band_of((center.latitude - angle).max(-90.0))..=band_of((center.latitude + angle).min(90.0)) {
            for [west, east] in longitudes(center, angle) {
                work.spend(PLACE_STEPS)?;
                let first = (band, ordered(west), 0, [0; 2]);
                let last = (band, ordered(east), DocumentId::MAX, [u64::MAX; 2]);
                for &(_, _, id, bits) in self.0.range(first..=last) {
                    work.spend(PLACE_STEPS)?;
                    let [longitude, latitude] = bits.map(f64::from_bits);
                    if center.distance_to(Point { longitude, latitude }) <= meters {
                        found.push(id);
                    }
                }
            }
        }
        Ok(bitmap_of(found))
    }

    pub(super) fn memory(&self) -> usize {
        self.0.len() * PLACE_BYTES
    }
}

fn entry_of(id: DocumentId, Point { longitude, latitude }: Point) -> Entry {
    (band_of(latitude), ordered(longitude), id, [longitude, latitude].map(f64::to_bits))
}

#[expect(clippy::cast_possible_truncation, reason = "there are 1,800 bands")]
fn band_of(latitude: f64) -> i16 {
    (latitude * BANDS_PER_DEGREE).floor() as i16
}

/// The ranges of longitude that a circle of so many degrees touches. It may reach across the date line, or around a pole.
fn longitudes(center: Point, angle: f64) -> impl Iterator<Item = [f64; 2]> {
    let reach = match center.latitude.abs() + angle < 90.0 {
        true => (angle.to_radians().sin() / center.latitude.to_radians().cos()).min(1.0).asin().to_degrees() + MARGIN,
        false => LONGITUDE_MAX,
    };
    let shifted = [-2.0, 0.0, 2.0].map(|turns| center.longitude + turns * LONGITUDE_MAX);
    let ranges = shifted.map(|middle| [(middle - reach).max(-LONGITUDE_MAX), (middle + reach).min(LONGITUDE_MAX)]);
    ranges.into_iter().filter(|[west, east]| west <= east)
}
