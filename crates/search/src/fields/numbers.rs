//! The numbers of a field: in their order, and by their documents.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use foldhash::HashMap;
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

    /// The documents in the order of their first numbers.
    pub(crate) fn in_order(&self) -> impl DoubleEndedIterator<Item = &(u64, DocumentId)> {
        self.ordered.iter().filter(|&&(number, id)| self.of(id).map(ordered) == Some(number))
    }

    /// The documents `within` a set that have a number in this range. It goes through the range or the set, whichever is less work.
    pub(crate) fn in_range(
        &self,
        range: &RangeInclusive<f64>,
        within: &RoaringBitmap,
        work: &mut Work<'_>,
    ) -> Result<RoaringBitmap> {
        if range.is_empty() {
            return Ok(RoaringBitmap::new());
        }
        let mut entries = self.ordered.range((ordered(*range.start()), 0)..=(ordered(*range.end()), DocumentId::MAX));
        let mut found = Vec::new();
        for _ in 0..=within.len() / (ORDERED_STEPS / DOCUMENT_STEPS) as u64 {
            work.spend(ORDERED_STEPS)?;
            match entries.next() {
                Some(&(_, id)) => found.push(id),
                None => return Ok(bitmap_of(found) & within),
            }
        }
        work.spend_each(within.len(), DOCUMENT_STEPS)?;
        let has_number = |id: &DocumentId| {
            let mut further = self.further.get(id).into_iter().flatten();
            self.of(*id).is_some_and(|first| range.contains(&first)) || further.any(|number| range.contains(number))
        };
        Ok(bitmap_of(within.iter().filter(has_number).collect()))
    }

    pub(super) fn memory(&self) -> usize {
        self.ordered.len() * NUMBER_BYTES + size_of_val(&*self.first) + self.further.len() * SEVERAL_BYTES
    }
}
