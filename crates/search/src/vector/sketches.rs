//! A short *sketch* of each vector, which gives a lower bound of its distance from another one.
//!
//! The sketches lie side by side, while each vector lies in its own record. A search goes through the sketches, and measures only the
//! vectors whose bounds are within the distance of the neighbours found. So data that suit the sketches badly cost time, and no recall.
//!
//! The mean is taken from all vectors. With each metric, the distance of two is then the sum of their *offsets*, less the product of
//! their *rests*. [`Signs`] and [`Levels`] bound that product.

use super::levels::Levels;
use super::options::{Metric, VectorOptions};
use super::rotation::inner_product;
use super::signs::Signs;
use crate::ids::DocumentId;

#[derive(Clone)]
pub(crate) struct Sketches {
    mean: Vec<f32>,
    mean_length: f32,
    /// Their bounds never fail.
    levels: Levels,
    /// For the neighbours in an HNSW field. Their bounds seldom fail.
    signs: Option<Signs>,
    recent: Recent,
}

/// The rests of the vectors that were added lately: their number, their sum, and that of their squares.
#[derive(Clone, Default)]
struct Recent {
    count: u64,
    sum: Vec<f32>,
    squares: f32,
}

impl Sketches {
    /// Sketches around the mean of these vectors, of which none is added.
    #[expect(clippy::cast_precision_loss, reason = "the counts are small, and any mean will do")]
    pub(super) fn around_mean(options: &VectorOptions, vectors: impl Iterator<Item = Vec<f32>>) -> Self {
        let mut mean = vec![0.0; options.dimensions];
        for (before, vector) in vectors.filter(|vector| inner_product(vector, vector).is_finite()).enumerate() {
            let share = ((before + 1) as f32).recip();
            mean.iter_mut().zip(vector).for_each(|(mean, element)| *mean += (element - *mean) * share);
        }
        let (levels, signs) = (Levels::new(options.dimensions), options.graph.map(|_| Signs::new(options.dimensions)));
        Self { mean_length: inner_product(&mean, &mean).sqrt(), mean, levels, signs, recent: Recent::default() }
    }

    /// How many vectors were added since [`Self::take_drift`].
    pub(super) fn recent_count(&self) -> u64 {
        self.recent.count
    }

    /// Whether these lie around another mean, so that their sketches tell them apart badly.
    #[expect(clippy::cast_precision_loss, reason = "it is an estimate")]
    pub(super) fn take_drift(&mut self) -> bool {
        /// The share of the mean square of the rests that is common to all of them.
        const DRIFT_MAX: f32 = 0.1;
        let Recent { count, sum, squares } = std::mem::take(&mut self.recent);
        inner_product(&sum, &sum) > DRIFT_MAX * squares * count as f32
    }

    pub(super) fn insert(&mut self, options: &VectorOptions, id: DocumentId, vector: &[u8]) {
        let rest = self.less_mean(options.floats(vector));
        let square = inner_product(&rest, &rest);
        let offset = match options.metric {
            Metric::L2 => square,
            Metric::Cosine => square / 2.0,
            Metric::InnerProduct => -inner_product(&rest, &self.mean),
        };
        let rounding = self.rounding(options, square);
        if square.is_finite() {
            self.recent.count += 1;
            self.recent.squares += square;
            self.recent.sum.resize(rest.len(), 0.0);
            self.recent.sum.iter_mut().zip(&rest).for_each(|(sum, element)| *sum += element);
        }
        if let Some(signs) = &mut self.signs {
            signs.insert(id, rest.clone(), offset, square.sqrt());
        }
        self.levels.insert(id, rest, offset - rounding);
    }

    /// The lower bound of the distance of each of these documents. None is infinite, or no number.
    pub(super) fn lower_bounds(
        &self,
        options: &VectorOptions,
        wanted: &[u8],
        ids: &[DocumentId],
        is_exact: bool,
    ) -> Vec<f32> {
        let wanted = options.floats(wanted);
        let toward_mean = inner_product(&wanted, &self.mean);
        let mut rest = self.less_mean(wanted);
        let square = inner_product(&rest, &rest);
        let (offset, factor) = match options.metric {
            Metric::L2 => (square, 2.0),
            Metric::Cosine => (square / 2.0, 1.0),
            Metric::InnerProduct => (1.0 - toward_mean, 1.0),
        };
        for element in &mut rest {
            *element *= factor;
        }
        let (mut bounds, offset) = match self.signs.as_ref().filter(|_| !is_exact) {
            Some(signs) => (signs.lower_bounds(rest, ids), offset),
            None => (self.levels.lower_bounds(rest, ids), offset - self.rounding(options, square)),
        };
        for bound in &mut bounds {
            // A vector without a bound is always measured.
            *bound = if (*bound + offset).is_finite() { *bound + offset } else { f32::MIN };
        }
        bounds
    }

    /// A vector's part of what rounding can add to a bound or take from a measured distance. `square` is that of the length of its rest.
    #[expect(clippy::cast_precision_loss, reason = "there are 32,768 dimensions at most")]
    fn rounding(&self, options: &VectorOptions, square: f32) -> f32 {
        /// Products below this may be lost altogether.
        const UNDERFLOW: f32 = 1e-30;
        let constant = if options.metric == Metric::L2 { 0.0 } else { 1.0 };
        let magnitude = (square.sqrt() + self.mean_length).powi(2) + constant;
        (options.dimensions + 64) as f32 * magnitude * f32::EPSILON + UNDERFLOW
    }

    fn less_mean(&self, mut vector: Vec<f32>) -> Vec<f32> {
        vector.iter_mut().zip(&self.mean).for_each(|(element, mean)| *element -= mean);
        vector
    }

    /// The steps for the bound of one document.
    pub(super) fn steps(&self, is_exact: bool) -> usize {
        2 + self.mean.len() / if is_exact || self.signs.is_none() { 24 } else { 128 }
    }

    pub(super) fn memory(&self) -> usize {
        self.levels.memory() + self.signs.as_ref().map_or(0, Signs::memory)
    }
}
