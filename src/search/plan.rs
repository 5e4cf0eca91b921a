//! A request of FT.SEARCH or FT.AGGREGATE: its options, and how the rows of all shards become its outcome.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;

use super::aggregate::{self, Clause, Pipeline, Reduced};
use super::arguments::{Arguments, keyword, unknown};
use super::cell::Cell;
use super::columns::{Columns, Names, Source, property};
use super::definition::Definition;
use super::error::{Result, invalid, not_offered, quoted};
use super::query::{Query, Settings, Words};
use super::rows::{Page, ROWS_MAX, Rank, Row, Rows, check_bytes};
use super::words::Language;
use super::work::{SORTING_STEPS, Work};
use crate::util::job;
use crate::util::sort;
use crate::value::Kind;

const DEFAULT_LIMIT: usize = 10;
/// No cursor stays longer.
const DEFAULT_CURSOR: CursorOptions = CursorOptions { count: 1000, idle_max: Duration::from_mins(5) };

#[rustfmt::skip]
const LEFT_OUT: &[&str] = &[
    "NOSTOPWORDS", "WITHSORTKEYS", "FILTER", "GEOFILTER", "INKEYS", "INFIELDS", "SUMMARIZE", "HIGHLIGHT", "SLOP", "INORDER",
    "EXPANDER", "EXPLAINSCORE", "PAYLOAD", "FORMAT",
];

/// The command of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verb {
    Search,
    Aggregate,
}

/// A parsed request.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) query: Query,
    pub(super) columns: Columns,
    /// What the rows are sorted by, and whether the largest is first.
    pub(super) order: (Source, bool),
    pub(crate) options: Options,
    /// The steps of an aggregation.
    pub(super) pipeline: Option<Pipeline>,
    passes: usize,
}

/// The options that are plain values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) offset: usize,
    pub(crate) limit: usize,
    pub(crate) has_fields: bool,
    pub(crate) has_scores: bool,
    pub(crate) has_payloads: bool,
    pub(crate) cursor: Option<CursorOptions>,
    pub(crate) timeout: Option<Duration>,
    pub(super) dialect: usize,
    language: Option<Language>,
}

/// How many rows a page has, and how long a cursor stays without a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorOptions {
    pub(crate) count: usize,
    pub(crate) idle_max: Duration,
}

/// What a client is told.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) total: u64,
    /// The names of the cells.
    pub(crate) names: Vec<Bytes>,
    /// How many of the first cells are what rows were grouped by. They are shown even if they are missing.
    pub(crate) grouped_by: usize,
    pub(crate) rows: Vec<Row>,
}

/// A request while its words are read. The query is parsed when its parameters are known, and names when the query is.
struct Request<'a> {
    options: Options,
    is_verbatim: bool,
    scorer: Option<&'a Bytes>,
    parameters: HashMap<&'a [u8], &'a Bytes>,
    returned: Option<Arguments<'a>>,
    sorted_by: Option<(Bytes, bool)>,
    clauses: Vec<Clause<'a>>,
}

impl Plan {
    /// Parses the words behind the name of the index, of which the first is the query.
    pub(crate) fn parse(definition: &Arc<Definition>, verb: Verb, words: &[Bytes]) -> Result<Self> {
        let mut arguments = Arguments(words);
        let text = arguments.value("the query")?;
        let mut request = Request::new(definition, verb);
        while let Some(word) = arguments.next() {
            request.parse_option(verb, word, &mut arguments)?;
        }
        let Request { options, is_verbatim, scorer, parameters, returned, sorted_by, clauses } = request;
        let language = options.language.filter(|_| !is_verbatim);
        let query =
            Query::parse(text, Settings { definition, parameters: &parameters, dialect: options.dialect, language })?;
        let names = Names { definition, query: &query };
        let mut columns = Columns::default();
        let pipeline = match verb {
            Verb::Search if options.has_fields => add_returned(&mut columns, names, returned).map(|()| None)?,
            Verb::Search => None,
            Verb::Aggregate => Some(Pipeline::parse(&clauses, names, &mut columns, options.has_scores)?),
        };
        // The fields of a hash are in its row anyway.
        if let Some((name, _)) = sorted_by.as_ref().filter(|_| columns.wants_content && definition.kind == Kind::Json) {
            names.known(name).map(|source| columns.add(name, source)).transpose()?;
        }
        let order = match (sorted_by, query.nearest) {
            (Some((name, is_descending)), _) => (sort_source(names, &name)?, is_descending),
            (None, Some((vector, _))) => (Source::Distance(vector), false),
            (None, None) if verb == Verb::Search && options.limit > 0 => (Source::Score, true),
            (None, None) => (Source::Nothing, false),
        };
        // Each row of a reply repeats the names of the columns.
        let name_bytes: usize =
            pipeline.as_ref().map_or(&columns.names, |pipeline| pipeline.names(&columns)).iter().map(Bytes::len).sum();
        let passes = 1 + name_bytes / size_of::<Row>() + clauses.iter().map(Clause::passes).sum::<usize>();
        let plan = Self { query, columns, order, options, pipeline, passes };
        // Libraries name a scorer also where no score matters.
        match scorer.filter(|name| !matches!(&*keyword(name), "BM25STD" | "BM25") && plan.needs_statistics()) {
            Some(name) => not_offered(format_args!("the scorer {}", quoted(name))),
            None => Ok(plan),
        }
    }

