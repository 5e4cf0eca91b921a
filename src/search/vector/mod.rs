//! The vectors of a field, and the search for the nearest ones.
//!
//! The vector of a hash stays in its record. That of a JSON document is kept here, since it would have to be parsed.
//! There is no graph. A FLAT field measures each candidate. An HNSW field first estimates all distances from [`Signs`].

mod distance;
mod options;
mod rotation;
mod signs;

use std::borrow::Cow;
use std::collections::BinaryHeap;

use roaring::RoaringBitmap;

pub(super) use self::options::VectorOptions;
use self::signs::Signs;
use super::error::Result;
use super::ids::{DocumentId, entry_of, ordered};
use super::work::Work;
use crate::value::allocated;

/// Up to so many candidates are all measured.
const EXACT_CANDIDATES_MAX: u64 = 2000;
/// The signs are computed anew when a field first has so many vectors. Their mean is known well enough by then.
const SIGNED_AT: [u64; 2] = [1 << 10, 1 << 14];
/// The steps for finding a vector in memory.
const FETCH_STEPS: usize = 200;
/// While a vector is measured, the one so many places later is loaded into the cache.
const PREFETCH_DISTANCE: usize = 4;
/// Most bounds are too large, and are passed over in chunks of this length.
const CHUNK_LEN: usize = 32;

/// Where the vectors of a field are.
pub(super) trait VectorSource {
    /// Calls `act` with the vector of a document that has one.
    fn with_vector<T>(&self, id: DocumentId, act: impl FnOnce(&[u8]) -> T) -> T;

    /// Begins to load it.
    fn prefetch(&self, id: DocumentId);

    /// What orders documents at equal distances.
    fn written_at(&self, id: DocumentId) -> u64;
}

#[derive(Clone)]
pub(super) struct Vectors {
    pub(super) options: VectorOptions,
    /// The vectors of JSON documents.
    parsed: Vec<Option<Box<[u8]>>>,
    parsed_count: usize,
    signs: Option<Signs>,
    /// How many of [`SIGNED_AT`] the field has reached.
    times_signed: usize,
}

/// The search for the nearest vectors.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nearest {
    pub(super) count: usize,
    /// At least so many candidates are measured, in place of the number in the definition.
    pub(super) measured_min: Option<usize>,
}

impl Vectors {
    pub(super) fn new(options: VectorOptions) -> Self {
        Self { options, parsed: Vec::new(), parsed_count: 0, signs: None, times_signed: 0 }
    }

    /// Adds a vector, which is kept if no record holds its bytes.
    pub(super) fn insert(&mut self, id: DocumentId, vector: Cow<'_, [u8]>) {
        if let Some(signs) = &mut self.signs {
            signs.insert(&self.options, id, &vector);
        }
        if let Cow::Owned(vector) = vector {
            *entry_of(&mut self.parsed, id, None) = Some(vector.into());
            self.parsed_count += 1;
        }
    }

    pub(super) fn remove(&mut self, id: DocumentId) {
        if self.parsed.get_mut(id as usize).and_then(Option::take).is_some() {
            self.parsed_count -= 1;
        }
    }

    /// The vector of a JSON document.
    pub(super) fn parsed(&self, id: DocumentId) -> Option<&[u8]> {
        self.parsed.get(id as usize)?.as_deref()
    }

    /// Whether the field should get [new signs](Self::set_signs), now that it has so many vectors.
    pub(super) fn needs_signs(&self, count: u64) -> bool {
        self.options.graph.is_some() && SIGNED_AT.get(self.times_signed).is_some_and(|&due| count >= due)
    }

    /// The signs of the vectors of these documents, around their mean.
    pub(super) fn compute_signs(&self, source: &impl VectorSource, ids: &RoaringBitmap) -> Signs {
        let floats = |id| source.with_vector(id, |vector| self.options.floats(vector));
        let mut signs = Signs::around_mean(&self.options, ids.iter().map(floats));
        for id in ids {
            source.with_vector(id, |vector| signs.insert(&self.options, id, vector));
        }
        signs
    }

    pub(super) fn set_signs(&mut self, signs: Signs) {
        self.signs = Some(signs);
        self.times_signed += 1;
    }

    pub(super) fn distance(&self, source: &impl VectorSource, id: DocumentId, wanted: &[u8]) -> f64 {
        source.with_vector(id, |vector| distance::Target::new(&self.options, wanted).distance_to(vector))
    }

    /// Measures the distance of each of these documents, as long as `visit` returns true.
    pub(super) fn measure(
        &self,
        source: &impl VectorSource,
        (wanted, ids): (&[u8], &[DocumentId]),
        work: &mut Work<'_>,
        visit: &mut dyn FnMut(DocumentId, f64) -> bool,
    ) -> Result<()> {
        let target = distance::Target::new(&self.options, wanted);
        for (position, &id) in ids.iter().enumerate() {
            work.spend(self.measuring_steps())?;
            if let Some(&later) = ids.get(position + PREFETCH_DISTANCE) {
                source.prefetch(later);
            }
            if !visit(id, source.with_vector(id, |vector| target.distance_to(vector))) {
                break;
            }
        }
        Ok(())
    }

