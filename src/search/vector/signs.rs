//! About one bit for each dimension of a vector, from which a search tells which vectors cannot be near.
//!
//! The mean is taken from a vector, the rest is rotated, and the signs of its elements are kept with its length. Two vectors differ
//! in a sign with the probability of their angle over 180° (Charikar, "Similarity Estimation Techniques from Rounding Algorithms", 2002).
//! So the differing bits give a smallest likely angle, and with the lengths a *lower bound* of the distance that seldom fails.
//! A search measures every vector whose bound is within the distance of the neighbours found. Data that suit the signs badly cost
//! time, and no recall.

use std::f32::consts::PI;

use multiversion::multiversion;

use super::options::{Metric, VectorOptions};
use super::rotation::{Rotation, inner_product};
use crate::search::ids::{DocumentId, entry_of};

/// The bits of a vector are whole blocks, and at least so many.
type Block = [u64; 2];
const BLOCK_BITS: usize = 128;
const BITS_MIN: usize = 256;
/// The smallest likely angle lies so many standard deviations below the one that the bits show.
const DEVIATIONS: f32 = 1.5;

#[derive(Clone)]
pub(in crate::search) struct Signs {
    mean: Vec<f32>,
    rotation: Rotation,
    /// How many blocks a vector has.
    blocks: usize,
    /// The blocks of all documents.
    bits: Vec<Block>,
    sizes: Vec<Size>,
    /// For each number of differing bits, the cosine of the smallest likely angle.
    cosines: Vec<f32>,
}

/// With the angle between two vectors, their distance is the sum of the offsets, less the product of the lengths and the cosine.
#[derive(Clone, Copy, Default)]
struct Size {
    offset: f32,
    length: f32,
}

impl Signs {
    /// Signs around the mean of these vectors, of which none is added.
    #[expect(clippy::cast_precision_loss, reason = "the counts are small, and the results are estimates")]
    pub(super) fn around_mean(options: &VectorOptions, vectors: impl Iterator<Item = Vec<f32>>) -> Self {
        let mut mean = vec![0.0; options.dimensions];
        for (before, vector) in vectors.filter(|vector| inner_product(vector, vector).is_finite()).enumerate() {
            let share = ((before + 1) as f32).recip();
            mean.iter_mut().zip(vector).for_each(|(mean, element)| *mean += (element - *mean) * share);
        }
        let bits = options.dimensions.next_multiple_of(BLOCK_BITS).max(BITS_MIN);
        let cosine = |differing: usize| {
            let share = differing as f32 / bits as f32;
            // Even if no bit differs, one might have.
            let deviation = (share * (1.0 - share) / bits as f32).sqrt() + (bits as f32).recip();
            (PI * (share - DEVIATIONS * deviation).max(0.0)).cos()
        };
        Self {
            mean,
            rotation: Rotation::new(bits),
            blocks: bits / BLOCK_BITS,
            bits: Vec::new(),
            sizes: Vec::new(),
            cosines: (0..=bits).map(cosine).collect(),
        }
    }

    pub(super) fn insert(&mut self, options: &VectorOptions, id: DocumentId, vector: &[u8]) {
        let rest = self.less_mean(options.floats(vector));
        let square = inner_product(&rest, &rest);
        let offset = match options.metric {
            Metric::L2 => square,
            Metric::Cosine => square / 2.0,
            Metric::InnerProduct => -inner_product(&rest, &self.mean),
        };
        *entry_of(&mut self.sizes, id, Size::default()) = Size { offset, length: square.sqrt() };
        self.bits.resize(self.sizes.len() * self.blocks, Block::default());
        write_signs(&self.rotation, rest, &mut self.bits[id as usize * self.blocks..][..self.blocks]);
    }

    /// The lower bound of the distance of each of these documents. None is infinitely small, or no number.
    pub(super) fn lower_bounds(&self, options: &VectorOptions, wanted: &[u8], ids: &[DocumentId]) -> Vec<f32> {
        let wanted = options.floats(wanted);
        let toward_mean = inner_product(&wanted, &self.mean);
        let rest = self.less_mean(wanted);
        let square = inner_product(&rest, &rest);
        let size = match options.metric {
            Metric::L2 => Size { offset: square, length: 2.0 * square.sqrt() },
            Metric::Cosine => Size { offset: square / 2.0, length: square.sqrt() },
            Metric::InnerProduct => Size { offset: 1.0 - toward_mean, length: square.sqrt() },
        };
        let mut bits = vec![Block::default(); self.blocks];
        write_signs(&self.rotation, rest, &mut bits);
        lower_bounds(self, &bits, size, ids)
    }

    fn less_mean(&self, mut vector: Vec<f32>) -> Vec<f32> {
        vector.iter_mut().zip(&self.mean).for_each(|(element, mean)| *element -= mean);
        vector
    }

    /// The steps for the bound of one document.
    pub(super) fn steps(&self) -> usize {
        4 + 2 * self.blocks
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.bits) + size_of_val(&*self.sizes)
    }
}

fn write_signs(rotation: &Rotation, mut vector: Vec<f32>, blocks: &mut [Block]) {
    rotation.apply(&mut vector);
    for (word, elements) in blocks.as_flattened_mut().iter_mut().zip(vector.as_chunks::<64>().0) {
        *word = elements
            .iter()
            .enumerate()
            .fold(0, |word, (bit, element)| word | u64::from(element.to_bits() >> 31) << bit);
    }
}

#[multiversion(targets("x86_64+avx2+popcnt"))]
fn lower_bounds(signs: &Signs, wanted: &[Block], size: Size, ids: &[DocumentId]) -> Vec<f32> {
    let mut bounds = vec![0.0; ids.len()];
    for (bound, &id) in bounds.iter_mut().zip(ids) {
        let mut differing = 0;
        for (one, other) in signs.bits[id as usize * wanted.len()..][..wanted.len()].iter().zip(wanted) {
            differing += (one[0] ^ other[0]).count_ones() + (one[1] ^ other[1]).count_ones();
        }
        let Size { offset, length } = signs.sizes[id as usize];
        let estimate = offset + size.offset - length * size.length * signs.cosines[differing as usize];
        // A vector whose bound is no number is always measured.
        *bound = if estimate > f32::MIN { estimate } else { f32::MIN };
    }
    bounds
}
