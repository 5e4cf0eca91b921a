//! FT.HYBRID: a search of texts and one of vectors, whose first rows are fused into one list by their ranks or by their scores.

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::util::sort;

use super::aggregate::{Clause, Pipeline};
use super::arguments::{Arguments, keyword, parse, unknown};
use super::cell::Cell;
use super::columns::{Columns, Names, SCORE, Source, property};
use super::definition::{Definition, FieldKind, WEIGHT_MAX};
use super::error::{Result, invalid, not_offered, quoted};
use super::query::{Condition, Query, Settings, WantedVector};
use super::ranking::Bm25;
use super::request::{DEFAULT_LIMIT, Request, Verb};
use super::rows::{ROWS_MAX, Row, Rows};
use super::vector::{Metric, Nearest};
use super::work::{SORTING_STEPS, Work};

const DEFAULT_WINDOW: usize = 20;
/// The options of the vector search that may also stand behind a counted list.
const UNCOUNTED_OPTIONS: [&str; 3] = ["POLICY", "BATCH_SIZE", "SHARD_K_RATIO"];
const BY_RANKS: Method = Method::Ranks(60.0);
const BY_SCORES: Method = Method::Scores([0.3, 0.7]);

/// A request while its words are read. Pairs have the search of texts first.
pub(super) struct Hybrid<'a> {
    pub(super) request: Request<'a>,
    pub(super) bm25: Bm25,
    text: &'a Bytes,
    field: usize,
    vector: &'a [u8],
    filter: Option<&'a Bytes>,
    nearest: Nearest,
    radius: Option<f64>,
    method: Method,
    score_names: [Option<&'a Bytes>; 2],
    fused_name: Option<&'a Bytes>,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    /// Reciprocal rank fusion, with the constant that is added to each rank.
    Ranks(f64),
    /// The sum of both scores, with these factors.
    Scores([f64; 2]),
}

/// How the rows of both searches become those of the reply.
#[derive(Debug)]
pub(super) struct Fusion {
    method: Method,
    metric: Metric,
    /// Without words, the search of texts gives no score.
    has_words: bool,
    score_columns: [Option<usize>; 2],
    pub(super) pipeline: Pipeline,
}

impl<'a> Hybrid<'a> {
    /// Reads the words behind the name of the index. The limit of the request is the window: so many rows of each search count.
    pub(super) fn read(definition: &'a Definition, words: &'a [Bytes]) -> Result<Self> {
        let arguments = &mut Arguments(words);
        if !arguments.take("SEARCH") {
            return invalid("FT.HYBRID needs SEARCH and a query behind the index");
        }
        let (text, mut text_name) = (arguments.value("SEARCH")?, None);
        let mut request = Request::new(definition, Verb::Search);
        (request.options.dialect, request.options.limit) = (2, DEFAULT_WINDOW);
        let mut bm25 = Bm25::default();
        while !arguments.take("VSIM") {
            let Some(word) = arguments.next() else { return invalid("FT.HYBRID needs VSIM, a field and a vector") };
            match &*keyword(word) {
                option @ "YIELD_SCORE_AS" => text_name = Some(arguments.value(option)?),
                "SCORER" => request.scorer = Some(read_scorer(arguments, &mut bm25)?),
                "BM25STD_TANH_FACTOR" => request.parse_option(Verb::Search, word, arguments)?,
                _ => return unknown(word, &[]),
            }
        }
        let mut hybrid = Self {
            request,
            bm25,
            text,
            field: definition.position_of_kind(&property(arguments.value("VSIM")?), "VECTOR")?,
            vector: arguments.value("VSIM")?,
            filter: None,
            nearest: Nearest { count: DEFAULT_LIMIT, measured_min: None },
            radius: None,
            method: BY_RANKS,
            score_names: [text_name, None],
            fused_name: None,
        };
        hybrid.read_vector_part(arguments)?;
        while let Some(word) = arguments.next() {
            match &*keyword(word) {
                "COMBINE" => hybrid.read_method(arguments)?,
                // Any order will do then.
                "NOSORT" => {}
                "LOAD" | "GROUPBY" | "APPLY" | "SORTBY" | "FILTER" | "LIMIT" | "PARAMS" | "TIMEOUT" => {
                    hybrid.request.parse_option(Verb::Aggregate, word, arguments)?;
                }
                _ => return unknown(word, &["WITHCURSOR", "EXPLAINSCORE"]),
            }
        }
        Ok(hybrid)
    }

