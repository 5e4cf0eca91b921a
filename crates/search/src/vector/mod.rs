//! The vectors of a field, and the search for the nearest ones.
//!
//! The vector of a hash stays in its record. That of a JSON document is kept here, since it would have to be parsed.
//! There is no graph. A search bounds all distances by [`Sketches`], and measures the vectors that may be near.

mod distance;
mod levels;
mod options;
mod rotation;
mod signs;
mod sketches;

use std::borrow::Cow;
use std::collections::BinaryHeap;

use roaring::RoaringBitmap;

pub(super) use self::options::{Metric, VectorOptions};
use ringkv_base::value::allocated;

use self::sketches::Sketches;
use super::error::Result;
use super::ids::{DocumentId, entry_of, ordered};
use super::work::Work;

/// Up to so many candidates are all measured.
const EXACT_CANDIDATES_MAX: u64 = 2000;
/// The sketches are computed anew when a field first has so many vectors. Their mean is known well enough by then.
const SKETCHED_AT: [u64; 2] = [1 << 10, 1 << 14];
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
    parsed_bytes: usize,
    sketches: Option<Box<Sketches>>,
    /// How many of [`SKETCHED_AT`] the field has reached.
    times_sketched: usize,
}

/// The search for the nearest vectors.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nearest {
    pub(super) count: usize,
    /// At least so many candidates are measured, in place of the number in the definition.
    pub(super) measured_min: Option<usize>,
}

impl Nearest {
    /// With so many measured candidates, a search is exact.
    pub(super) const ALL: usize = u32::MAX as usize;
}

impl Vectors {
    pub(super) fn new(options: VectorOptions) -> Self {
        Self { options, parsed: Vec::new(), parsed_bytes: 0, sketches: None, times_sketched: 0 }
    }

    /// Adds a vector, which is kept if no record holds its bytes.
    pub(super) fn insert(&mut self, id: DocumentId, vector: Cow<'_, [u8]>) {
        if let Some(sketches) = &mut self.sketches {
            sketches.insert(&self.options, id, &vector);
        }
        if let Cow::Owned(vector) = vector {
            self.parsed_bytes += allocated(vector.len());
            *entry_of(&mut self.parsed, id, None) = Some(vector.into());
        }
    }

    pub(super) fn remove(&mut self, id: DocumentId) {
        if let Some(vector) = self.parsed.get_mut(id as usize).and_then(Option::take) {
            self.parsed_bytes -= allocated(vector.len());
        }
    }

    /// The vector of a JSON document.
    pub(super) fn parsed(&self, id: DocumentId) -> Option<&[u8]> {
        self.parsed.get(id as usize)?.as_deref()
    }

    /// Whether a field with so many vectors may need [new sketches](Self::set_sketches) after so many `more` were added.
    /// Their mean is checked whenever a third of them is new, so all sketches together cost four times as much as the first at most.
    pub(super) fn may_need_sketches(&self, count: u64, more: u64) -> bool {
        self.has_grown_to(count + more)
            || self.sketches.as_deref().is_some_and(|sketches| {
                sketches.recent_count() + more >= SKETCHED_AT[0].max(count.saturating_sub(more) / 3)
            })
    }

    /// Whether it does need them now.
    pub(super) fn needs_sketches(&mut self, count: u64) -> bool {
        let has_grown = self.has_grown_to(count);
        self.times_sketched += usize::from(has_grown);
        has_grown || self.may_need_sketches(count, 0) && self.sketches.as_deref_mut().is_some_and(Sketches::take_drift)
    }

    fn has_grown_to(&self, count: u64) -> bool {
        SKETCHED_AT.get(self.times_sketched).is_some_and(|&due| count >= due)
    }

    /// The sketches of the vectors of these documents, around their mean.
    pub(super) fn compute_sketches(&self, source: &impl VectorSource, ids: &RoaringBitmap) -> Sketches {
        let floats = |id| source.with_vector(id, |vector| self.options.floats(vector));
        let mut sketches = Sketches::around_mean(&self.options, ids.iter().map(floats));
        for id in ids {
            source.with_vector(id, |vector| sketches.insert(&self.options, id, vector));
        }
        sketches
    }

    pub(super) fn set_sketches(&mut self, sketches: Sketches) {
        self.sketches.insert(sketches.into()).take_drift();
    }

    pub(super) fn distance(&self, source: &impl VectorSource, id: DocumentId, wanted: &[u8]) -> f64 {
        source.with_vector(id, |vector| distance::Target::new(&self.options, wanted).distance_to(vector))
    }

