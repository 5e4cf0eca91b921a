//! The FILTER of FT.CREATE: which of the documents with its prefixes an index has.

use std::cell::Cell as Counter;

use ringkv_base::database::name_of;

use super::aggregate::{Expression, is_true};
use super::cell::Cell;
use super::columns::{Columns, Names, Source};
use super::definition::Definition;
use super::document::{Document, Form};
use super::document_cells::document_cell;
use super::error::{Result, not_offered};
use super::query::Query;
use super::work::Work;

/// A document may take so many half milliseconds of work, and as many again for each of these bytes. All nodes count the same.
const CHECKS_MAX: usize = 8;
const BYTES_PER_CHECKS: usize = 512 << 10;

/// The parsed FILTER of an index.
#[derive(Debug)]
pub struct DocumentFilter {
    expression: Expression,
    sources: Vec<Source>,
}

impl DocumentFilter {
    /// The filter of a definition, if it has one.
    ///
    /// # Errors
    /// Its expression is malformed, or has a function that is not offered here.
    pub fn of(definition: &Definition) -> Result<Option<Self>> {
        let Some(text) = &definition.filter else { return Ok(None) };
        let names = Names { definition, query: &Query::all(), has_score: false };
        let mut columns = Columns::default();
        let expression = Expression::parse(text, &mut |name| columns.add(name, names.typed(names.any(name)?)))?;
        if expression.may_grow() {
            // Whether they get their memory would differ from node to node.
            return not_offered("the functions format, split and timefmt in the FILTER of an index");
        }
        Ok(Some(Self { expression, sources: columns.sources }))
    }

    /// Whether the index has a document. Fails if finding that out takes too much work.
    pub(super) fn admits(&self, definition: &Definition, key: &[u8], document: &Document<'_>) -> Result<bool> {
        let checks_left = Counter::new(CHECKS_MAX * (1 + document.byte_len() / BYTES_PER_CHECKS));
        let may_go_on = || checks_left.replace(checks_left.get().saturating_sub(1)) > 0;
        let work = &mut Work::new(&may_go_on);
        let mut cells = Vec::with_capacity(self.sources.len());
        for source in &self.sources {
            let cell = document_cell(definition, document, source, Form::Typed, work)?.unwrap_or_default();
            cells.push(match source {
                Source::Key => Cell::text(name_of(key)),
                Source::Number(_) => cell.to_number().into(),
                _ => cell,
            });
        }
        Ok(is_true(&self.expression.evaluate(&cells, work)?))
    }
}