    fn read_vector_part(&mut self, arguments: &mut Arguments<'a>) -> Result<()> {
        loop {
            let mut options = if arguments.take("KNN") {
                arguments.list("KNN")?
            } else if arguments.take("RANGE") {
                arguments.list("RANGE")?
            } else if self.filter.is_none() && arguments.take("FILTER") {
                let mut counted = counted(arguments, "FILTER")?;
                self.filter = Some(counted.as_mut().unwrap_or(arguments).value("FILTER")?);
                counted.unwrap_or(Arguments(&[]))
            } else if arguments.take("YIELD_SCORE_AS") {
                self.score_names[1] = Some(arguments.value("YIELD_SCORE_AS")?);
                continue;
            } else if let Some(option) = UNCOUNTED_OPTIONS.into_iter().find(|option| arguments.take(option)) {
                self.read_vector_option(option.as_bytes(), arguments)?;
                continue;
            } else {
                return Ok(());
            };
            while let Some(word) = options.next() {
                self.read_vector_option(word, &mut options)?;
            }
        }
    }

    fn read_vector_option(&mut self, word: &[u8], options: &mut Arguments<'a>) -> Result<()> {
        let (option, measured_min) = (&*keyword(word), &mut self.nearest.measured_min);
        match option {
            "K" => self.nearest.count = options.count(option, 0..=ROWS_MAX)?,
            "RADIUS" => self.radius = Some(options.amount(option, f64::INFINITY)?),
            "EF_RUNTIME" => *measured_min = Some(options.count(option, 0..=Nearest::ALL)?).max(*measured_min),
            "POLICY" if options.take("ADHOC") || options.take("ADHOC_BF") => *measured_min = Some(Nearest::ALL),
            "YIELD_SCORE_AS" => self.score_names[1] = Some(options.value(option)?),
            // Ranges are exact, the filter always comes first, and each shard returns all its neighbours.
            "POLICY" if options.take("BATCHES") => {}
            "EPSILON" | "BATCH_SIZE" | "SHARD_K_RATIO" => _ = options.amount(option, f64::INFINITY)?,
            _ => return unknown(word, &[]),
        }
        Ok(())
    }

    /// `RRF | LINEAR [count option value...] [YIELD_SCORE_AS name]`
    fn read_method(&mut self, arguments: &mut Arguments<'a>) -> Result<()> {
        let name = arguments.value("COMBINE")?;
        self.method = match &*keyword(name) {
            "RRF" => BY_RANKS,
            "LINEAR" => BY_SCORES,
            _ => return not_offered(format_args!("the method {} of COMBINE", quoted(name))),
        };
        let mut options = counted(arguments, "COMBINE")?.unwrap_or(Arguments(&[]));
        while let Some(word) = options.next() {
            let option = &*keyword(word);
            match (option, &mut self.method) {
                ("CONSTANT", Method::Ranks(number))
                | ("ALPHA", Method::Scores([number, _]))
                | ("BETA", Method::Scores([_, number])) => *number = options.amount(option, WEIGHT_MAX)?,
                ("WINDOW", _) => self.request.options.limit = options.count(option, 1..=ROWS_MAX)?,
                ("YIELD_SCORE_AS", _) => self.fused_name = Some(options.value(option)?),
                _ => return unknown(word, &[]),
            }
        }
        if arguments.take("YIELD_SCORE_AS") {
            self.fused_name = Some(arguments.value("YIELD_SCORE_AS")?);
        }
        Ok(())
    }

    /// The queries of both searches, the columns that each has to load, and what follows.
    pub(super) fn parse(&mut self, definition: &Definition) -> Result<([Query; 2], Columns, Fusion)> {
        let FieldKind::Vector(options) = &definition.fields[self.field].kind else {
            unreachable!("its kind was checked")
        };
        let queries = [self.query(definition, self.text)?, self.vector_query(definition, options.byte_len())?];
        let (clauses, mut columns) = (&mut self.request.clauses, Columns::default());
        if !clauses.iter().any(|clause| matches!(clause, Clause::Load(_))) {
            columns.add(&"__key".into(), Source::Key)?;
            columns.add(self.fused_name.unwrap_or(&SCORE.into()), Source::Score)?;
        }
        self.fused_name.map(|name| columns.add(name, Source::Score)).transpose()?;
        let [of_text, of_vector] =
            self.score_names.map(|name| name.map(|name| columns.add(name, Source::Nothing)).transpose());
        if !clauses.iter().any(|clause| matches!(clause, Clause::Limit { .. })) {
            clauses.push(Clause::Limit { offset: 0, count: DEFAULT_LIMIT });
        }
        // Clients differ in where they put these.
        sort::by_key(clauses, |clause| match clause {
            Clause::Load(_) => 0,
            Clause::Sort { .. } => 2,
            Clause::Limit { .. } => 3,
            _ => 1,
        });
        let names = Names { definition, query: &Query::all(), has_score: true };
        let pipeline = Pipeline::parse(clauses, names, &mut columns, false)?;
        let mut words = Vec::new();
        queries[0].condition.scored_words(&mut words);
        let fusion = Fusion {
            method: self.method,
            metric: options.metric,
            has_words: !words.is_empty(),
            score_columns: [of_text?, of_vector?],
            pipeline,
        };
        Ok((queries, columns, fusion))
    }