    /// The nearest of these documents, which all have a vector, in any order.
    pub(super) fn nearest(
        &self,
        source: &impl VectorSource,
        (wanted, candidates): (&[u8], &RoaringBitmap),
        Nearest { count, measured_min }: Nearest,
        work: &mut Work<'_>,
    ) -> Result<Vec<(DocumentId, f64)>> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut best = Best { count, heap: BinaryHeap::new() };
        let measured_min =
            measured_min.or(self.options.graph.map(|graph| graph.ef_runtime)).unwrap_or(0).max(2 * count);
        let is_large = candidates.len() > EXACT_CANDIDATES_MAX.max(2 * measured_min as u64);
        let signs = self.signs.as_ref().filter(|_| is_large);
        work.spend_each(candidates.len(), signs.map_or_else(|| self.measuring_steps(), Signs::steps))?;
        let mut ids = Vec::with_capacity(usize::try_from(candidates.len()).unwrap_or_default());
        let mut ranges = candidates.iter();
        while let Some(range) = ranges.next_range() {
            ids.extend(range);
        }
        let Some(signs) = signs else {
            self.measure(source, (wanted, &ids), work, &mut |id, distance| best.offer(source, id, distance))?;
            return Ok(best.into_vec());
        };
        let bounds = signs.lower_bounds(&self.options, wanted, &ids);
        // The most promising candidates show how near the others have to be.
        let first_bound = smallest_bound(&bounds, measured_min);
        let (first, _) = sorted_between(&ids, &bounds, f32::NEG_INFINITY, first_bound);
        self.measure(source, (wanted, &first), work, &mut |id, distance| best.offer(source, id, distance))?;
        #[expect(clippy::cast_possible_truncation, reason = "the bounds are no more precise")]
        let (further, bounds) = sorted_between(&ids, &bounds, first_bound, best.farthest() as f32);
        let mut next_bounds = bounds.into_iter().skip(1);
        self.measure(source, (wanted, &further), work, &mut |id, distance| {
            best.offer(source, id, distance)
                && next_bounds.next().is_some_and(|next| f64::from(next) <= best.farthest())
        })?;
        Ok(best.into_vec())
    }

    fn measuring_steps(&self) -> usize {
        FETCH_STEPS + self.options.byte_len() / 8
    }

    pub(super) fn memory(&self) -> usize {
        let parsed = size_of_val(&*self.parsed) + self.parsed_count * allocated(self.options.byte_len());
        parsed + self.signs.as_ref().map_or(0, Signs::memory)
    }
}

/// The nearest documents so far.
struct Best {
    count: usize,
    /// The ordered distance, the time of the write, the document, and the bits of the distance.
    heap: BinaryHeap<(u64, u64, DocumentId, u64)>,
}

impl Best {
    /// Returns true, so that measuring goes on.
    fn offer(&mut self, source: &impl VectorSource, id: DocumentId, distance: f64) -> bool {
        if distance <= self.farthest() {
            self.heap.push((ordered(distance), source.written_at(id), id, distance.to_bits()));
            if self.heap.len() > self.count {
                self.heap.pop();
            }
        }
        true
    }

    /// The distance beyond which no document is wanted.
    fn farthest(&self) -> f64 {
        let last = self.heap.peek().filter(|_| self.heap.len() == self.count);
        last.map_or(f64::INFINITY, |&(.., bits)| f64::from_bits(bits))
    }

    fn into_vec(self) -> Vec<(DocumentId, f64)> {
        self.heap.into_iter().map(|(_, _, id, bits)| (id, f64::from_bits(bits))).collect()
    }
}

/// The largest of the `count` smallest bounds. There are at least so many.
fn smallest_bound(bounds: &[f32], count: usize) -> f32 {
    let mut limit = f32::INFINITY;
    let mut kept = Vec::with_capacity(2 * count);
    let narrow = |kept: &mut Vec<f32>| {
        let largest = *kept.select_nth_unstable_by(count - 1, f32::total_cmp).1;
        kept.truncate(count);
        largest
    };
    for chunk in bounds.chunks(CHUNK_LEN) {
        if has_any_up_to(chunk, limit) {
            kept.extend(chunk.iter().filter(|&&bound| bound <= limit));
            if kept.len() >= 2 * count {
                limit = narrow(&mut kept);
            }
        }
    }
    narrow(&mut kept)
}

/// The documents whose bounds are above `low` and up to `high`, and these bounds, the smallest first.
fn sorted_between(ids: &[DocumentId], bounds: &[f32], low: f32, high: f32) -> (Vec<DocumentId>, Vec<f32>) {
    let mut found = Vec::new();
    for (ids, bounds) in ids.chunks(CHUNK_LEN).zip(bounds.chunks(CHUNK_LEN)) {
        if has_any_up_to(bounds, high) {
            let pairs = ids.iter().copied().zip(bounds.iter().copied());
            found.extend(pairs.filter(|&(_, bound)| bound <= high && bound > low));
        }
    }
    found.sort_unstable_by(|one, other| one.1.total_cmp(&other.1));
    found.into_iter().unzip()
}

/// It does not stop at the first, so that it compares several at once.
fn has_any_up_to(bounds: &[f32], limit: f32) -> bool {
    bounds.iter().map(|&bound| u32::from(bound <= limit)).sum::<u32>() > 0
}
