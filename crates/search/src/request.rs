//! The options of a request, as they are read from its words.

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;

use super::aggregate::{self, Clause};
use super::arguments::{Arguments, keyword, parse, unknown};
use super::columns::property;
use super::definition::Definition;
use super::error::{Result, invalid, quoted};
use super::excerpts::Excerpts;
use super::query::{Condition, Proximity, filters};
use super::rows::ROWS_MAX;
use super::words::Language;

pub(super) const DEFAULT_LIMIT: usize = 10;
/// No cursor stays longer.
const DEFAULT_CURSOR: CursorOptions = CursorOptions { count: 1000, idle_max: Duration::from_mins(5) };

const LEFT_OUT: &[&str] =
    &["NOSTOPWORDS", "WITHSORTKEYS", "INKEYS", "INFIELDS", "EXPANDER", "EXPLAINSCORE", "PAYLOAD", "FORMAT"];

/// From this dialect on, a path gives an array of all that it selects.
pub(super) const ARRAYS_DIALECT: usize = 3;

/// The command of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verb {
    /// FT.SEARCH, which returns the matching documents.
    Search,
    /// FT.AGGREGATE, which groups and transforms the matching documents.
    Aggregate,
    /// FT.TAGVALS. Its only word is a field, and it has a row for each tag.
    Tags,
    /// The text search of FT.HYBRID, which is parsed from the same words as its vector search.
    HybridText,
    /// The vector search of FT.HYBRID.
    HybridVector,
}

/// The options that are plain values.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub(crate) offset: usize,
    pub(crate) limit: usize,
    /// Whether the reply has the fields of documents; false with `NOCONTENT` or `RETURN 0`.
    pub has_fields: bool,
    /// Whether scores are wanted (`WITHSCORES` or `ADDSCORES`).
    pub has_scores: bool,
    /// Whether the reply has a payload entry for each document (`WITHPAYLOADS`).
    pub has_payloads: bool,
    /// The options of `WITHCURSOR`; `None` if all rows are sent at once.
    pub cursor: Option<CursorOptions>,
    /// The request's own time limit; `None` if `TIMEOUT` is absent or 0.
    pub timeout: Option<Duration>,
    pub(super) dialect: usize,
    pub(super) language: Option<Language>,
}

/// How many rows a page has, and how long a cursor stays without a read.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    /// The most rows that one read returns.
    pub count: usize,
    /// How long the cursor is kept without a read.
    pub idle_max: Duration,
}

/// A request while its words are read. The query is parsed when its parameters are known, and names when the query is.
pub(super) struct Request<'a> {
    definition: &'a Definition,
    pub(super) options: Options,
    pub(super) filters: Vec<Condition>,
    pub(super) is_verbatim: bool,
    pub(super) excerpts: Option<Box<Excerpts>>,
    pub(super) proximity: Proximity,
    pub(super) scorer: Option<&'a Bytes>,
    pub(super) tanh_factor: f64,
    pub(super) parameters: HashMap<&'a [u8], &'a Bytes>,
    pub(super) returned: Option<Arguments<'a>>,
    pub(super) sorted_by: Option<(Bytes, bool)>,
    pub(super) clauses: Vec<Clause<'a>>,
}

impl<'a> Request<'a> {
    pub(super) fn new(definition: &'a Definition, verb: Verb) -> Self {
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
            definition,
            options,
            filters: Vec::new(),
            is_verbatim: false,
            excerpts: None,
            proximity: Proximity::default(),
            scorer: None,
            tanh_factor: 4.0,
            parameters,
            returned: None,
            sorted_by: None,
            clauses: Vec::new(),
        }
    }

    pub(super) fn parse_option(&mut self, verb: Verb, word: &[u8], arguments: &mut Arguments<'a>) -> Result<()> {
        let (option, options) = (&*keyword(word), &mut self.options);
        match (option, verb) {
            ("VERBATIM", _) => self.is_verbatim = true,
            // A negative slop is none.
            ("SLOP", _) => {
                self.proximity.slop = arguments.parsed(option, "whole number", parse::<i32>)?.try_into().ok();
            }
            ("INORDER", _) => self.proximity.is_ordered = true,
            ("LANGUAGE", _) => options.language = Some(Language::parse(arguments.value(option)?)?),
            ("DIALECT", _) => options.dialect = arguments.count(option, 1..=4)?,
            ("TIMEOUT", _) => {
                let milliseconds = arguments.count(option, 0..=u32::MAX as usize)?;
                options.timeout = (milliseconds > 0).then(|| Duration::from_millis(milliseconds as u64));
            }
            ("PARAMS", _) => self.parse_parameters(arguments.list(option)?)?,
            ("SCORER", _) => self.scorer = Some(arguments.value(option)?),
            ("BM25STD_TANH_FACTOR", _) => {
                self.tanh_factor = arguments.parsed(option, "positive whole number", parse::<NonZeroU32>)?.get().into();
            }
            // Counts are always exact.
            ("WITHCOUNT" | "WITHOUTCOUNT", _) => {}
            ("WITHSCORES", Verb::Search) | ("ADDSCORES", Verb::Aggregate) => options.has_scores = true,
            ("FILTER", Verb::Search) => self.filters.push(filters::numeric(self.definition, arguments)?),
            ("GEOFILTER", Verb::Search) => self.filters.push(filters::geo(self.definition, arguments)?),
            ("HIGHLIGHT", Verb::Search) => {
                self.excerpts.get_or_insert_default().parse_highlight(self.definition, arguments)?;
            }
            ("SUMMARIZE", Verb::Search) => {
                self.excerpts.get_or_insert_default().parse_summary(self.definition, arguments)?;
            }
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
