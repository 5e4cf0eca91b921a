//! A parsed request: what each index has to find for it, and how the rows of all shards become its outcome.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::memory::job;
use ringkv_base::util::sort;
use ringkv_base::value::Kind;

use super::aggregate::{Clause, Pipeline, Reduced};
use super::arguments::Arguments;
use super::cell::Cell;
use super::columns::{Columns, Names, Source};
use super::definition::Definition;
use super::error::{Result, invalid, not_offered, quoted};
use super::excerpts::Excerpts;
use super::hybrid::{Fusion, Hybrid};
use super::query::{Query, Settings, Words};
use super::ranking::{Bm25, Scorer};
use super::request::{ARRAYS_DIALECT, Options, Request, Verb};
use super::rows::{Page, Rank, Row, Rows, check_bytes};
use super::work::{SORTING_STEPS, Work};

/// A parsed request.
#[derive(Debug)]
pub struct Plan {
    pub(super) query: Query,
    pub(super) columns: Columns,
    /// What the rows are sorted by, and whether the largest is first.
    pub(super) order: (Source, bool),
    /// The request's options for paging, the content of the reply and the time limit.
    pub options: Options,
    pub(super) scorer: Scorer,
    pub(super) bm25: Bm25,
    /// The steps of an aggregation.
    pub(super) pipeline: Option<Pipeline>,
    pub(super) excerpts: Option<Box<Excerpts>>,
    /// The field whose tags it wants in place of documents. Each is the key of a row.
    pub(super) tags_of: Option<usize>,
    fusion: Option<Box<Fusion>>,
    passes: usize,
}

/// What a client is told.
#[derive(Debug)]
pub struct Outcome {
    /// How many results there are before `LIMIT` is applied.
    pub total: u64,
    /// The names of the cells.
    pub names: Vec<Bytes>,
    /// How many of the first cells are what rows were grouped by. They are shown even if they are missing.
    pub grouped_by: usize,
    /// The rows to send, in order.
    pub rows: Vec<Row>,
}

impl Plan {
    /// Parses the words behind the name of the index, of which the first is the query.
    ///
    /// # Errors
    /// The query or an option is malformed or unsupported, does not fit the schema, or exceeds a limit.
    pub fn parse(definition: &Arc<Definition>, verb: Verb, words: &[Bytes]) -> Result<Self> {
        if let Verb::HybridText | Verb::HybridVector = verb {
            return Self::parse_hybrid(definition, verb, words);
        }
        let mut arguments = Arguments(words);
        let text = arguments.value("the query")?;
        let mut request = Request::new(definition, verb);
        if verb == Verb::Tags {
            return Ok(Self {
                tags_of: Some(definition.position_of_kind(text, "TAG")?),
                ..Self::plain(Query::all(), request.options)
            });
        }
        while let Some(word) = arguments.next() {
            request.parse_option(verb, word, &mut arguments)?;
        }
        let Request { options, is_verbatim, scorer, parameters, returned, sorted_by, clauses, filters, .. } = request;
        let language = options.language.filter(|_| !is_verbatim);
        let mut query =
            Query::parse(text, Settings { definition, parameters: &parameters, dialect: options.dialect, language })?;
        query.condition.require_proximity(request.proximity);
        query.restrict(filters);
        let names = Names { definition, query: &query, has_score: false };
        let mut columns = Columns::default();
        let pipeline = match verb {
            Verb::Search if options.has_fields => {
                let named = request.excerpts.as_ref().map_or(&[][..], |excerpts| &excerpts.named);
                add_returned(&mut columns, names, returned, named).map(|()| None)?
            }
            Verb::Aggregate => Some(Pipeline::parse(&clauses, names, &mut columns, options.has_scores)?),
            _ => None,
        };
        // The fields of a hash are in its row anyway.
        if let Some((name, _)) = sorted_by.as_ref().filter(|_| columns.wants_content && definition.kind == Kind::Json) {
            names.known(name).map(|source| columns.add(name, source)).transpose()?;
        }
        for field in request.excerpts.iter().flat_map(|it| it.fields()).filter(|_| definition.kind == Kind::Json) {
            if options.dialect >= ARRAYS_DIALECT {
                return not_offered("HIGHLIGHT and SUMMARIZE for JSON from dialect 3 on");
            } else if columns.wants_content {
                columns.add(&definition.fields[field].name, Source::Field(field))?;
            }
        }
        let order = match (sorted_by, query.nearest) {
            (Some((name, is_descending)), _) => (sort_source(names, &name)?, is_descending),
            (None, Some((vector, _))) => (Source::Distance(vector), false),
            (None, None) if verb == Verb::Search && options.limit > 0 => (Source::Score, true),
            (None, None) => (Source::Nothing, false),
        };
        let passes = passes_of(pipeline.as_ref(), &clauses, &columns);
        Self { columns, order, pipeline, excerpts: request.excerpts, passes, ..Self::plain(query, options) }
            .with_scorer(scorer, request.tanh_factor)
    }