    /// Measures the distance of each of these documents, as long as `visit` returns true.
    fn measure(
        &self,
        source: &impl VectorSource,
        (wanted, ids): (&[u8], &[DocumentId]),
        work: &mut Work<'_>,
        visit: &mut dyn FnMut(DocumentId, f64) -> bool,
    ) -> Result<()> {
        let target = distance::Target::new(&self.options, wanted);
        for (position, &id) in ids.iter().enumerate() {
            work.spend(
                self.parsed(id)
                    .map_or_else(|| self.measuring_steps(), |all| FETCH_STEPS + self.options.steps_for(all.len())),
            )?;
            if let Some(&later) = ids.get(position + PREFETCH_DISTANCE) {
                source.prefetch(later);
            }
            if !visit(id, source.with_vector(id, |vector| target.distance_to(vector))) {
                break;
            }
        }
        Ok(())
    }

    /// Those of these documents that are within a distance, in order.
    pub(super) fn within(
        &self,
        source: &impl VectorSource,
        (wanted, candidates): (&[u8], &RoaringBitmap),
        distance: f64,
        work: &mut Work<'_>,
    ) -> Result<Vec<DocumentId>> {
        let sketches = self.sketches.as_deref();
        work.spend_on_scan(
            candidates.len(),
            sketches.map_or_else(|| self.measuring_steps(), |sketches| sketches.steps(true)),
        )?;
        let mut ids = ids_of(candidates);
        if let Some(sketches) = sketches {
            let mut bounds = sketches.lower_bounds(&self.options, wanted, &ids, true).into_iter();
            ids.retain(|_| bounds.next().is_some_and(|bound| may_be_within(bound, distance)));
        }
        let mut found = Vec::new();
        self.measure(source, (wanted, &ids), work, &mut |id, measured| {
            found.extend((measured <= distance).then_some(id));
            true
        })?;
        Ok(found)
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
        let sketches = self.sketches.as_deref().filter(|_| is_large);
        work.spend_on_scan(
            candidates.len(),
            sketches.map_or_else(|| self.measuring_steps(), |sketches| sketches.steps(false)),
        )?;
        let ids = ids_of(candidates);
        let Some(sketches) = sketches else {
            self.measure(source, (wanted, &ids), work, &mut |id, distance| best.offer(source, id, distance))?;
            return Ok(best.into_vec());
        };
        let bounds = sketches.lower_bounds(&self.options, wanted, &ids, false);
        // The most promising candidates show how near the others have to be.
        let first_bound = smallest_bound(&bounds, measured_min);
        let (first, _) = sorted_between(&ids, &bounds, f32::NEG_INFINITY, first_bound);
        self.measure(source, (wanted, &first), work, &mut |id, distance| best.offer(source, id, distance))?;
        #[expect(clippy::cast_possible_truncation, reason = "the bounds are no more precise")]
        let (further, bounds) = sorted_between(&ids, &bounds, first_bound, best.farthest() as f32);
        let mut next_bounds = bounds.into_iter().skip(1);
        self.measure(source, (wanted, &further), work, &mut |id, distance| {
            best.offer(source, id, distance)
                && next_bounds.next().is_some_and(|next| may_be_within(next, best.farthest()))
        })?;
        Ok(best.into_vec())
    }

    fn measuring_steps(&self) -> usize {
        FETCH_STEPS + self.options.steps_for(self.options.byte_len())
    }

    pub(super) fn memory(&self) -> usize {
        let parsed = size_of_val(&*self.parsed) + self.parsed_bytes;
        parsed + self.sketches.as_deref().map_or(0, Sketches::memory)
    }
}

fn ids_of(documents: &RoaringBitmap) -> Vec<DocumentId> {
    let mut ids = Vec::with_capacity(usize::try_from(documents.len()).unwrap_or_default());
    let mut ranges = documents.iter();
    while let Some(range) = ranges.next_range() {
        ids.extend(range);
    }
    ids
}

fn may_be_within(bound: f32, distance: f64) -> bool {
    f64::from(bound) <= distance.max(f32::MIN.into())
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
        if may_have_any_up_to(chunk, limit) {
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
        if may_have_any_up_to(bounds, high) {
            let pairs = ids.iter().copied().zip(bounds.iter().copied());
            found.extend(pairs.filter(|&(_, bound)| bound <= high && bound > low));
        }
    }
    found.sort_unstable_by(|one, other| one.1.total_cmp(&other.1));
    found.into_iter().unzip()
}

/// It does not stop at the first, so that it compares several at once. The last chunk, which is shorter, is always looked at.
#[expect(clippy::needless_bitwise_bool, reason = "a branch for each bound would be slower")]
fn may_have_any_up_to(bounds: &[f32], limit: f32) -> bool {
    let whole = <&[f32; CHUNK_LEN]>::try_from(bounds);
    whole.ok().is_none_or(|bounds| bounds.iter().fold(false, |has_any, &bound| has_any | (bound <= limit)))
}
