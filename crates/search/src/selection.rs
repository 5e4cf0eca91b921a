//! Carries out a plan on one index: finds the documents of some shards, orders them, and makes rows of a page of them.
//!
//! Only the first part needs the index. A [`Selection`] holds the records of its page, so it can be loaded while the index changes.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::database::name_of;
use ringkv_base::memory::job;
use ringkv_base::value::Kind;
use roaring::RoaringBitmap;

use super::aggregate::{Reduced, Reduction};
use super::cell::Cell;
use super::columns::Source;
use super::definition::{Definition, Flags};
use super::document::{Document, Form};
use super::document_cells::{document_cell, unreadable};
use super::error::{Result, invalid};
use super::fields::Lookup;
use super::ids::{DocumentId, bitmap_of};
use super::index::{Entry, Index, Shard};
use super::matching::Matcher;
use super::orders::first_of;
use super::plan::Plan;
use super::ranking::Statistics;
use super::request::ARRAYS_DIALECT;
use super::rows::{Listed, Page, Rank, Row, RowBytes, Rows};
use super::work::{OPENING_STEPS, SORTING_STEPS, Work};

/// The steps for comparing a document with the last one of a page.
const CANDIDATE_STEPS: usize = 20;

/// The documents of a page, whose fields are not loaded yet.
pub struct Selection {
    definition: Arc<Definition>,
    total: u64,
    /// Each with a row that has the cells which need the index.
    chosen: Vec<(Entry, Row)>,
    is_loaded: bool,
}

/// A document that has matched.
struct Candidate {
    id: DocumentId,
    /// What it is sorted by.
    value: Cell,
    score: f64,
    distance: f64,
}

impl Statistics {
    /// The statistics that the scores of a plan need of these shards.
    ///
    /// # Errors
    /// The query exceeds a limit, or `work` is interrupted.
    pub fn collect(index: &Index, plan: &Plan, shards: &[Shard], work: &mut Work<'_>) -> Result<Self> {
        let mut matcher = Matcher { index, vectors: &plan.query.vectors, work };
        Self::of(&mut matcher, &plan.scored_words(), (&scope(index, shards), index.size_of(shards).1))
    }

    /// These statistics of all shards, with the best score that a plan gives in some of them.
    ///
    /// # Errors
    /// The query exceeds a limit, or `work` is interrupted.
    pub fn with_best_score(&self, index: &Index, plan: &Plan, shards: &[Shard], work: &mut Work<'_>) -> Result<Self> {
        let (mut matcher, scope) = (Matcher { index, vectors: &plan.query.vectors, work }, scope(index, shards));
        let found = matcher.find(&plan.query.condition, &scope)?;
        let scores = scores_of(&mut matcher, plan, (&found, &scope, shards), Some(self))?;
        Ok(Self { best: Some(scores.into_iter().fold(0.0, f64::max)), ..self.clone() })
    }
}

/// The documents of these shards that searches find.
fn scope<'a>(index: &'a Index, shards: &[Shard]) -> Cow<'a, RoaringBitmap> {
    match index.size_of(shards).0 == index.len() as u64 {
        true => Cow::Borrowed(&index.indexed),
        false => Cow::Owned(index.documents_in(shards) & &index.indexed),
    }
}

