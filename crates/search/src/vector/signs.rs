//! Sketches of about one bit for each dimension, whose bounds seldom fail.
//!
//! A vector is rotated, and the signs of its elements are kept with its length. Two vectors differ in a sign with the probability of
//! their angle over 180° (Charikar, "Similarity Estimation Techniques from Rounding Algorithms", 2002). So the differing bits give a smallest
//! likely angle, and with the lengths a largest likely product.

use std::f32::consts::PI;

use multiversion::multiversion;
use ringkv_base::util::prefetch::prefetch;

use super::rotation::{Rotation, inner_product};
use crate::ids::{DocumentId, entry_of};

/// The bits of a vector are whole blocks, and at least so many.
type Block = [u64; 2];
const BLOCK_BITS: usize = 128;
const BITS_MIN: usize = 256;
/// The smallest likely angle lies so many standard deviations below the one that the bits show.
const DEVIATIONS: f32 = 1.5;
/// So far ahead, bits are loaded into the cache. The processor does not do that beyond the end of a page.
const PREFETCH_BLOCKS: usize = 256;

#[derive(Clone)]
pub(super) struct Signs {
    rotation: Rotation,
    /// How many blocks a vector has.
    blocks: usize,
    /// The blocks of all documents.
    bits: Vec<Block>,
    sizes: Vec<Size>,
    /// For each number of differing bits, the cosine of the smallest likely angle.
    cosines: Vec<f32>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    offset: f32,
    length: f32,
}

impl Signs {
    #[expect(clippy::cast_precision_loss, reason = "the counts are small, and the results are estimates")]
    pub(super) fn new(dimensions: usize) -> Self {
        let bits = dimensions.next_multiple_of(BLOCK_BITS).max(BITS_MIN);
        let cosine = |differing: usize| {
            let share = differing as f32 / bits as f32;
            // Even if no bit differs, one might have.
            let deviation = (share * (1.0 - share) / bits as f32).sqrt() + (bits as f32).recip();
            (PI * (share - DEVIATIONS * deviation).max(0.0)).cos()
        };
        Self {
            rotation: Rotation::new(bits),
            blocks: bits / BLOCK_BITS,
            bits: Vec::new(),
            sizes: Vec::new(),
            cosines: (0..=bits).map(cosine).collect(),
        }
    }

    pub(super) fn insert(&mut self, id: DocumentId, rest: Vec<f32>, offset: f32, length: f32) {
        *entry_of(&mut self.sizes, id, Size::default()) = Size { offset, length };
        self.bits.resize(self.sizes.len() * self.blocks, Block::default());
        write_signs(&self.rotation, rest, &mut self.bits[id as usize * self.blocks..][..self.blocks]);
    }

    /// For each of these documents, its offset less the largest likely product with `wanted`.
    pub(super) fn lower_bounds(&self, wanted: Vec<f32>, ids: &[DocumentId]) -> Vec<f32> {
        let length = inner_product(&wanted, &wanted).sqrt();
        let products: Vec<f32> = self.cosines.iter().map(|cosine| cosine * length).collect();
        let mut bits = vec![Block::default(); self.blocks];
        write_signs(&self.rotation, wanted, &mut bits);
        lower_bounds(self, &bits, &products, ids)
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

/// The usual sizes get loops of their own, which the compiler unrolls.
#[multiversion(targets("x86_64+popcnt"))]
fn lower_bounds(signs: &Signs, wanted: &[Block], products: &[f32], ids: &[DocumentId]) -> Vec<f32> {
    match wanted.len() {
        2 => scan(signs, &wanted[..2], products, ids),
        3 => scan(signs, &wanted[..3], products, ids),
        4 => scan(signs, &wanted[..4], products, ids),
        6 => scan(signs, &wanted[..6], products, ids),
        _ => scan(signs, wanted, products, ids),
    }
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "it has to be compiled for the length and the processor of its caller")]
fn scan(Signs { bits, sizes, .. }: &Signs, wanted: &[Block], products: &[f32], ids: &[DocumentId]) -> Vec<f32> {
    let mut bounds = vec![0.0; ids.len()];
    for (bound, &id) in bounds.iter_mut().zip(ids) {
        let start = id as usize * wanted.len();
        prefetch(bits.as_ptr().wrapping_add(start + PREFETCH_BLOCKS).cast());
        let mut differing = 0;
        for (one, other) in bits[start..start + wanted.len()].iter().zip(wanted) {
            differing += (one[0] ^ other[0]).count_ones() + (one[1] ^ other[1]).count_ones();
        }
        let Size { offset, length } = sizes[id as usize];
        *bound = offset - length * products[differing as usize];
    }
    bounds
}
