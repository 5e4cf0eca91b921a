//! The first steps of an aggregation, which a searcher takes while it reads: those on single rows, and then a GROUPBY, or a limit
//! with or without a SORTBY. So its memory follows the result, and not the number of matches.

use ringkv_base::util::sort;

use super::grouping::{Grouping, Reduced};
use super::{Pipeline, Step, apply, compare, functions, rows_needed_by};
use crate::error::Result;
use crate::ids::DocumentId;
use crate::rows::{Row, RowBytes, Rows};
use crate::work::{SORTING_STEPS, Work};

/// What these steps have left of the documents so far.
pub(crate) struct Reduction<'a> {
    steps: &'a [Step],
    grouping: Option<Grouping<'a>>,
    /// Without a grouping, so many rows are needed that come first in this order.
    needed: usize,
    order: &'a [(usize, bool)],
    kept: Vec<(DocumentId, Row)>,
    /// Whether the first `needed` rows are sorted, so that none behind the last of them is needed.
    is_full: bool,
    total: u64,
    bytes: RowBytes,
}

impl<'a> Reduction<'a> {
    pub(crate) fn new(pipeline: &'a Pipeline) -> Self {
        let (steps, rest) = pipeline.steps.split_at(pipeline.steps_of_rows());
        let (order, rest) =
            if let [Step::Sort(order), rest @ ..] = rest { (&order[..], rest) } else { (&[][..], rest) };
        let (grouping, needed) = (pipeline.first_grouping(), rows_needed_by(rest));
        Self { steps, grouping, needed, order, kept: Vec::new(), is_full: false, total: 0, bytes: RowBytes::default() }
    }

    /// Takes the row of a document that was written after all earlier ones.
    pub(crate) fn add(&mut self, id: DocumentId, mut row: Row, work: &mut Work<'_>) -> Result<()> {
        let mut computed = 0;
        let mut passes = true;
        for step in self.steps {
            if let Step::Apply(expression, column) = step {
                let bytes = apply(expression, *column, &mut row, work)?;
                computed += bytes;
                self.bytes.add(bytes)?;
            } else if let Step::Filter(expression) = step
                && !functions::is_true(&expression.evaluate(&row.cells, work)?)
            {
                passes = false;
                break;
            }
        }
        self.bytes.remove(computed);
        match &mut self.grouping {
            _ if !passes => Ok(()),
            Some(grouping) => grouping.add(&row, work),
            None => self.keep(id, row, work),
        }
    }

    fn keep(&mut self, id: DocumentId, row: Row, work: &mut Work<'_>) -> Result<()> {
        self.total += 1;
        if self.needed == 0 || self.is_full && compare(&row, &self.kept[self.needed - 1].1, self.order).is_ge() {
            return Ok(());
        }
        self.bytes.add(row.byte_len())?;
        self.kept.push((id, row));
        if self.kept.len() / 2 >= self.needed { self.drop_needless(work) } else { Ok(()) }
    }

    fn drop_needless(&mut self, work: &mut Work<'_>) -> Result<()> {
        if self.kept.len() > self.needed {
            work.spend(SORTING_STEPS * self.kept.len() * self.order.len())?;
            sort::by(&mut self.kept, |one, other| compare(&one.1, &other.1, self.order));
            self.bytes.remove(self.kept.drain(self.needed..).map(|(_, row)| row.byte_len()).sum());
            self.is_full = true;
        }
        Ok(())
    }

    /// What is left, and the documents of its rows unless these are groups.
    pub(crate) fn finish(mut self, work: &mut Work<'_>) -> Result<(Reduced, Vec<DocumentId>)> {
        self.drop_needless(work)?;
        let (ids, rows) = self.kept.into_iter().unzip();
        let ungrouped = Reduced { rows: Rows { total: self.total, rows }, partials: Vec::new() };
        Ok((self.grouping.map_or(ungrouped, Grouping::into_reduced), ids))
    }
}