impl Selection {
    /// Selects a page of the documents of these shards. Without `statistics`, scores rest on these shards alone.
    ///
    /// # Errors
    /// The query or its rows exceed a limit, or `work` is interrupted.
    pub fn new(
        (index, shards): (&Index, &[Shard]),
        (plan, page): (&Plan, &Page),
        statistics: Option<&Statistics>,
        work: &mut Work<'_>,
    ) -> Result<Self> {
        let scope = scope(index, shards);
        let mut matcher = Matcher { index, vectors: &plan.query.vectors, work };
        let mut found = matcher.find(&plan.query.condition, &scope)?;
        let mut distances = Vec::new();
        if let Some((vector, nearest)) = plan.query.nearest {
            let wanted = &plan.query.vectors[vector];
            let source = index.vectors(wanted.field);
            found &= &index.fields[wanted.field].present;
            distances = source.vectors.nearest(&source, (&wanted.bytes, &found), nearest, matcher.work)?;
            distances.sort_unstable_by_key(|&(id, _)| id);
            found = bitmap_of(distances.iter().map(|&(id, _)| id).collect());
        }
        let definition = Arc::clone(&index.definition);
        let mut selection = Self { definition, total: found.len(), chosen: Vec::new(), is_loaded: page.is_loaded };
        if page.count == 0 {
            return Ok(selection);
        }
        let found = narrow(index, (plan, page), &found, matcher.work)?.unwrap_or(found);
        matcher.work.spend_each(found.len(), CANDIDATE_STEPS)?;
        let scores = scores_of(&mut matcher, plan, (&found, &scope, shards), statistics)?;
        let kept = page.skip.saturating_add(page.count).saturating_mul(2);
        job::reserve_more(kept.min(count_of(&found)) * size_of::<Candidate>())?;
        let candidates = found.iter().enumerate().map(|(position, id)| Candidate {
            id,
            value: Cell::Missing,
            score: scores.get(position).copied().unwrap_or(index.definition.score),
            distance: distances.get(position).map_or(0.0, |&(_, distance)| distance),
        });
        let reader = Reader { index, plan };
        let mut bytes = RowBytes::default();
        for candidate in reader.first(candidates, page, work)?.into_iter().skip(page.skip) {
            let entry = index.entry(candidate.id);
            let row = reader.row_of(candidate, if page.is_loaded { &plan.columns.sources } else { &[] }, work)?;
            bytes.add(row.byte_len())?;
            selection.chosen.push((entry.clone(), row));
        }
        Ok(selection)
    }

    /// Reads the fields of its documents.
    ///
    /// # Errors
    /// The rows exceed a limit, or `work` is interrupted.
    pub fn load(self, plan: &Plan, work: &mut Work<'_>) -> Result<Rows> {
        let (mut rows, mut bytes) = (Vec::with_capacity(self.chosen.len()), RowBytes::default());
        let mut terms = Vec::new();
        if plan.excerpts.is_some() {
            plan.query.condition.scored_words(&mut terms);
        }
        for (entry, mut row) in self.chosen {
            let document = entry.open();
            load_cells((&self.definition, plan), &document, &mut row, &mut bytes, work)?;
            if self.is_loaded && plan.columns.wants_content {
                load_content(plan, &document, &mut row, &mut bytes, work)?;
            }
            if let Some(excerpts) = &plan.excerpts {
                excerpts.apply((&self.definition, &plan.columns, &terms), &mut row, &mut bytes, work)?;
            }
            rows.push(row);
        }
        Ok(Rows { total: self.total, rows })
    }
}

impl Rows {
    /// The tags that the documents of these shards have, if that is what a plan wants.
    ///
    /// # Errors
    /// The tags take too much memory, or `work` is interrupted.
    pub fn of_tags((index, shards): (&Index, &[Shard]), plan: &Plan, work: &mut Work<'_>) -> Result<Option<Self>> {
        let Some(Lookup::Tags(tags)) = plan.tags_of.map(|field| &index.fields[field].lookup) else { return Ok(None) };
        let (scope, mut rows, mut bytes) = (scope(index, shards), Vec::new(), RowBytes::default());
        for (tag, posting) in tags.iter() {
            work.spend(CANDIDATE_STEPS + tag.len())?;
            if !posting.among(&scope, work)?.is_empty() {
                bytes.add(size_of::<Row>() + tag.len())?;
                rows.push(Row { rank: Rank { key: Bytes::copy_from_slice(tag), ..Rank::default() }, ..Row::default() });
            }
        }
        Ok(Some(Self { total: 0, rows }))
    }
}

impl Reduced {
    /// Takes the first steps of an aggregation with the documents of these shards, one at a time.
    ///
    /// # Errors
    /// The plan is not an aggregation, a step fails, a limit is exceeded, or `work` is interrupted.
    pub fn of(
        (index, shards): (&Index, &[Shard]),
        plan: &Plan,
        statistics: Option<&Statistics>,
        work: &mut Work<'_>,
    ) -> Result<Self> {
        let scope = scope(index, shards);
        let mut matcher = Matcher { index, vectors: &plan.query.vectors, work };
        let found = matcher.find(&plan.query.condition, &scope)?;
        let scores = scores_of(&mut matcher, plan, (&found, &scope, shards), statistics)?;
        Self::of_documents(index, plan, (&found, &scores), work)
    }