    fn parse_hybrid(definition: &Definition, verb: Verb, words: &[Bytes]) -> Result<Self> {
        let mut hybrid = Hybrid::read(definition, words)?;
        let ([text, vector], columns, fusion) = hybrid.parse(definition)?;
        let Request { options, scorer, tanh_factor, clauses, .. } = hybrid.request;
        let (query, order) = if verb == Verb::HybridText {
            (text, (Source::Score, true))
        } else {
            (vector, (Source::Distance(0), false))
        };
        let passes = passes_of(Some(&fusion.pipeline), &clauses, &columns);
        Self { columns, order, bm25: hybrid.bm25, fusion: Some(fusion.into()), passes, ..Self::plain(query, options) }
            .with_scorer(scorer, tanh_factor)
    }

    /// A plan without columns, order or steps.
    fn plain(query: Query, options: Options) -> Self {
        let (columns, order) = (Columns::default(), (Source::Nothing, false));
        Self {
            query,
            columns,
            order,
            options,
            scorer: Scorer::Bm25,
            bm25: Bm25::default(),
            pipeline: None,
            excerpts: None,
            tags_of: None,
            fusion: None,
            passes: 1,
        }
    }

    /// Libraries name a scorer also where no score matters. Then any name will do.
    fn with_scorer(mut self, name: Option<&Bytes>, tanh_factor: f64) -> Result<Self> {
        if let Some(name) = name.filter(|_| self.needs_statistics()) {
            self.scorer = Scorer::parse(name, tanh_factor)?;
        }
        Ok(self)
    }

    /// The terms that scores are made of. There are none if no score matters.
    pub(super) fn scored_words(&self) -> Vec<&Words> {
        let mut words = Vec::new();
        if (self.options.has_scores || matches!(self.order.0, Source::Score)) && self.scorer != Scorer::DocumentScore {
            self.query.condition.scored_words(&mut words);
        }
        words
    }

    /// Whether its rows depend on the [`Statistics`](super::Statistics) of all shards.
    pub fn needs_statistics(&self) -> bool {
        !self.scored_words().is_empty()
    }

    /// Whether they also depend on the best score of all shards.
    pub fn needs_best_score(&self) -> bool {
        self.scorer == Scorer::Bm25Normalized
    }

    /// Whether it uses only the first so many fields of the schema.
    pub fn keeps_to(&self, fields: usize) -> bool {
        let is_beyond = |source: &Source| matches!(*source, Source::Field(field) | Source::LowerCase(field) | Source::Number(field) if field >= fields);
        !self.columns.sources.iter().chain([&self.order.0]).any(is_beyond)
            && self.query.vectors.iter().all(|vector| vector.field < fields)
            && self.query.condition.keeps_to(fields)
            && self
                .excerpts
                .iter()
                .flat_map(|excerpts| excerpts.fields())
                .chain(self.tags_of)
                .all(|field| field < fields)
    }

    /// About how often [`Self::finish`] may go through the bytes of the rows.
    pub fn passes(&self) -> usize {
        self.passes
    }

    /// How many rows come before the first that the client gets, as far as indexes can leave them out.
    pub fn skippable_rows(&self) -> usize {
        if self.query.nearest.is_some() || self.options.limit == 0 { 0 } else { self.options.offset }
    }

    /// The rows that each index has to return, so that the client's are among them. `skipped` rows before these are left out.
    pub fn page_after(&self, skipped: usize) -> Page {
        let Options { offset, limit, .. } = self.options;
        let count = match (self.query.nearest, &self.pipeline) {
            (Some((_, nearest)), _) => nearest.count,
            (None, Some(pipeline)) => pipeline.rows_needed(),
            (None, None) if limit == 0 => 0,
            (None, None) => offset - skipped + limit,
        };
        Page { from: None, skip: 0, count, is_loaded: true }
    }

    /// The rank of the first row that the client gets, among the first rows of all shards.
    ///
    /// # Errors
    /// The rows take too much memory, or `work` is interrupted.
    pub fn first_rank(&self, parts: Vec<Rows>, work: &mut Work<'_>) -> Result<Option<Rank>> {
        Ok(self.merge(parts, work)?.rows.into_iter().nth(self.options.offset).map(|row| row.rank))
    }

    /// The outcome, given the rows of all shards without the first `skipped` ones.
    ///
    /// # Errors
    /// A step of the aggregation fails, the rows take too much memory, or `work` is interrupted.
    pub fn finish(&self, parts: Vec<Rows>, skipped: usize, work: &mut Work<'_>) -> Result<Outcome> {
        let Rows { total, mut rows } = self.merge(parts, work)?;
        let Some(pipeline) = &self.pipeline else {
            rows.drain(..rows.len().min(self.options.offset - skipped));
            rows.truncate(self.options.limit);
            return self.outcome(None, Rows { total, rows });
        };
        self.outcome(Some(pipeline), pipeline.run(0, Rows { total, rows }, work)?)
    }

    /// Whether it is an aggregation of all matches, whose first steps the searchers can take.
    pub fn is_reducible(&self) -> bool {
        self.query.nearest.is_none()
            && self.pipeline.as_ref().is_some_and(|pipeline| pipeline.rows_needed() == usize::MAX)
    }

