//! Exact distances between vectors, as their bytes have them.
//!
//! The sums are taken in lanes, which the compiler turns into vector instructions. Their order is the same on every processor,
//! and so are the results.

use multiversion::multiversion;

use super::options::{Element, Metric, VectorOptions};

const LANES: usize = 16;

/// Defines a function that adds up two terms over the pairs of elements of two vectors.
macro_rules! sums {
    ($name:ident, $float:ty, |$one:ident, $other:ident| $terms:expr) => {
        #[multiversion(targets("x86_64+avx2"))]
        fn $name(one: &[u8], other: &[u8]) -> [f64; 2] {
            let (one, one_rest) = one.as_chunks::<{ size_of::<$float>() }>().0.as_chunks::<LANES>();
            let (other, other_rest) = other.as_chunks::<{ size_of::<$float>() }>().0.as_chunks::<LANES>();
            let mut sums: [[$float; LANES]; 2] = [[0.0; LANES]; 2];
            let mut add = |lane: usize, one, other| {
                let ($one, $other) = (<$float>::from_le_bytes(one), <$float>::from_le_bytes(other));
                let terms: [$float; 2] = $terms;
                sums[0][lane] += terms[0];
                sums[1][lane] += terms[1];
            };
            for (one, other) in one.iter().zip(other) {
                for lane in 0..LANES {
                    add(lane, one[lane], other[lane]);
                }
            }
            for (lane, (&one, &other)) in one_rest.iter().zip(other_rest).enumerate() {
                add(lane, one, other);
            }
            sums.map(|lanes| lanes.into_iter().sum::<$float>().into())
        }
    };
}

sums!(differences_32, f32, |one, other| [(one - other) * (one - other), 0.0]);
sums!(differences_64, f64, |one, other| [(one - other) * (one - other), 0.0]);
sums!(products_32, f32, |one, other| [one * other, other * other]);
sums!(products_64, f64, |one, other| [one * other, other * other]);

/// A vector from which distances are measured.
pub(super) struct Target<'a> {
    vector: &'a [u8],
    metric: Metric,
    sums: fn(&[u8], &[u8]) -> [f64; 2],
    /// The square of its length, for the cosine.
    square: f64,
}

impl<'a> Target<'a> {
    pub(super) fn new(options: &VectorOptions, vector: &'a [u8]) -> Self {
        let sums = match (options.metric, options.element) {
            (Metric::L2, Element::Float32) => differences_32,
            (Metric::L2, Element::Float64) => differences_64,
            (_, Element::Float32) => products_32,
            (_, Element::Float64) => products_64,
        };
        Self { vector, metric: options.metric, sums, square: sums(vector, vector)[1] }
    }

    /// The distance of the nearest of these vectors, which stand one after the other.
    pub(super) fn distance_to(&self, others: &[u8]) -> f64 {
        others.chunks(self.vector.len()).map(|other| self.distance_to_one(other)).fold(f64::INFINITY, f64::min)
    }

    /// A vector of the length 0 has the cosine 0 with every other. What is no number counts as infinitely far.
    fn distance_to_one(&self, other: &[u8]) -> f64 {
        let [sum, square] = (self.sums)(self.vector, other);
        let distance = match self.metric {
            Metric::L2 => sum,
            Metric::InnerProduct => 1.0 - sum,
            Metric::Cosine if self.square == 0.0 || square == 0.0 => 1.0,
            Metric::Cosine => 1.0 - (sum / (self.square * square).sqrt()).clamp(-1.0, 1.0),
        };
        if distance.is_nan() { f64::INFINITY } else { distance }
    }
}
