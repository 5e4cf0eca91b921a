//! A fixed rotation that looks random: signs are flipped, and the Hadamard transform mixes all elements, twice over.
//!
//! After it each element says as much about a vector as any other, however few of them the vector had used.

use multiversion::multiversion;

const ROUNDS: usize = 2;
const LANES: usize = 8;

#[derive(Clone)]
pub(super) struct Rotation {
    /// The factors 1 and -1, for one round after the other.
    flips: Vec<f32>,
}

impl Rotation {
    /// A rotation of vectors with at least so many elements.
    pub(super) fn new(len: usize) -> Self {
        let mut random = fastrand::Rng::with_seed(0);
        let count = ROUNDS * len.next_power_of_two().max(LANES);
        Self { flips: (0..count).map(|_| if random.bool() { 1.0 } else { -1.0 }).collect() }
    }

    /// Fills a vector with zeros and rotates it. Its length changes by a constant factor.
    pub(super) fn apply(&self, vector: &mut Vec<f32>) {
        vector.resize(self.flips.len() / ROUNDS, 0.0);
        for flips in self.flips.chunks_exact(vector.len()) {
            transform(vector, flips);
        }
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn transform(vector: &mut [f32], flips: &[f32]) {
    let blocks = vector.as_chunks_mut::<LANES>().0;
    for (block, flips) in blocks.iter_mut().zip(flips.as_chunks::<LANES>().0) {
        let mut mixed: [f32; LANES] = std::array::from_fn(|lane| block[lane] * flips[lane]);
        for gap in [1, 2, 4] {
            mixed = std::array::from_fn(|lane| {
                mixed[lane ^ gap] + if lane & gap == 0 { mixed[lane] } else { -mixed[lane] }
            });
        }
        *block = mixed;
    }
    let mut gap = 1;
    while gap < blocks.len() {
        for pair in blocks.chunks_exact_mut(2 * gap) {
            let (low, high) = pair.split_at_mut(gap);
            for (low, high) in low.iter_mut().zip(high) {
                (*low, *high) = (
                    std::array::from_fn(|lane| low[lane] + high[lane]),
                    std::array::from_fn(|lane| low[lane] - high[lane]),
                );
            }
        }
        gap *= 2;
    }
}

pub(super) fn inner_product(one: &[f32], other: &[f32]) -> f32 {
    let ((one, one_rest), (other, other_rest)) = (one.as_chunks::<LANES>(), other.as_chunks::<LANES>());
    let mut sums = [0.0; LANES];
    for (one, other) in one.iter().zip(other) {
        sums = std::array::from_fn(|lane| sums[lane] + one[lane] * other[lane]);
    }
    sums.into_iter().chain(one_rest.iter().zip(other_rest).map(|(one, other)| one * other)).sum()
}
