//! Geohashes: the cells of a grid over the earth, numbered in Z-order.
//!
//! A grid of depth `d` has 2^d columns and rows. The number of a cell interleaves the bits of both, so the finest cells
//! within a coarser one have consecutive numbers, and its members are one range of scores.

use std::ops::Range;

use ringkv_base::util::earth::{LATITUDE_MAX, LONGITUDE_MAX, Point};

/// The depth of the grid of scores: a double holds its 52 bits exactly.
pub(super) const DEPTH_MAX: u32 = 26;

/// A cell of a grid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    column: u32,
    row: u32,
    depth: u32,
}

impl Cell {
    /// The cell that contains a point.
    pub(super) fn of(point: Point, depth: u32) -> Self {
        Self {
            column: index(point.longitude, LONGITUDE_MAX, depth),
            row: index(point.latitude, LATITUDE_MAX, depth),
            depth,
        }
    }

    /// The cell so many columns to the east and rows to the north. The grid wraps around in both directions.
    pub(super) fn moved(self, east: i32, north: i32) -> Self {
        // A point exactly on the upper limit has an index just outside the grid, which has to stay as it is.
        let moved = |index: u32, by| if by == 0 { index } else { index.wrapping_add_signed(by) % (1 << self.depth) };
        Self { column: moved(self.column, east), row: moved(self.row, north), ..self }
    }

    pub(super) fn longitudes(self) -> Range<f64> {
        degrees(self.column, LONGITUDE_MAX, self.depth)
    }

    pub(super) fn latitudes(self) -> Range<f64> {
        degrees(self.row, LATITUDE_MAX, self.depth)
    }

    /// The scores of the points in this cell.
    #[expect(clippy::cast_precision_loss, reason = "numbers within the grid have at most 52 bits")]
    pub(super) fn scores(self) -> Range<f64> {
        let score = |number: u64| (number << (2 * (DEPTH_MAX - self.depth))) as f64;
        score(self.number())..score(self.number() + 1)
    }

    fn number(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }
}

/// The score of a point.
pub(super) fn encode(point: Point) -> f64 {
    Cell::of(point, DEPTH_MAX).scores().start
}

/// The number of the cell that a score stands for.
#[expect(clippy::cast_possible_truncation, reason = "a score that is no geohash may stand for any cell")]
pub(super) fn number(score: f64) -> i64 {
    score as i64
}

/// The center of the cell that a score stands for.
pub(super) fn decode(score: f64) -> Point {
    let bits = number(score).cast_unsigned();
    let cell = Cell { column: gather(bits >> 1), row: gather(bits), depth: DEPTH_MAX };
    let center = |degrees: Range<f64>, limit: f64| degrees.start.midpoint(degrees.end).clamp(-limit, limit);
    Point { longitude: center(cell.longitudes(), LONGITUDE_MAX), latitude: center(cell.latitudes(), LATITUDE_MAX) }
}

/// The standard text of a geohash, whose grid reaches the poles. As in Redis, the eleventh character is always `0`.
pub(super) fn text(point: Point) -> [u8; 11] {
    const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    let bits = Cell { row: index(point.latitude, 90.0, DEPTH_MAX), ..Cell::of(point, DEPTH_MAX) }.number() >> 2 << 5;
    std::array::from_fn(|place| DIGITS[(bits >> (50 - 5 * place) & 31) as usize])
}

/// The column or row of a coordinate between `-limit` and `limit`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it rounds down to at most 2^26")]
fn index(degrees: f64, limit: f64, depth: u32) -> u32 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1_u32 << depth)) as u32
}

/// The coordinates that a column or row covers.
fn degrees(index: u32, limit: f64, depth: u32) -> Range<f64> {
    let edge = |index: f64| index / f64::from(1_u32 << depth) * (2.0 * limit) - limit;
    edge(f64::from(index))..edge(f64::from(index) + 1.0)
}

/// The mask in which runs of `width` ones and zeros alternate, beginning with ones in the lowest bits.
const fn alternating(width: u32) -> u64 {
    u64::MAX / ((1 << width) + 1)
}

/// Moves bit `i` to bit `2 i`.
fn spread(index: u32) -> u64 {
    [16, 8, 4, 2, 1].into_iter().fold(u64::from(index), |bits, width| (bits | bits << width) & alternating(width))
}

/// Moves bit `2 i` to bit `i`.
#[expect(clippy::cast_possible_truncation, reason = "the last mask leaves 32 bits")]
fn gather(bits: u64) -> u32 {
    let join = |bits: u64, width: u32| (bits | bits >> width) & alternating(2 * width);
    [1, 2, 4, 8, 16].into_iter().fold(bits & alternating(1), join) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_score_is_within_half_a_meter_of_its_point_and_within_every_cell_around_it() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let point = Point { longitude: rng.f64() * 360.0 - 180.0, latitude: rng.f64() * 170.0 - 85.0 };
            let score = encode(point);
            assert!(decode(score).distance_to(point) < 0.5, "{point:?}");
            assert!((1..=DEPTH_MAX).all(|depth| Cell::of(point, depth).scores().contains(&score)), "{point:?}");
        }
    }
}
