//! The reducers of GROUPBY. Those on numbers leave out all other values.

use bytes::Bytes;
use foldhash::HashSet;

use super::{ReducerWords, Scope, compare};
use crate::search::arguments::{Arguments, keyword};
use crate::search::cell::Cell;
use crate::search::columns::property;
use crate::search::error::{Result, invalid, not_offered, quoted};
use crate::search::rows::{ROWS_MAX, Row};
use crate::search::work::Work;

/// The steps for one row of a group.
const ROW_STEPS: usize = 100;

#[derive(Debug)]
pub(super) enum Reducer {
    Count,
    /// A function of the values in a column.
    Of(usize, Function),
}

#[derive(Debug)]
pub(super) enum Function {
    CountDistinct,
    Sum,
    Min,
    Max,
    Average,
    Deviation,
    Quantile(f64),
    ToList,
    /// The value of the row that is first in this order.
    First(Vec<(usize, bool)>),
    Sample(usize),
}

/// The name of the column of a reducer.
pub(super) fn name_of(words: &ReducerWords<'_>) -> Bytes {
    words.name.cloned().unwrap_or_else(|| {
        let arguments: Vec<Bytes> = words.arguments.0.iter().map(property).collect();
        [&b"__generated_alias"[..], words.function, &arguments.join(&b',')].concat().to_ascii_lowercase().into()
    })
}

impl Reducer {
    pub(super) fn parse(words: &ReducerWords<'_>, scope: &mut Scope<'_>) -> Result<Self> {
        let (name, mut arguments) = (&*keyword(words.function), words.arguments);
        let reducer = match name {
            "COUNT" => Self::Count,
            _ => {
                let column = scope.find(&property(arguments.value(name)?))?;
                Self::Of(column, Function::parse(name, &mut arguments, scope)?)
            }
        };
        match arguments.next() {
            Some(word) => invalid(format_args!("Bad arguments for {name}: {} is one too many", quoted(word))),
            None => Ok(reducer),
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "counts of rows are far below 2^52")]
    pub(super) fn reduce(&self, rows: &[&Row], work: &mut Work<'_>) -> Result<Cell> {
        let Self::Of(column, function) = self else { return Ok(Cell::Number(rows.len() as f64)) };
        let values = rows.iter().map(|row| &row.cells[*column]).filter(|&cell| *cell != Cell::Missing);
        work.spend(ROW_STEPS * rows.len() + values.clone().map(Cell::byte_len).sum::<usize>())?;
        let numbers = values.clone().filter_map(Cell::to_number);
        let count = || numbers.clone().count() as f64;
        let sum = || numbers.clone().fold(0.0, |sum, number| sum + number);
        Ok(Cell::Number(match function {
            Function::CountDistinct => distinct(values.clone()).count() as f64,
            Function::Sum => sum(),
            Function::Min => numbers.fold(f64::INFINITY, f64::min),
            Function::Max => numbers.fold(f64::NEG_INFINITY, f64::max),
            Function::Average => sum() / count(),
            Function::Deviation => {
                let mean = sum() / count();
                (numbers.clone().fold(0.0, |sum, number| sum + (number - mean).powi(2)) / (count() - 1.0).max(1.0))
                    .sqrt()
            }
            Function::Quantile(share) => quantile(numbers.collect(), *share),
            Function::ToList => return Ok(Cell::List(distinct(values.clone().flat_map(elements)).cloned().collect())),
            Function::First(order) => {
                let first = rows.iter().min_by(|one, other| compare(one, other, order));
                return Ok(first.map_or(Cell::Missing, |row| row.cells[*column].clone()));
            }
            Function::Sample(size) => {
                let mut sample: Vec<&Cell> = values.clone().flat_map(elements).collect();
                fastrand::shuffle(&mut sample);
                return Ok(Cell::List(sample.into_iter().take(*size).cloned().collect()));
            }
        }))
    }
}

impl Function {
    /// Parses the arguments behind the column.
    fn parse(name: &str, arguments: &mut Arguments<'_>, scope: &mut Scope<'_>) -> Result<Self> {
        Ok(match name {
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Self::CountDistinct,
            "SUM" => Self::Sum,
            "MIN" => Self::Min,
            "MAX" => Self::Max,
            "AVG" => Self::Average,
            "STDDEV" => Self::Deviation,
            "QUANTILE" => Self::Quantile(arguments.amount(name, 1.0)?),
            "TOLIST" => Self::ToList,
            "FIRST_VALUE" if arguments.take("BY") => {
                Self::First(scope.order(Arguments(std::mem::take(&mut arguments.0)))?)
            }
            "FIRST_VALUE" => Self::First(Vec::new()),
            "RANDOM_SAMPLE" => Self::Sample(arguments.count(name, 0..=ROWS_MAX)?),
            _ => return not_offered(format_args!("the reducer {}", quoted(name.as_bytes()))),
        })
    }
}

/// The elements of a list, or any other value alone. So no list holds lists.
fn elements(cell: &Cell) -> &[Cell] {
    if let Cell::List(cells) = cell { cells } else { std::slice::from_ref(cell) }
}

fn distinct<'a>(values: impl Iterator<Item = &'a Cell>) -> impl Iterator<Item = &'a Cell> {
    let mut seen = HashSet::default();
    values.filter(move |value| {
        let mut identity = Vec::new();
        value.write_identity(&mut identity);
        seen.insert(identity)
    })
}

/// The smallest number that this share of them does not exceed.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it is a share of a length"
)]
fn quantile(mut numbers: Vec<f64>, share: f64) -> f64 {
    if numbers.is_empty() {
        return f64::NAN;
    }
    let rank = ((share * numbers.len() as f64).ceil() as usize).clamp(1, numbers.len());
    *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
}
