//! Exact distances between vectors, as their bytes have them.
//!
//! The sums are taken in lanes, which the compiler turns into vector instructions. Their order is the same on every processor,
//! and so are the results.

use multiversion::multiversion;

use super::options::{Element, Metric, VectorOptions, from_bfloat16, from_float16};

const LANES: usize = 16;

/// Defines a function that adds up two terms over the pairs of elements of two vectors.
macro_rules! sums {
    ($name:ident, $float:ty, $bytes:literal, $read:expr, |$one:ident, $other:ident| $terms:expr) => {
        #[multiversion(targets("x86_64+avx2"))]
        fn $name(one: &[u8], other: &[u8]) -> [f64; 2] {
            let (one, one_rest) = one.as_chunks::<$bytes>().0.as_chunks::<LANES>();
            let (other, other_rest) = other.as_chunks::<$bytes>().0.as_chunks::<LANES>();
            let mut sums: [[$float; LANES]; 2] = [[0.0; LANES]; 2];
            let mut add = |lane: usize, one, other| {
                let ($one, $other) = (($read)(one), ($read)(other));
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

/// The function with the sums of a metric, for elements of so many bytes that are read as this float.
macro_rules! sums_of {
    ($metric:expr, $float:ty, $bytes:literal, $read:expr) => {{
        sums!(differences, $float, $bytes, $read, |one, other| [(one - other) * (one - other), 0.0]);
        sums!(products, $float, $bytes, $read, |one, other| [one * other, other * other]);
        if $metric == Metric::L2 { differences } else { products }
    }};
}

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
        let sums = match options.element {
            Element::Float32 => sums_of!(options.metric, f32, 4, f32::from_le_bytes),
            Element::Float64 => sums_of!(options.metric, f64, 8, f64::from_le_bytes),
            Element::Float16 => sums_of!(options.metric, f32, 2, from_float16),
            Element::BFloat16 => sums_of!(options.metric, f32, 2, from_bfloat16),
            Element::Int8 => sums_of!(options.metric, f32, 1, |bytes| f32::from(i8::from_le_bytes(bytes))),
            Element::Uint8 => sums_of!(options.metric, f32, 1, |bytes| f32::from(u8::from_le_bytes(bytes))),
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