    /// The terms that scores are made of. There are none if no score matters.
    pub(super) fn scored_words(&self) -> Vec<&Words> {
        let mut words = Vec::new();
        if self.options.has_scores || matches!(self.order.0, Source::Score) {
            self.query.condition.scored_words(&mut words);
        }
        words
    }

    /// Whether its rows depend on the [`Statistics`](super::Statistics) of all shards.
    pub(crate) fn needs_statistics(&self) -> bool {
        !self.scored_words().is_empty()
    }

    /// Whether it uses only the first so many fields of the schema.
    pub(crate) fn keeps_to(&self, fields: usize) -> bool {
        let is_beyond = |source: &Source| matches!(*source, Source::Field(field) | Source::LowerCase(field) | Source::Number(field) if field >= fields);
        !self.columns.sources.iter().chain([&self.order.0]).any(is_beyond)
            && self.query.vectors.iter().all(|vector| vector.field < fields)
            && self.query.condition.keeps_to(fields)
    }

    /// About how often [`Self::finish`] may go through the bytes of the rows.
    pub(crate) fn passes(&self) -> usize {
        self.passes
    }

    /// How many rows come before the first that the client gets, as far as indexes can leave them out.
    pub(crate) fn skippable_rows(&self) -> usize {
        if self.query.nearest.is_some() || self.options.limit == 0 { 0 } else { self.options.offset }
    }

