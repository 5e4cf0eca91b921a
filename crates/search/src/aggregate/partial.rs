//! What a reducer keeps of the rows of a group so far. Those on numbers leave out all other values.

use foldhash::HashSet;
use ringkv_base::util::sort;

use super::compare;
use super::reducer::{Function, Reducer};
use crate::cell::Cell;
use crate::rows::{Rank, Row};

/// The partial result of a reducer. Those of several shards can be merged.
#[derive(Clone, PartialEq, Debug)]
pub enum Partial {
    /// How many rows or numbers there were, their sum or their extreme, and what rounding has taken from the sum.
    /// With that, a sum hardly depends on how the rows are divided among nodes.
    Total(u64, f64, f64),
    /// All numbers so far, for a quantile or a standard deviation.
    Numbers(Vec<f64>),
    /// Values, and their places if their order matters. Those of a sample are random.
    Values(Vec<Cell>, Vec<Rank>),
    /// The first row, once there is one. A list keeps this variant small.
    First(Vec<Row>),
}

impl Partial {
    /// That of no rows.
    pub(super) fn new(reducer: &Reducer) -> Self {
        match reducer {
            Reducer::Count | Reducer::Of(_, Function::Sum | Function::Average) => Self::Total(0, 0.0, 0.0),
            Reducer::Of(_, Function::Min) => Self::Total(0, f64::INFINITY, 0.0),
            Reducer::Of(_, Function::Max) => Self::Total(0, f64::NEG_INFINITY, 0.0),
            Reducer::Of(_, Function::Deviation | Function::Quantile(_)) => Self::Numbers(Vec::new()),
            Reducer::Of(_, Function::CountDistinct | Function::ToList | Function::Sample(_)) => {
                Self::Values(Vec::new(), Vec::new())
            }
            Reducer::Of(_, Function::First(_)) => Self::First(Vec::new()),
        }
    }

