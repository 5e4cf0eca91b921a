//! The steps of FT.AGGREGATE. A searcher takes the first of them while it reads its documents, and the client's node takes the rest.

mod dates;
mod expression;
mod functions;
mod grouping;
mod partial;
mod reducer;
mod reduction;

use bytes::Bytes;

pub(super) use self::expression::Expression;
pub(super) use self::functions::is_true;
use self::grouping::Grouping;
pub use self::grouping::Reduced;
pub use self::partial::Partial;
use self::reducer::Reducer;
pub(super) use self::reduction::Reduction;
use ringkv_base::util::sort;

use super::arguments::Arguments;
use super::cell::Cell;
use super::columns::{COLUMNS_MAX, Columns, Names, SCORE, Source, position_or_add, property};
use super::error::{Result, invalid, quoted};
use super::rows::{Row, RowBytes, Rows};
use super::work::{SORTING_STEPS, Work};

/// The words of a step, or of LOAD.
pub(super) enum Clause<'a> {
    /// Without words, it loads all fields.
    Load(Option<Arguments<'a>>),
    Filter(&'a Bytes),
    Apply {
        expression: &'a Bytes,
        name: &'a Bytes,
    },
    Sort {
        properties: Arguments<'a>,
        max: usize,
    },
    Limit {
        offset: usize,
        count: usize,
    },
    Group {
        properties: Arguments<'a>,
        reducers: Vec<ReducerWords<'a>>,
    },
}

pub(super) struct ReducerWords<'a> {
    function: &'a Bytes,
    arguments: Arguments<'a>,
    name: Option<&'a Bytes>,
}

impl Clause<'_> {
    /// About how often it may go through the bytes of the rows.
    pub(super) fn passes(&self) -> usize {
        /// A part of an expression is written with at least so many bytes, as a rule.
        const PART_BYTES: usize = 8;
        match self {
            Self::Load(_) | Self::Limit { .. } => 0,
            Self::Filter(expression) | Self::Apply { expression, .. } => expression.len().div_ceil(PART_BYTES),
            Self::Sort { properties, .. } => properties.0.len(),
            Self::Group { reducers, .. } => 1 + reducers.len(),
        }
    }
}

/// Reads the words of the clause that begins with `keyword`; `None` if none does.
pub(super) fn parse_clause<'a>(keyword: &str, arguments: &mut Arguments<'a>) -> Result<Option<Clause<'a>>> {
    let alias = |arguments: &mut Arguments<'a>| arguments.take("AS").then(|| arguments.value("AS")).transpose();
    Ok(Some(match keyword {
        "LOAD" if arguments.take("*") => Clause::Load(None),
        "LOAD" => Clause::Load(Some(arguments.list(keyword)?)),
        "FILTER" => Clause::Filter(arguments.value(keyword)?),
        "APPLY" => {
            let expression = arguments.value(keyword)?;
            Clause::Apply { expression, name: alias(arguments)?.unwrap_or(expression) }
        }
        "SORTBY" => {
            let properties = arguments.list(keyword)?;
            let max = if arguments.take("MAX") { arguments.count("MAX", 0..=usize::MAX)? } else { 0 };
            Clause::Sort { properties, max }
        }
        "LIMIT" => {
            let offset = arguments.count(keyword, 0..=usize::MAX)?;
            Clause::Limit { offset, count: arguments.count(keyword, 0..=usize::MAX)? }
        }
        "GROUPBY" => {
            let (properties, mut reducers) = (arguments.list(keyword)?, Vec::new());
            while arguments.take("REDUCE") {
                let function = arguments.value("REDUCE")?;
                reducers.push(ReducerWords { function, arguments: arguments.list("REDUCE")?, name: alias(arguments)? });
            }
            Clause::Group { properties, reducers }
        }
        _ => return Ok(None),
    }))
}

/// The steps of an aggregation. They know columns by their positions.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    steps: Vec<Step>,
    /// The columns since the last GROUPBY, and how many of them it has grouped by.
    grouped: Option<(Vec<Bytes>, usize)>,
}

#[derive(Debug)]
enum Step {
    Filter(Expression),
    Apply(Expression, usize),
    /// Each column with whether its largest value is first.
    Sort(Vec<(usize, bool)>),
    Limit {
        offset: usize,
        count: usize,
    },
    Group(Vec<usize>, Vec<Reducer>),
}