    /// The [independent rows](Plan::has_independent_rows) of those documents of these shards that have one of the `keys` and still match.
    ///
    /// # Errors
    /// The plan is not an aggregation, a step fails, a limit is exceeded, or `work` is interrupted.
    pub fn of_keys(
        (index, shards): (&Index, &[Shard]),
        plan: &Plan,
        keys: &[Bytes],
        work: &mut Work<'_>,
    ) -> Result<Self> {
        work.spend_each(keys.len() as u64, CANDIDATE_STEPS)?;
        let named: RoaringBitmap = keys.iter().filter_map(|key| index.id_of(key)).collect();
        let scope = named & &*scope(index, shards);
        let found = Matcher { index, vectors: &plan.query.vectors, work }.find(&plan.query.condition, &scope)?;
        Self::of_documents(index, plan, (&found, &[]), work)
    }

    fn of_documents(
        index: &Index,
        plan: &Plan,
        (found, scores): (&RoaringBitmap, &[f64]),
        work: &mut Work<'_>,
    ) -> Result<Self> {
        let Some(pipeline) = &plan.pipeline else { return invalid("Only an aggregation has steps") };
        work.spend_each(found.len(), SORTING_STEPS)?;
        job::reserve_more(count_of(found) * size_of::<(DocumentId, u32)>())?;
        let reader = Reader { index, plan };
        let mut ids: Vec<(DocumentId, u32)> = found.iter().zip(0..).collect();
        ids.sort_unstable_by(|one, other| reader.order_of_writes(one.0, other.0));
        let (mut reduction, mut bytes) = (Reduction::new(pipeline), RowBytes::default());
        for (id, position) in ids {
            work.spend(CANDIDATE_STEPS * (1 + plan.columns.sources.len()))?;
            let score = scores.get(position as usize).copied().unwrap_or(index.definition.score);
            let mut row = reader.row_of(
                Candidate { id, value: Cell::Missing, score, distance: 0.0 },
                &plan.columns.sources,
                work,
            )?;
            let loaded = load_cells((&index.definition, plan), &index.entry(id).open(), &mut row, &mut bytes, work)?;
            bytes.remove(loaded);
            reduction.add(id, row, work)?;
        }
        let (mut reduced, ids) = reduction.finish(work)?;
        for (id, row) in ids.into_iter().zip(&mut reduced.rows.rows).filter(|_| plan.columns.wants_content) {
            load_content(plan, &index.entry(id).open(), row, &mut bytes, work)?;
        }
        Ok(reduced)
    }
}

impl Listed {
    /// The documents of these shards that match, if their rows may take more than `bytes_max` together. Otherwise `None`.
    ///
    /// # Errors
    /// The query exceeds a limit, the keys take too much memory, or `work` is interrupted.
    pub fn all_if_large(
        (index, shards): (&Index, &[Shard]),
        plan: &Plan,
        bytes_max: usize,
        work: &mut Work<'_>,
    ) -> Result<Option<Vec<Self>>> {
        let is_in_document = |source: &Source| {
            matches!(source, Source::Field(_) | Source::LowerCase(_) | Source::HashField(_) | Source::Path(_))
        };
        let reads_documents = plan.columns.wants_content || plan.columns.sources.iter().any(is_in_document);
        let row_bytes = |entry: &Entry| {
            let cells = size_of::<Row>() + plan.columns.sources.len() * size_of::<Cell>();
            cells + entry.record.key().len() + if reads_documents { entry.record.value_bytes() } else { 0 }
        };
        let mut matcher = Matcher { index, vectors: &plan.query.vectors, work };
        let found = matcher.find(&plan.query.condition, &scope(index, shards))?;
        work.spend_each(found.len(), CANDIDATE_STEPS)?;
        let entries = || found.iter().map(|id| index.entry(id));
        if entries().map(row_bytes).sum::<usize>() <= bytes_max {
            return Ok(None);
        }
        let mut bytes = RowBytes::default();
        let list = |entry: &Entry| {
            let key = Bytes::copy_from_slice(name_of(entry.record.key()));
            let listed = Self { written_at: entry.written_at, key, row_bytes: row_bytes(entry) };
            bytes.add(listed.byte_len()).map(|()| listed)
        };
        entries().map(list).collect::<Result<_>>().map(Some)
    }
}