    fn query(&self, definition: &Definition, text: &[u8]) -> Result<Query> {
        let Request { parameters, options, .. } = &self.request;
        let query = Query::parse(
            text,
            Settings { definition, parameters, dialect: options.dialect, language: options.language },
        )?;
        if query.vectors.is_empty() { Ok(query) } else { invalid("In FT.HYBRID, only VSIM may have a vector") }
    }

    /// The vector is a parameter, or stands in the request itself.
    fn vector_query(&self, definition: &Definition, byte_len: usize) -> Result<Query> {
        let parameter = self.vector.strip_prefix(b"$").and_then(|name| self.request.parameters.get(name));
        let bytes = parameter.map_or(self.vector, |bytes| &bytes[..]);
        if bytes.len() != byte_len {
            return invalid(format_args!("VSIM needs a vector of {byte_len} bytes, or a parameter with one"));
        }
        let mut query = self.filter.map_or(Ok(Query::all()), |filter| self.query(definition, filter))?;
        query.vectors.push(WantedVector { field: self.field, bytes: Bytes::copy_from_slice(bytes), name: None });
        let window = self.request.options.limit;
        let mut nearest = Nearest { count: self.nearest.count.min(window), ..self.nearest };
        if let Some(distance) = self.radius {
            query.restrict(vec![Condition::Near { vector: 0, distance }]);
            nearest = Nearest { count: window, measured_min: Some(Nearest::ALL) };
        }
        Ok(Query { nearest: Some((0, nearest)), ..query })
    }
}

/// `[count] name [k1 [b]]`. The count is not checked, since it is too high in the examples of Redis' manual.
fn read_scorer<'a>(arguments: &mut Arguments<'a>, bm25: &mut Bm25) -> Result<&'a Bytes> {
    let mut name = arguments.value("SCORER")?;
    if parse::<usize>(name).is_some() {
        name = arguments.value("SCORER")?;
    }
    for (parameter, max) in [(&mut bm25.k1, WEIGHT_MAX), (&mut bm25.b, 1.0)] {
        if keyword(name).starts_with("BM25") && arguments.0.first().is_some_and(|word| parse::<f64>(word).is_some()) {
            *parameter = arguments.amount("SCORER", max)?;
        }
    }
    Ok(name)
}

/// The words of an option, if their number comes next.
fn counted<'a>(arguments: &mut Arguments<'a>, option: &str) -> Result<Option<Arguments<'a>>> {
    arguments.0.first().and_then(|word| parse::<usize>(word)).map(|_| arguments.list(option)).transpose()
}

impl Fusion {
    /// Fuses the rows of both searches, the best first, and takes the steps.
    pub(super) fn run(&self, lists: [&[Row]; 2], columns: &Columns, work: &mut Work<'_>) -> Result<Rows> {
        let (mut rows, mut positions) = (Vec::new(), HashMap::default());
        for (side, list) in lists.into_iter().enumerate() {
            for (found, rank) in list.iter().zip(1_u32..) {
                work.spend(SORTING_STEPS)?;
                let position = *positions.entry(&found.rank.key).or_insert_with(|| {
                    rows.push(Row { score: 0.0, distance: 0.0, ..found.clone() });
                    rows.len() - 1
                });
                let score = match (side, self.metric) {
                    (0, _) if self.has_words => found.score,
                    (0, _) => 0.0,
                    (_, Metric::L2) => (1.0 + found.distance).recip(),
                    (_, Metric::Cosine | Metric::InnerProduct) => {
                        (1.0 - found.distance / 2.0).clamp(f64::MIN, f64::MAX)
                    }
                };
                rows[position].score += match self.method {
                    Method::Ranks(constant) => (constant + f64::from(rank)).recip(),
                    Method::Scores(factors) => factors[side] * score,
                };
                if let Some(column) = self.score_columns[side] {
                    rows[position].cells[column] = Cell::Number(score);
                }
            }
        }
        for row in &mut rows {
            for (cell, _) in
                row.cells.iter_mut().zip(&columns.sources).filter(|(_, source)| matches!(source, Source::Score))
            {
                *cell = Cell::Number(row.score);
            }
        }
        sort::by(&mut rows, |one, other| {
            other.score.total_cmp(&one.score).then_with(|| one.rank.order_of_writes(&other.rank))
        });
        self.pipeline.run(0, Rows { total: rows.len() as u64, rows }, work)
    }
}