/// The columns that a step can name. Before the first GROUPBY, those of the schema are loaded when they are named.
struct Scope<'a> {
    names: Names<'a>,
    loaded: &'a mut Columns,
    grouped: Option<(Vec<Bytes>, usize)>,
}

impl Scope<'_> {
    /// The position of a column that a step reads.
    fn find(&mut self, name: &Bytes) -> Result<usize> {
        let position = self.find_or_load(name)?;
        if self.grouped.is_none() {
            self.loaded.are_read[position] = true;
        }
        Ok(position)
    }

    fn find_or_load(&mut self, name: &Bytes) -> Result<usize> {
        let present = self.grouped.as_ref().map_or(&self.loaded.names, |(names, _)| names);
        if let Some(position) = present.iter().position(|known| known == name) {
            return Ok(position);
        }
        let source = if self.loaded.wants_content { Some(self.names.any(name)?) } else { self.names.known(name) };
        match source.filter(|_| self.grouped.is_none()) {
            Some(source) => self.loaded.add(name, self.names.typed(source)),
            None => invalid(format_args!("Property {} not loaded nor in pipeline", quoted(name))),
        }
    }

    /// The position of a column that a step writes.
    fn add(&mut self, name: &Bytes) -> Result<usize> {
        match &mut self.grouped {
            Some((names, _)) => position_or_add(names, name),
            None => self.loaded.add(name, Source::Nothing),
        }
    }

    fn load(&mut self, words: Option<Arguments<'_>>) -> Result<()> {
        if self.grouped.is_some() {
            return invalid("LOAD has to come before GROUPBY");
        }
        self.loaded.wants_content |= words.is_none();
        let mut words = words.unwrap_or(Arguments(&[]));
        while let Some(loaded) = words.next().map(property) {
            let name = if words.take("AS") { words.value("AS")? } else { &loaded };
            self.loaded.add(name, self.names.typed(self.names.any(&loaded)?))?;
        }
        Ok(())
    }

    /// The columns that rows are sorted by, each perhaps with ASC or DESC.
    fn order(&mut self, mut words: Arguments<'_>) -> Result<Vec<(usize, bool)>> {
        let mut order: Vec<(usize, bool)> = Vec::new();
        while let Some(word) = words.next() {
            let (column, is_descending) = (self.find(&property(word))?, !words.take("ASC") && words.take("DESC"));
            if order.iter().all(|&(earlier, _)| earlier != column) {
                order.push((column, is_descending));
            }
        }
        Ok(order)
    }

    fn group(&mut self, properties: Arguments<'_>, words: &[ReducerWords<'_>]) -> Result<Step> {
        if properties.0.len() + words.len() > COLUMNS_MAX {
            return invalid(format_args!("GROUPBY may make {COLUMNS_MAX} columns"));
        }
        let mut names: Vec<Bytes> = properties.0.iter().map(property).collect();
        let columns: Vec<usize> = names.iter().map(|name| self.find(name)).collect::<Result<_>>()?;
        let reducers = words.iter().map(|words| Reducer::parse(words, self)).collect::<Result<_>>()?;
        names.extend(words.iter().map(reducer::name_of));
        self.grouped = Some((names, columns.len()));
        Ok(Step::Group(columns, reducers))
    }
}