/// Those of the documents that were `found` which can be on a page, if an order of the index tells.
fn narrow(
    index: &Index,
    (plan, page): (&Plan, &Page),
    found: &RoaringBitmap,
    work: &mut Work<'_>,
) -> Result<Option<RoaringBitmap>> {
    let wanted = (found, page.skip.saturating_add(page.count) as u64);
    match plan.order {
        _ if page.from.is_some() || plan.query.nearest.is_some() || wanted.1 > found.len() / 2 => Ok(None),
        (Source::Score, _) if plan.needs_statistics() => Ok(None),
        (Source::Score | Source::Nothing, _) => first_of((index.orders.writes.iter(), false), wanted, work),
        (Source::Number(field), is_descending) if let Lookup::Numbers(numbers) = &index.fields[field].lookup => {
            first_of((numbers.in_order(plan.query.condition.required_range(field)), is_descending), wanted, work)
        }
        (Source::Field(field) | Source::LowerCase(field), is_descending)
            if let Some(order) = index.orders.of_text(field) =>
        {
            first_of((order.iter(), is_descending), wanted, work)
        }
        _ => Ok(None),
    }
}

fn count_of(documents: &RoaringBitmap) -> usize {
    usize::try_from(documents.len()).unwrap_or(usize::MAX)
}

/// The scores of the documents that were `found` in the `scope` of some shards; none if no score matters.
fn scores_of(
    matcher: &mut Matcher<'_, '_>,
    plan: &Plan,
    (found, scope, shards): (&RoaringBitmap, &RoaringBitmap, &[Shard]),
    statistics: Option<&Statistics>,
) -> Result<Vec<f64>> {
    let terms = plan.scored_words();
    if terms.is_empty() {
        return Ok(Vec::new());
    }
    job::reserve_more(count_of(found) * (2 * size_of::<f64>() + size_of::<DocumentId>()))?;
    let words = matcher.index.size_of(shards).1;
    let own = || Statistics::of(matcher, &terms, (scope, words)).map(Cow::Owned);
    let statistics = statistics.map_or_else(own, |all| Ok(Cow::Borrowed(all)))?;
    statistics.scores(matcher, (plan.scorer, plan.bm25, &plan.query.condition, &terms), found)
}

/// Fills in the cells of a row that are read from its document, and returns their size.
fn load_cells(
    (definition, plan): (&Definition, &Plan),
    document: &Document<'_>,
    row: &mut Row,
    bytes: &mut RowBytes,
    work: &mut Work<'_>,
) -> Result<usize> {
    let mut size = 0;
    for ((cell, source), &is_read) in row.cells.iter_mut().zip(&plan.columns.sources).zip(&plan.columns.are_read) {
        let form = match source {
            Source::Number(_) if is_read || definition.kind != Kind::Json => continue,
            Source::Number(field)
                if plan.options.dialect < ARRAYS_DIALECT || definition.fields[*field].has(Flags::SORTABLE) =>
            {
                Form::Typed
            }
            _ if is_read => Form::Typed,
            _ if plan.options.dialect >= ARRAYS_DIALECT => Form::All,
            _ => Form::First,
        };
        if let Some(loaded) = document_cell(definition, document, source, form, work)? {
            bytes.add(loaded.byte_len())?;
            size += loaded.byte_len();
            *cell = loaded;
        }
    }
    Ok(size)
}

/// Gives a row all fields of its document.
fn load_content(
    plan: &Plan,
    document: &Document<'_>,
    row: &mut Row,
    bytes: &mut RowBytes,
    work: &mut Work<'_>,
) -> Result<()> {
    work.spend(OPENING_STEPS + document.byte_len())?;
    bytes.add(document.byte_len())?;
    row.content = document.content(plan.options.dialect >= ARRAYS_DIALECT).map_err(|error| unreadable(&error))?;
    Ok(job::reserve_more(2 * size_of_val(&*row.content))?)
}

/// Reads the values of documents while the index is at hand.
#[derive(Clone, Copy)]
struct Reader<'a> {
    index: &'a Index,
    plan: &'a Plan,
}

