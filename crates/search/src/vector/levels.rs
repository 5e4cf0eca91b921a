//! Sketches of four bits for each dimension, whose bounds never fail.
//!
//! Each element is rounded to one of 16 levels, and the length of all that rounding has changed is kept. By the inequality of Cauchy and
//! Schwarz, a product with another vector differs from the true one by at most that length times the length of the other.

use multiversion::multiversion;

use super::rotation::inner_product;
use crate::ids::{DocumentId, entry_of};

const LANES: usize = 16;
const LEVELS_PER_LANE: usize = 4;
const BLOCK_LEN: usize = LANES * LEVELS_PER_LANE;
/// The level of 0 lies between two.
const MIDDLE: f32 = 7.5;
/// The wanted vector is rounded to whole numbers up to this, so that the four products of a lane fit into its 16 bits.
const WEIGHT_MAX: f32 = 511.0;

/// The levels of 64 elements, and the same elements of the wanted vector.
type Block = [i16; LANES];
type Weights = [[i16; LANES]; LEVELS_PER_LANE];

#[derive(Clone)]
pub(super) struct Levels {
    /// How many blocks a vector has.
    blocks: usize,
    /// The blocks of all documents.
    bits: Vec<Block>,
    sizes: Vec<(f32, Rounded)>,
}

/// What rounding has made of a vector.
#[derive(Clone, Copy, Default)]
struct Rounded {
    /// The distance between two levels.
    step: f32,
    /// The length of the vector, and that of its change.
    length: f32,
    error: f32,
}

impl Levels {
    pub(super) fn new(dimensions: usize) -> Self {
        Self { blocks: dimensions.div_ceil(BLOCK_LEN), bits: Vec::new(), sizes: Vec::new() }
    }

    pub(super) fn insert(&mut self, id: DocumentId, mut rest: Vec<f32>, offset: f32) {
        let mut levels = vec![Weights::default(); self.blocks];
        let rounded = round(&mut rest, MIDDLE, MIDDLE, levels.as_flattened_mut().as_flattened_mut());
        *entry_of(&mut self.sizes, id, Default::default()) = (offset, rounded);
        self.bits.resize(self.sizes.len() * self.blocks, Block::default());
        for (block, levels) in self.bits[id as usize * self.blocks..].iter_mut().zip(levels) {
            *block = std::array::from_fn(|lane| levels.iter().rfold(0, |bits, part| bits << 4 | part[lane]));
        }
    }

    /// For each of these documents, its offset less the largest product that it can have with `wanted`.
    pub(super) fn lower_bounds(&self, mut wanted: Vec<f32>, ids: &[DocumentId]) -> Vec<f32> {
        let mut weights = vec![Weights::default(); self.blocks];
        let rounded = round(&mut wanted, WEIGHT_MAX, 0.0, weights.as_flattened_mut().as_flattened_mut());
        lower_bounds(self, &weights, rounded, ids)
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.bits) + size_of_val(&*self.sizes)
    }
}

/// Rounds a vector to whole numbers within `range` of `middle`, and leaves the changes in it.
#[multiversion(targets("x86_64+avx2"))]
#[expect(clippy::cast_possible_truncation, reason = "the numbers are whole and small")]
fn round(vector: &mut [f32], range: f32, middle: f32, out: &mut [i16]) -> Rounded {
    let length = inner_product(vector, vector).sqrt();
    // Floats without a sign are in the order of their bits.
    let largest = f32::from_bits(vector.iter().map(|element| element.abs().to_bits()).max().unwrap_or(0));
    let step = (largest / range).max(f32::MIN_POSITIVE);
    for (element, out) in vector.iter_mut().zip(out) {
        let level = (*element / step + middle).round_ties_even().clamp(middle - range, middle + range);
        *element -= (level - middle) * step;
        *out = level as i16;
    }
    Rounded { step, length, error: inner_product(vector, vector).sqrt() }
}

#[multiversion(targets("x86_64+avx2"))]
#[expect(clippy::cast_precision_loss, reason = "the offsets allow for rounding")]
fn lower_bounds(all: &Levels, weights: &[Weights], wanted: Rounded, ids: &[DocumentId]) -> Vec<f32> {
    let weight: i32 = weights.as_flattened().as_flattened().iter().copied().map(i32::from).sum();
    let mut bounds = vec![0.0; ids.len()];
    for (bound, &id) in bounds.iter_mut().zip(ids) {
        let mut sums = [0; LANES];
        for (block, weights) in all.bits[id as usize * weights.len()..].iter().zip(weights) {
            let mut products = [0; LANES];
            for (part, weights) in weights.iter().enumerate() {
                for lane in 0..LANES {
                    products[lane] += (block[lane] >> (4 * part) & 15) * weights[lane];
                }
            }
            for lane in 0..LANES {
                sums[lane] += i32::from(products[lane]);
            }
        }
        let (offset, Rounded { step, length, error }) = all.sizes[id as usize];
        let doubled = 2 * sums.into_iter().sum::<i32>() - 15 * weight;
        let product = doubled as f32 * (wanted.step / 2.0) * step;
        *bound = offset - product - error * wanted.length - (length + error) * wanted.error;
    }
    bounds
}
