//! The numbers of a field: in their order, and by their documents.

use std::collections::{BTreeSet, btree_set};
use std::ops::RangeInclusive;

use foldhash::HashMap;
use multiversion::multiversion;
use roaring::RoaringBitmap;

use crate::error::Result;
use crate::ids::{DocumentId, bitmap_of, entry_of, ordered};
use crate::work::Work;

/// About what a number takes in the ordered set, and what it takes to have several in one document.
const NUMBER_BYTES: usize = 28;
const SEVERAL_BYTES: usize = 64;
/// The steps for a number in the ordered set, and for the number of one document.
const ORDERED_STEPS: usize = 40;
const DOCUMENT_STEPS: usize = 10;
/// The steps for each number in a pass over all documents.
const PASS_STEPS: usize = 1;

#[derive(Clone, Default)]
pub(crate) struct Numbers {
    ordered: BTreeSet<(u64, DocumentId)>,
    /// The first number of each document, or NaN.
    first: Vec<f64>,
    /// The further numbers of those that have any.
    further: HashMap<DocumentId, Box<[f64]>>,
}

impl Numbers {
    pub(super) fn insert(&mut self, id: DocumentId, numbers: &[f64]) {
        let Some((&first, further)) = numbers.split_first() else { return };
        self.ordered.extend(numbers.iter().map(|&number| (ordered(number), id)));
        *entry_of(&mut self.first, id, f64::NAN) = first;
        if !further.is_empty() {
            self.further.insert(id, further.into());
        }
    }

    pub(super) fn remove(&mut self, id: DocumentId, numbers: &[f64]) {
        for &number in numbers {
            self.ordered.remove(&(ordered(number), id));
        }
        *entry_of(&mut self.first, id, f64::NAN) = f64::NAN;
        self.further.remove(&id);
    }

    /// The first number of a document.
    pub(crate) fn of(&self, id: DocumentId) -> Option<f64> {
        self.first.get(id as usize).copied().filter(|number| !number.is_nan())
    }

    /// The documents in the order of their first numbers. Those that have no number in `range` may be left out.
    pub(crate) fn in_order(
        &self,
        range: Option<&RangeInclusive<f64>>,
    ) -> impl DoubleEndedIterator<Item = &(u64, DocumentId)> {
        // A document may be in the range by another number than its first.
        let entries = match range.filter(|range| !range.is_empty() && self.further.is_empty()) {
            Some(range) => self.entries_in(range),
            None => self.ordered.range(..),
        };
        entries.filter(|&&(number, id)| self.of(id).map(ordered) == Some(number))
    }

    /// The documents `within` a set that have a number in this range. It goes through the range, the set or all numbers,
    /// whichever is least work.
    pub(crate) fn in_range(
        &self,
        range: &RangeInclusive<f64>,
        within: &RoaringBitmap,
        work: &mut Work<'_>,
    ) -> Result<RoaringBitmap> {
        if range.is_empty() {
            return Ok(RoaringBitmap::new());
        }
        let steps_for_set = usize::try_from(within.len()).unwrap_or(usize::MAX).saturating_mul(DOCUMENT_STEPS);
        let steps_for_all = self.first.len() * PASS_STEPS + self.further.len() * ORDERED_STEPS;
        let steps = steps_for_set.min(steps_for_all);
        let mut entries = self.entries_in(range);
        let mut found = Vec::new();
        for _ in 0..=steps / ORDERED_STEPS {
            work.spend(ORDERED_STEPS)?;
            match entries.next() {
                Some(&(_, id)) => found.push(id),
                None => return Ok(bitmap_of(found) & within),
            }
        }
        work.spend(steps)?;
        if steps_for_all < steps_for_set {
            return Ok(self.all_in_range(range) & within);
        }
        let has_number = |id: &DocumentId| {
            let mut further = self.further.get(id).into_iter().flatten();
            self.of(*id).is_some_and(|first| range.contains(&first)) || further.any(|number| range.contains(number))
        };
        Ok(bitmap_of(within.iter().filter(has_number).collect()))
    }

    /// The entries of the ordered set in a range that is not empty.
    fn entries_in(&self, range: &RangeInclusive<f64>) -> btree_set::Range<'_, (u64, DocumentId)> {
        self.ordered.range((ordered(*range.start()), 0)..=(ordered(*range.end()), DocumentId::MAX))
    }

    /// All documents that have a number in this range, by one pass over the numbers.
    fn all_in_range(&self, range: &RangeInclusive<f64>) -> RoaringBitmap {
        let mut found = RoaringBitmap::from_lsb0_bytes(0, &bits_in_range(&self.first, *range.start(), *range.end()));
        for (&id, further) in &self.further {
            if further.iter().any(|number| range.contains(number)) {
                found.insert(id);
            }
        }
        found
    }

    pub(super) fn memory(&self) -> usize {
        self.ordered.len() * NUMBER_BYTES + size_of_val(&*self.first) + self.further.len() * SEVERAL_BYTES
    }
}

/// A bit for each number, least significant first: whether it is from `low` to `high`.
#[multiversion(targets("x86_64+avx2"))]
fn bits_in_range(numbers: &[f64], low: f64, high: f64) -> Vec<u8> {
    // Without a branch, the processor compares several numbers at once.
    let bit_of = |number: f64| u64::from(low <= number) & u64::from(number <= high);
    let word_of =
        |numbers: &[f64]| numbers.iter().enumerate().fold(0, |word, (at, &number)| word | bit_of(number) << at);
    let (chunks, rest) = numbers.as_chunks::<{ u64::BITS as usize }>();
    let mut bits = Vec::with_capacity((chunks.len() + 1) * size_of::<u64>());
    for chunk in chunks {
        bits.extend(u64::to_le_bytes(word_of(chunk)));
    }
    bits.extend(u64::to_le_bytes(word_of(rest)));
    bits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_pass_and_the_order_find_the_documents_of_a_range(
            documents in prop::collection::vec(prop::collection::vec(-9..9_i8, 0..3), 0..200),
            numbers_max in 1..3_usize,
            (low, high) in (-9..9_i8, -9..9_i8),
        ) {
            let range = f64::from(low)..=f64::from(high);
            let (mut numbers, mut expected) = (Numbers::default(), RoaringBitmap::new());
            for (id, document) in (0..).zip(documents) {
                let own: Vec<f64> = document.into_iter().take(numbers_max).map(f64::from).collect();
                numbers.insert(id, &own);
                expected.extend(own.iter().any(|number| range.contains(number)).then_some(id));
            }
            prop_assert_eq!(&numbers.all_in_range(&range), &expected);
            let order = |range| numbers.in_order(range).filter(|(_, id)| expected.contains(*id)).collect::<Vec<_>>();
            prop_assert_eq!(order(Some(&range)), order(None));
        }
    }
}