impl Reader<'_> {
    /// The candidates up to the end of a page, in order.
    fn first(
        self,
        candidates: impl Iterator<Item = Candidate>,
        page: &Page,
        work: &mut Work<'_>,
    ) -> Result<Vec<Candidate>> {
        let (source, wanted) = (&self.plan.order.0, page.skip.saturating_add(page.count));
        let order = |one: &Candidate, other: &Candidate| self.order(one, other);
        let mut kept: Vec<Candidate> = Vec::new();
        // Once set, the candidate before this position is the last that can still be on the page.
        let mut full_at = None;
        for mut candidate in candidates {
            candidate.value = match source {
                Source::Field(_) | Source::LowerCase(_) => {
                    let document = self.index.entry(candidate.id).open();
                    document_cell(&self.index.definition, &document, source, Form::First, work)?.unwrap_or_default()
                }
                _ => self.indexed_cell(source, &candidate, work)?,
            };
            let is_beyond = full_at.is_some_and(|end: usize| order(&candidate, &kept[end - 1]).is_gt());
            if is_beyond || page.from.as_ref().is_some_and(|from| self.is_before(&candidate, from)) {
                continue;
            }
            kept.push(candidate);
            if kept.len() >= wanted.saturating_mul(2).max(64) {
                kept.select_nth_unstable_by(wanted - 1, order);
                kept.truncate(wanted);
                full_at = Some(wanted);
            }
        }
        work.spend(SORTING_STEPS * kept.len())?;
        kept.sort_unstable_by(order);
        kept.truncate(wanted);
        Ok(kept)
    }

    /// As [`Rank::order`]. Keys are seldom looked at, since each is another place in memory.
    fn order(self, one: &Candidate, other: &Candidate) -> Ordering {
        one.value.order(&other.value, self.plan.order.1).then_with(|| self.order_of_writes(one.id, other.id))
    }

    fn order_of_writes(self, one: DocumentId, other: DocumentId) -> Ordering {
        let (one, other) = (self.index.entry(one), self.index.entry(other));
        one.written_at.cmp(&other.written_at).then_with(|| name_of(one.record.key()).cmp(name_of(other.record.key())))
    }

    /// The row of a candidate, with those of these columns that need the index.
    fn row_of(self, candidate: Candidate, sources: &[Source], work: &mut Work<'_>) -> Result<Row> {
        let mut cells = Vec::with_capacity(sources.len());
        for source in sources {
            cells.push(self.indexed_cell(source, &candidate, work)?);
        }
        let Candidate { id, value, score, distance } = candidate;
        let entry = self.index.entry(id);
        let rank =
            Rank { value, written_at: entry.written_at, key: Bytes::copy_from_slice(name_of(entry.record.key())) };
        Ok(Row { rank, score, distance, cells, content: Vec::new() })
    }

    fn is_before(self, candidate: &Candidate, rank: &Rank) -> bool {
        let entry = self.index.entry(candidate.id);
        let by_writes = || (entry.written_at, name_of(entry.record.key())).cmp(&(rank.written_at, &rank.key));
        candidate.value.order(&rank.value, self.plan.order.1).then_with(by_writes).is_lt()
    }

    /// The value of a column, unless that has to be read from the document.
    fn indexed_cell(self, source: &Source, candidate: &Candidate, work: &mut Work<'_>) -> Result<Cell> {
        let Self { index, plan } = self;
        Ok(match *source {
            Source::Number(field) if let Lookup::Numbers(numbers) = &index.fields[field].lookup => {
                numbers.of(candidate.id).into()
            }
            Source::Key => Cell::text(name_of(index.entry(candidate.id).record.key())),
            Source::Score => Cell::Number(candidate.score),
            Source::Distance(vector) if plan.query.nearest.is_some_and(|(nearest, _)| nearest == vector) => {
                Cell::Number(candidate.distance)
            }
            Source::Distance(vector) => {
                let wanted = &plan.query.vectors[vector];
                work.spend(OPENING_STEPS + wanted.bytes.len() / 4)?;
                let source = index.vectors(wanted.field);
                let has_vector = index.fields[wanted.field].present.contains(candidate.id);
                has_vector.then(|| source.vectors.distance(&source, candidate.id, &wanted.bytes)).into()
            }
            _ => Cell::Missing,
        })
    }
}