impl Pipeline {
    /// Parses the clauses, and adds the columns that have to be loaded for them.
    pub(super) fn parse(
        clauses: &[Clause<'_>],
        names: Names<'_>,
        loaded: &mut Columns,
        has_scores: bool,
    ) -> Result<Self> {
        if clauses.len() > COLUMNS_MAX {
            return invalid(format_args!("An aggregation may have {COLUMNS_MAX} steps"));
        }
        if has_scores {
            loaded.add(&SCORE.into(), Source::Score)?;
        }
        loaded.add_distances(names.query)?;
        let (mut scope, mut steps) = (Scope { names, loaded, grouped: None }, Vec::new());
        for clause in clauses {
            match *clause {
                Clause::Load(words) => scope.load(words)?,
                Clause::Filter(text) => {
                    steps.push(Step::Filter(Expression::parse(text, &mut |name| scope.find(name))?));
                }
                Clause::Apply { expression, name } => {
                    let expression = Expression::parse(expression, &mut |name| scope.find(name))?;
                    steps.push(Step::Apply(expression, scope.add(name)?));
                }
                Clause::Sort { properties, max } => {
                    steps.push(Step::Sort(scope.order(properties)?));
                    steps.extend((max > 0).then_some(Step::Limit { offset: 0, count: max }));
                }
                Clause::Limit { offset, count } => steps.push(Step::Limit { offset, count }),
                Clause::Group { properties, ref reducers } => steps.push(scope.group(properties, reducers)?),
            }
        }
        Ok(Self { steps, grouped: scope.grouped })
    }

    /// Whether its steps can make far more of the rows than they are given. A later GROUPBY may group by the lists of an earlier one.
    pub(super) fn may_grow(&self) -> bool {
        let grows = |step: &Step| matches!(step, Step::Filter(expression) | Step::Apply(expression, _) if expression.may_grow());
        self.steps.iter().any(grows) || self.steps.iter().filter(|step| matches!(step, Step::Group(..))).count() > 1
    }

    /// How many of the first rows can have an effect.
    pub(super) fn rows_needed(&self) -> usize {
        rows_needed_by(&self.steps)
    }

    /// The names of the cells after the last step.
    pub(super) fn names<'a>(&'a self, loaded: &'a Columns) -> &'a Vec<Bytes> {
        self.grouped.as_ref().map_or(&loaded.names, |(names, _)| names)
    }

    /// How many of them were grouped by.
    pub(super) fn grouped_by(&self) -> usize {
        self.grouped.as_ref().map_or(0, |&(_, count)| count)
    }

    /// How many of its first steps look at one row at a time.
    pub(super) fn steps_of_rows(&self) -> usize {
        self.steps.iter().take_while(|step| matches!(step, Step::Filter(_) | Step::Apply(..))).count()
    }

    /// Whether all its steps look at one row at a time.
    pub(super) fn has_only_steps_of_rows(&self) -> bool {
        self.steps_of_rows() == self.steps.len()
    }

    /// The first step that looks at several rows, if that is a GROUPBY.
    pub(super) fn first_grouping(&self) -> Option<Grouping<'_>> {
        let Step::Group(columns, reducers) = self.steps.get(self.steps_of_rows())? else { return None };
        Some(Grouping::new(columns, reducers))
    }

    /// Takes the steps behind the first `done` ones. The total of the result is its number of rows without the last limits.
    pub(super) fn run(&self, done: usize, Rows { mut total, mut rows }: Rows, work: &mut Work<'_>) -> Result<Rows> {
        let mut bytes = RowBytes::default();
        for step in &self.steps[done..] {
            match step {
                Step::Filter(expression) => {
                    let mut kept = Vec::new();
                    for row in rows {
                        if functions::is_true(&expression.evaluate(&row.cells, work)?) {
                            kept.push(row);
                        }
                    }
                    (total, rows) = (kept.len() as u64, kept);
                }
                Step::Apply(expression, column) => {
                    for row in &mut rows {
                        bytes.add(apply(expression, *column, row, work)?)?;
                    }
                }
                Step::Sort(order) => {
                    work.spend(SORTING_STEPS * rows.len() * order.len())?;
                    sort::by(&mut rows, |one, other| compare(one, other, order));
                }
                Step::Limit { offset, count } => {
                    rows.drain(..rows.len().min(*offset));
                    rows.truncate(*count);
                }
                Step::Group(columns, reducers) => {
                    let mut grouping = Grouping::new(columns, reducers);
                    rows.into_iter().try_for_each(|row| grouping.add(&row, work))?;
                    Rows { total, rows } = grouping.finish(work)?;
                }
            }
        }
        Ok(Rows { total, rows })
    }
}

/// How many of the first rows can have an effect on these steps.
fn rows_needed_by(steps: &[Step]) -> usize {
    match steps.iter().find(|step| !matches!(step, Step::Apply(..))) {
        Some(Step::Limit { offset, count }) => offset.saturating_add(*count),
        _ => usize::MAX,
    }
}

/// Gives a column of a row the value of an expression, and returns its size.
fn apply(expression: &Expression, column: usize, row: &mut Row, work: &mut Work<'_>) -> Result<usize> {
    let value = expression.evaluate(&row.cells, work)?;
    row.cells.resize(row.cells.len().max(column + 1), Cell::Missing);
    row.cells[column] = value;
    Ok(row.cells[column].byte_len())
}

fn compare(one: &Row, other: &Row, order: &[(usize, bool)]) -> std::cmp::Ordering {
    let mut orders =
        order.iter().map(|&(column, is_descending)| one.cells[column].order(&other.cells[column], is_descending));
    orders.find(|order| order.is_ne()).unwrap_or(std::cmp::Ordering::Equal)
}