    /// The rows that each index has to return, so that the client's are among them. `skipped` rows before these are left out.
    pub(crate) fn page_after(&self, skipped: usize) -> Page {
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
    pub(crate) fn first_rank(&self, parts: Vec<Rows>, work: &mut Work<'_>) -> Result<Option<Rank>> {
        Ok(self.merge(parts, work)?.rows.into_iter().nth(self.options.offset).map(|row| row.rank))
    }

    /// The outcome, given the rows of all shards without the first `skipped` ones.
    pub(crate) fn finish(&self, parts: Vec<Rows>, skipped: usize, work: &mut Work<'_>) -> Result<Outcome> {
        let Rows { total, mut rows } = self.merge(parts, work)?;
        let Some(pipeline) = &self.pipeline else {
            rows.drain(..rows.len().min(self.options.offset - skipped));
            rows.truncate(self.options.limit);
            return self.outcome(Rows { total, rows });
        };
        self.outcome(pipeline.run(0, Rows { total, rows }, work)?)
    }

    /// Whether it is an aggregation of all matches, whose first steps the searchers can take.
    pub(crate) fn is_reducible(&self) -> bool {
        self.query.nearest.is_none()
            && self.pipeline.as_ref().is_some_and(|pipeline| pipeline.rows_needed() == usize::MAX)
    }

    /// Its outcome, given what these steps have left of all shards.
    pub(crate) fn finish_reduced(&self, parts: Vec<Reduced>, work: &mut Work<'_>) -> Result<Outcome> {
        let pipeline = self.pipeline.as_ref().expect("it is an aggregation");
        let done = pipeline.steps_of_rows();
        let rows = match pipeline.first_grouping() {
            Some(grouping) => pipeline.run(done + 1, grouping.merge(parts, work)?, work)?,
            None => pipeline.run(done, self.merge(parts.into_iter().map(|part| part.rows).collect(), work)?, work)?,
        };
        self.outcome(rows)
    }

    fn outcome(&self, Rows { total, rows }: Rows) -> Result<Outcome> {
        let (names, grouped_by) = match &self.pipeline {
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
        Ok(Rows { total, rows })
    }
}

impl<'a> Request<'a> {
    fn new(definition: &Definition, verb: Verb) -> Self {
        let options = Options {
            offset: 0,
            limit: if verb == Verb::Search { DEFAULT_LIMIT } else { usize::MAX },
            has_fields: true,
            has_scores: false,
            has_payloads: false,
            cursor: None,
            timeout: None,
            dialect: 1,
            language: Some(definition.language),
        };
        let parameters = HashMap::default();
        Self {
            options,
            is_verbatim: false,
            scorer: None,
            parameters,
            returned: None,
            sorted_by: None,
            clauses: Vec::new(),
        }
    }

    fn parse_option(&mut self, verb: Verb, word: &[u8], arguments: &mut Arguments<'a>) -> Result<()> {
        let (option, options) = (&*keyword(word), &mut self.options);
        match (option, verb) {
            ("VERBATIM", _) => self.is_verbatim = true,
            ("LANGUAGE", _) => options.language = Some(Language::parse(arguments.value(option)?)?),
            ("DIALECT", _) => options.dialect = arguments.count(option, 1..=4)?,
            ("TIMEOUT", _) => {
                let milliseconds = arguments.count(option, 0..=u32::MAX as usize)?;
                options.timeout = (milliseconds > 0).then(|| Duration::from_millis(milliseconds as u64));
            }
            ("PARAMS", _) => self.parse_parameters(arguments.list(option)?)?,
            ("SCORER", _) => self.scorer = Some(arguments.value(option)?),
            // Counts are always exact.
            ("WITHCOUNT" | "WITHOUTCOUNT", _) => {}
            ("WITHSCORES", Verb::Search) | ("ADDSCORES", Verb::Aggregate) => options.has_scores = true,
            ("NOCONTENT", Verb::Search) => options.has_fields = false,
            ("WITHPAYLOADS", Verb::Search) => options.has_payloads = true,
            ("RETURN", Verb::Search) => {
                let returned = self.returned.insert(arguments.list(option)?);
                options.has_fields &= !returned.0.is_empty();
            }
            ("SORTBY", Verb::Search) => {
                let name = property(arguments.value(option)?);
                self.sorted_by = Some((name, !arguments.take("ASC") && arguments.take("DESC")));
            }
            ("LIMIT", Verb::Search) => {
                options.offset = arguments.count(option, 0..=ROWS_MAX)?;
                options.limit = arguments.count(option, 0..=ROWS_MAX - options.offset)?;
            }
            ("WITHCURSOR", Verb::Aggregate) => options.cursor = Some(DEFAULT_CURSOR),
            ("COUNT" | "MAXIDLE", Verb::Aggregate) if let Some(cursor) = &mut options.cursor => {
                match (option, arguments.count(option, 0..=usize::MAX)?) {
                    (_, 0) => {}
                    ("COUNT", count) => cursor.count = count,
                    (_, millis) => cursor.idle_max = DEFAULT_CURSOR.idle_max.min(Duration::from_millis(millis as u64)),
                }
            }
            (_, Verb::Aggregate) if let Some(clause) = aggregate::parse_clause(option, arguments)? => {
                self.clauses.push(clause);
            }
            _ => return unknown(word, LEFT_OUT),
        }
        Ok(())
    }

    fn parse_parameters(&mut self, mut pairs: Arguments<'a>) -> Result<()> {
        while let Some(name) = pairs.next() {
            if self.parameters.insert(name, pairs.value("PARAMS")?).is_some() {
                return invalid(format_args!("Duplicate parameter {}", quoted(name)));
            }
        }
        Ok(())
    }
}

/// Adds the columns of RETURN. Without that option, a row has the distances and all fields.
fn add_returned(columns: &mut Columns, names: Names<'_>, returned: Option<Arguments<'_>>) -> Result<()> {
    let Some(mut words) = returned else {
        columns.wants_content = true;
        return columns.add_distances(names.query);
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