    /// Whether it is an aggregation in which each row depends only on its own document. The rows can then be loaded page by page.
    pub fn has_independent_rows(&self) -> bool {
        let looks_at_single_rows = self.pipeline.as_ref().is_some_and(Pipeline::has_only_steps_of_rows);
        looks_at_single_rows && self.query.nearest.is_none() && !self.options.has_scores
    }

    /// The outcome of a reducible aggregation, given what its first steps have left of all shards.
    ///
    /// # Errors
    /// A step of the aggregation fails, the rows take too much memory, or `work` is interrupted.
    ///
    /// # Panics
    /// If the plan is not an aggregation.
    pub fn finish_reduced(&self, parts: Vec<Reduced>, work: &mut Work<'_>) -> Result<Outcome> {
        let pipeline = self.pipeline.as_ref().expect("it is an aggregation");
        let done = pipeline.steps_of_rows();
        let rows = match pipeline.first_grouping() {
            Some(grouping) => pipeline.run(done + 1, grouping.merge(parts, work)?, work)?,
            None => pipeline.run(done, self.merge(parts.into_iter().map(|part| part.rows).collect(), work)?, work)?,
        };
        self.outcome(Some(pipeline), rows)
    }

    /// The outcome of FT.HYBRID, given the rows that its searches of texts and of vectors have found.
    ///
    /// # Errors
    /// A step on the combined rows fails, they take too much memory, or `work` is interrupted.
    ///
    /// # Panics
    /// If the plan is not that of FT.HYBRID.
    pub fn fuse(&self, lists: [&[Row]; 2], work: &mut Work<'_>) -> Result<Outcome> {
        let fusion = self.fusion.as_ref().expect("it is a search of FT.HYBRID");
        self.outcome(Some(&fusion.pipeline), fusion.run(lists, &self.columns, work)?)
    }

    fn outcome(&self, pipeline: Option<&Pipeline>, Rows { total, rows }: Rows) -> Result<Outcome> {
        let (names, grouped_by) = match pipeline {
            Some(pipeline) => (pipeline.names(&self.columns).clone(), pipeline.grouped_by()),
            None => (self.columns.names.clone(), 0),
        };
        // Short names take less in the reply than their cells have reserved.
        let long_names: usize = names.iter().map(|name| name.len().saturating_sub(size_of::<Cell>())).sum();
        job::reserve_more(rows.len().saturating_mul(long_names))?;
        Ok(Outcome { total, names, grouped_by, rows })
    }

    fn merge(&self, mut parts: Vec<Rows>, work: &mut Work<'_>) -> Result<Rows> {
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let mut total = parts.iter().map(|part| part.total).sum();
        let mut rows: Vec<Row> = parts.into_iter().flat_map(|part| part.rows).collect();
        work.spend(SORTING_STEPS * rows.len())?;
        check_bytes(rows.iter().map(Row::byte_len).sum())?;
        if let Some((_, nearest)) = self.query.nearest {
            sort::by(&mut rows, |one, other| {
                one.distance.total_cmp(&other.distance).then_with(|| one.rank.order_of_writes(&other.rank))
            });
            rows.truncate(nearest.count);
            total = rows.len() as u64;
        }
        sort::by(&mut rows, |one, other| one.rank.order(&other.rank, self.order.1));
        if self.tags_of.is_some() {
            rows.dedup();
        }
        Ok(Rows { total, rows })
    }
}

fn passes_of(pipeline: Option<&Pipeline>, clauses: &[Clause<'_>], columns: &Columns) -> usize {
    if pipeline.is_some_and(Pipeline::may_grow) {
        return usize::MAX;
    }
    // Each row of a reply repeats the names of the columns.
    let name_bytes: usize =
        pipeline.map_or(&columns.names, |pipeline| pipeline.names(columns)).iter().map(Bytes::len).sum();
    1 + name_bytes / size_of::<Row>() + clauses.iter().map(Clause::passes).sum::<usize>()
}

/// Adds the columns of RETURN. Without that option, a row has the distances, and the fields that HIGHLIGHT and SUMMARIZE have
/// `named`, or else all.
fn add_returned(
    columns: &mut Columns,
    names: Names<'_>,
    returned: Option<Arguments<'_>>,
    named: &[usize],
) -> Result<()> {
    let Some(mut words) = returned else {
        columns.wants_content = named.is_empty();
        columns.add_distances(names.query)?;
        for &field in named {
            columns.add(&names.definition.fields[field].name, Source::Field(field))?;
        }
        return Ok(());
    };
    while let Some(word) = words.next() {
        let name = if words.take("AS") { words.value("AS")? } else { word };
        columns.add(name, names.any(word)?)?;
    }
    Ok(())
}

fn sort_source(names: Names<'_>, name: &[u8]) -> Result<Source> {
    match names.known(name).map(|source| names.typed(source)) {
        Some(Source::Field(field)) => {
            let keeps_case = names.definition.fields[field].sorts_by_case();
            Ok(if keeps_case { Source::Field(field) } else { Source::LowerCase(field) })
        }
        Some(source) => Ok(source),
        None => invalid(format_args!("Property {} not loaded nor in schema", quoted(name))),
    }
}