    /// About its memory.
    pub(super) fn byte_len(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Total(..) => 0,
                Self::Numbers(numbers) => size_of_val(&**numbers),
                Self::Values(values, ranks) => values.iter().map(Cell::byte_len).sum::<usize>() + size_of_val(&**ranks),
                Self::First(row) => row.iter().map(Row::byte_len).sum(),
            }
    }

    /// Takes the next row, and returns about how many bytes it has gained and lost. `is_new` is true once for each distinct value.
    pub(super) fn add(
        &mut self,
        reducer: &Reducer,
        row: &Row,
        is_new: &mut dyn FnMut(&Cell) -> bool,
    ) -> (usize, usize) {
        let Reducer::Of(column, function) = reducer else {
            self.merge(reducer, Self::Total(1, 0.0, 0.0));
            return (0, 0);
        };
        let cell = &row.cells[*column];
        match (&mut *self, function) {
            (Self::First(first), Function::First(order)) => {
                if first.first().is_some_and(|first| compare(row, first, order).is_ge()) {
                    return (0, 0);
                }
                let kept = Row { rank: row.rank.clone(), cells: row.cells.clone(), ..Row::default() };
                (kept.byte_len(), std::mem::replace(first, vec![kept]).iter().map(Row::byte_len).sum())
            }
            _ if *cell == Cell::Missing => (0, 0),
            (Self::Values(values, _), Function::CountDistinct) if is_new(cell) => {
                values.push(cell.clone());
                (cell.byte_len(), 0)
            }
            (Self::Values(values, ranks), Function::ToList | Function::Sample(_)) => {
                let size = if let Function::Sample(size) = function { Some(*size) } else { None };
                let mut gained = 0;
                for value in elements(cell).iter().filter(|value| size.is_some() || is_new(value)) {
                    gained += value.byte_len() + size_of::<Rank>();
                    values.push(value.clone());
                    ranks.push(size.map_or_else(
                        || row.rank.clone(),
                        |_| Rank { written_at: fastrand::u64(..), ..Rank::default() },
                    ));
                }
                let lost = size.filter(|size| values.len() > 2 * size).map_or(0, |size| self.keep_first(size));
                (gained, lost)
            }
            (Self::Numbers(numbers), _) if let Some(number) = cell.to_number() => {
                numbers.push(number);
                (size_of::<f64>(), 0)
            }
            (Self::Total(..), _) if let Some(number) = cell.to_number() => {
                self.merge(reducer, Self::Total(1, number, 0.0));
                (0, 0)
            }
            _ => (0, 0),
        }
    }

    /// Adds that of other shards.
    pub(super) fn merge(&mut self, reducer: &Reducer, other: Self) {
        match (&mut *self, other) {
            (Self::Total(count, value, error), Self::Total(other_count, other, other_error)) => {
                *count += other_count;
                *value = match reducer {
                    Reducer::Of(_, Function::Min) => value.min(other),
                    Reducer::Of(_, Function::Max) => value.max(other),
                    _ => {
                        *error += other_error + rounding_error(*value, other);
                        *value + other
                    }
                };
            }
            (Self::Numbers(numbers), Self::Numbers(others)) => numbers.extend(others),
            (Self::Values(values, ranks), Self::Values(others, other_ranks)) => {
                values.extend(others);
                ranks.extend(other_ranks);
                self.keep_first(usize::MAX);
            }
            (Self::First(first), Self::First(other)) if let Reducer::Of(_, Function::First(order)) = reducer => {
                first.extend(other);
                sort::by(first, |one, other| {
                    compare(one, other, order).then_with(|| one.rank.order_of_writes(&other.rank))
                });
                first.truncate(1);
            }
            _ => unreachable!("both are those of one reducer"),
        }
    }

    /// Sorts values by their places, if they have any, and keeps so many. Returns the bytes of the others.
    fn keep_first(&mut self, count: usize) -> usize {
        let before = self.byte_len();
        if let Self::Values(values, ranks) = self
            && !ranks.is_empty()
        {
            let mut placed: Vec<_> = values.drain(..).zip(ranks.drain(..)).collect();
            sort::by(&mut placed, |one, other| one.1.order_of_writes(&other.1));
            (*values, *ranks) = placed.into_iter().take(count).unzip();
        }
        before - self.byte_len()
    }

    /// The result of the reducer.
    #[expect(clippy::cast_precision_loss, reason = "counts of rows are far below 2^52")]
    pub(super) fn finish(mut self, reducer: &Reducer) -> Cell {
        if let Reducer::Of(_, Function::Sample(size)) = reducer {
            self.keep_first(*size);
        }
        match (self, reducer) {
            (Self::Total(count, ..), Reducer::Count) => Cell::Number(count as f64),
            (Self::Total(count, sum, error), Reducer::Of(_, Function::Average)) => {
                Cell::Number((sum + error) / count as f64)
            }
            (Self::Total(_, value, error), _) => Cell::Number(value + error),
            (Self::Numbers(numbers), Reducer::Of(_, Function::Quantile(share))) => {
                Cell::Number(quantile(numbers, *share))
            }
            (Self::Numbers(mut numbers), _) => {
                numbers.sort_unstable_by(f64::total_cmp);
                let count = numbers.len() as f64;
                let mean = numbers.iter().sum::<f64>() / count;
                let squares = numbers.iter().fold(0.0, |sum, number| sum + (number - mean).powi(2));
                Cell::Number((squares / (count - 1.0).max(1.0)).sqrt())
            }
            (Self::Values(values, _), Reducer::Of(_, Function::CountDistinct)) => {
                Cell::Number(distinct(values).count() as f64)
            }
            (Self::Values(values, _), Reducer::Of(_, Function::ToList)) => Cell::List(distinct(values).collect()),
            (Self::Values(values, _), _) => Cell::List(values),
            (Self::First(ref first), Reducer::Of(column, _)) if let [row] = &**first => row.cells[*column].clone(),
            (Self::First(_), _) => Cell::Missing,
        }
    }
}

/// What the sum of two numbers loses by rounding, as in the summation of Kahan and Neumaier.
fn rounding_error(one: f64, other: f64) -> f64 {
    let (larger, smaller) = if one.abs() >= other.abs() { (one, other) } else { (other, one) };
    let sum = one + other;
    if sum.is_finite() { larger - sum + smaller } else { 0.0 }
}

/// The elements of a list, or any other value alone. So no list holds lists.
pub(super) fn elements(cell: &Cell) -> &[Cell] {
    if let Cell::List(cells) = cell { cells } else { std::slice::from_ref(cell) }
}

fn distinct(values: Vec<Cell>) -> impl Iterator<Item = Cell> {
    let mut seen = HashSet::default();
    values.into_iter().filter(move |value| {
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
