//! The area of a search: which points are in it, and which cells have to be read to find them.
//!
//! The cells are that of the center and its neighbours, in a grid that is just coarse enough. An unsorted reply shows
//! the depth of the grid and the order of the cells, so both are chosen as Redis chooses them.

use std::ops::Range;

use ringkv_base::util::earth::{EARTH_RADIUS, Point};

use super::geohash::{Cell, DEPTH_MAX};

/// Half the length of the equator in meters, which is the width of a cell of depth 1.
const HALF_EQUATOR: f64 = 20_037_726.37;
/// The latitudes beyond each of which cells are so narrow that the next coarser grid is used.
const NARROW_LATITUDES: [f64; 2] = [66.0, 80.0];
/// The steps to the east and to the north from the center's cell, in the order in which cells are read.
const NEIGHBOURHOOD: [(i32, i32); 9] = [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// The form and the size in meters of an area.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { half_width: f64, half_height: f64 },
}

/// A shape around a point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    pub(super) center: Point,
    pub(super) shape: Shape,
}

impl Area {
    /// The distance in meters from the center to a point, if the point is in the area.
    pub(super) fn distance_within(self, point: Point) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => Some(self.center.distance_to(point)).filter(|&distance| distance <= radius),
            Shape::Box { half_width, half_height } => {
                let corner = Point { latitude: point.latitude, ..self.center };
                let is_within =
                    corner.distance_to(self.center) <= half_height && point.distance_to(corner) <= half_width;
                is_within.then(|| self.center.distance_to(point))
            }
        }
    }

    /// The distinct cells to read.
    pub(super) fn cells(self) -> Vec<Cell> {
        let (longitudes, latitudes) = self.bounding_box();
        let mut depth = self.estimated_depth();
        let [south_west, north_east] = [-1, 1].map(|step| Cell::of(self.center, depth).moved(step, step));
        let is_too_fine = south_west.longitudes().start > longitudes.start
            || south_west.latitudes().start > latitudes.start
            || north_east.longitudes().end < longitudes.end
            || north_east.latitudes().end < latitudes.end;
        if is_too_fine && depth > 1 {
            depth -= 1;
        }
        let middle = Cell::of(self.center, depth);
        let mut cells = Vec::with_capacity(NEIGHBOURHOOD.len());
        for (east, north) in NEIGHBOURHOOD {
            let is_outside = ends_within(&longitudes, &middle.longitudes(), east)
                || ends_within(&latitudes, &middle.latitudes(), north);
            let cell = middle.moved(east, north);
            if (depth == 1 || !is_outside) && !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    /// The longitudes and latitudes that the area spans.
    fn bounding_box(self) -> (Range<f64>, Range<f64>) {
        let (half_width, half_height) = match self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { half_width, half_height } => (half_width, half_height),
        };
        let Point { longitude, latitude } = self.center;
        let north = (half_height / EARTH_RADIUS).to_degrees();
        // The edge that is nearer to a pole spans the most longitudes.
        let east = (half_width / EARTH_RADIUS / (latitude.abs() + north).to_radians().cos()).to_degrees();
        (longitude - east..longitude + east, latitude - north..latitude + north)
    }

    /// The depth at which a cell is about as high as the distance from the center to the farthest point of the area.
    fn estimated_depth(self) -> u32 {
        let reach = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { half_width, half_height } => half_width.hypot(half_height),
        };
        let doublings = (0..u32::BITS).find(|&times| reach * f64::from(1_u32 << times) >= HALF_EQUATOR);
        let narrowing: u32 = NARROW_LATITUDES.iter().map(|&limit| u32::from(self.center.latitude.abs() > limit)).sum();
        doublings.map_or(DEPTH_MAX, |doublings| doublings.saturating_sub(1 + narrowing).clamp(1, DEPTH_MAX))
    }
}

/// Whether `span` ends before it leaves `cell` in the direction of `step`.
fn ends_within(span: &Range<f64>, cell: &Range<f64>, step: i32) -> bool {
    (step < 0 && cell.start < span.start) || (step > 0 && span.end < cell.end)
}
