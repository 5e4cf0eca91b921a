//! GROUPBY. It keeps no row, only what its reducers need for each group.

use foldhash::{HashMap, HashSet};
use ringkv_base::util::sort;

use super::compare;
use super::partial::{Partial, elements};
use super::reducer::Reducer;
use crate::cell::Cell;
use crate::error::Result;
use crate::rows::{Row, RowBytes, Rows, check_bytes, reserve_for_one_row};
use crate::work::{SORTING_STEPS, Work};

/// The steps for finding the group of a row, and for each of its reducers.
const ROW_STEPS: usize = 100;

/// What the first steps of an aggregation have left of some shards.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Reduced {
    /// If they are groups, each has the cells that it is grouped by, and the rank of its first row.
    pub rows: Rows,
    /// For each group, one for each reducer.
    pub partials: Vec<Vec<Partial>>,
}

impl Reduced {
    /// About its memory.
    pub fn byte_len(&self) -> usize {
        self.rows.byte_len() + self.partials.iter().flatten().map(Partial::byte_len).sum::<usize>()
    }
}

/// The groups of the rows so far, in the order of their first rows.
pub(crate) struct Grouping<'a> {
    columns: &'a [usize],
    reducers: &'a [Reducer],
    groups: Vec<(Row, Vec<Partial>)>,
    /// By the identities of their cells.
    positions: HashMap<Vec<u8>, usize>,
    /// The identities of the distinct values, each behind the numbers of its group and its reducer.
    seen: HashSet<Vec<u8>>,
    identity: Vec<u8>,
    bytes: RowBytes,
}

impl<'a> Grouping<'a> {
    pub(super) fn new(columns: &'a [usize], reducers: &'a [Reducer]) -> Self {
        let (groups, positions, seen, identity, bytes) = Default::default();
        Self { columns, reducers, groups, positions, seen, identity, bytes }
    }

    /// The position of the group with these cells. If there is none, the caller has to append it.
    fn find<'c>(&mut self, cells: impl Iterator<Item = &'c Cell>) -> Option<usize> {
        self.identity.clear();
        cells.for_each(|cell| cell.write_identity(&mut self.identity));
        let known = self.positions.get(&self.identity).copied();
        if known.is_none() {
            self.positions.insert(self.identity.clone(), self.groups.len());
        }
        known
    }

    /// Adds a row to its group. With lists, it is in one group for each combination of their elements.
    pub(super) fn add(&mut self, row: &Row, work: &mut Work<'_>) -> Result<()> {
        let cells = self.columns.iter().map(|&column| &row.cells[column]);
        if !cells.clone().any(|cell| matches!(cell, Cell::List(_))) {
            return self.add_to(cells, row, work);
        }
        let mut lists: Vec<Vec<&Cell>> = Vec::new();
        let mut count = 0;
        for cell in cells {
            count += elements(cell).len();
            work.spend(SORTING_STEPS * elements(cell).len())?;
            reserve_for_one_row(count * size_of::<&Cell>())?;
            let mut list = Vec::from_iter(elements(cell));
            sort::by(&mut list, |one, other| one.order(other, false));
            lists.push(if list.is_empty() { vec![&Cell::Missing] } else { list });
        }
        let mut places = vec![0; lists.len()];
        loop {
            self.add_to(lists.iter().zip(&places).map(|(list, &place)| list[place]), row, work)?;
            let Some(last) = (0..lists.len()).rfind(|&list| places[list] + 1 < lists[list].len()) else {
                return Ok(());
            };
            places[last] += 1;
            places[last + 1..].fill(0);
        }
    }

    fn add_to<'c>(
        &mut self,
        cells: impl Iterator<Item = &'c Cell> + Clone,
        row: &Row,
        work: &mut Work<'_>,
    ) -> Result<()> {
        let position = self.find(cells.clone()).unwrap_or(self.groups.len());
        let Self { reducers, groups, seen, identity, bytes, .. } = self;
        work.spend(ROW_STEPS + identity.len())?;
        if position == groups.len() {
            let first = Row { rank: row.rank.clone(), cells: cells.cloned().collect(), ..Row::default() };
            bytes.add(first.byte_len() + identity.len() + reducers.len() * size_of::<Partial>())?;
            groups.push((first, reducers.iter().map(Partial::new).collect()));
        }
        for (number, (reducer, partial)) in reducers.iter().zip(&mut groups[position].1).enumerate() {
            let read_bytes = if let Reducer::Of(column, _) = reducer { row.cells[*column].byte_len() } else { 0 };
            work.spend(ROW_STEPS + read_bytes)?;
            let (gained, lost) = partial.add(reducer, row, &mut |value| {
                identity.clear();
                identity.extend((position * reducers.len() + number).to_ne_bytes());
                value.write_identity(identity);
                !seen.contains(identity) && seen.insert(identity.clone())
            });
            bytes.add(gained)?;
            bytes.remove(lost);
        }
        Ok(())
    }

    pub(super) fn into_reduced(self) -> Reduced {
        let total = self.groups.len() as u64;
        let (rows, partials) = self.groups.into_iter().unzip();
        Reduced { rows: Rows { total, rows }, partials }
    }

    /// One row for each group of all shards.
    pub(crate) fn merge(mut self, parts: Vec<Reduced>, work: &mut Work<'_>) -> Result<Rows> {
        check_bytes(parts.iter().map(Reduced::byte_len).sum())?;
        for (row, partials) in parts.into_iter().flat_map(|part| part.rows.rows.into_iter().zip(part.partials)) {
            work.spend(SORTING_STEPS + partials.iter().map(Partial::byte_len).sum::<usize>())?;
            let Some(position) = self.find(row.cells.iter()) else {
                self.groups.push((row, partials));
                continue;
            };
            let (first, known) = &mut self.groups[position];
            if row.rank.order_of_writes(&first.rank).is_lt() {
                *first = row;
            }
            for ((known, other), reducer) in known.iter_mut().zip(partials).zip(self.reducers) {
                known.merge(reducer, other);
            }
        }
        let by_cells: Vec<_> = (0..self.columns.len()).map(|column| (column, false)).collect();
        sort::by(&mut self.groups, |(one, _), (other, _)| {
            one.rank.order_of_writes(&other.rank).then_with(|| compare(one, other, &by_cells))
        });
        self.finish(work)
    }

    /// One row for each group.
    pub(super) fn finish(self, work: &mut Work<'_>) -> Result<Rows> {
        drop((self.positions, self.seen));
        let finish = |(Row { mut cells, .. }, partials): (Row, Vec<Partial>)| {
            cells.reserve_exact(partials.len());
            for (partial, reducer) in partials.into_iter().zip(self.reducers) {
                work.spend(partial.byte_len())?;
                cells.push(partial.finish(reducer));
            }
            Ok(Row { cells, ..Row::default() })
        };
        Ok(Rows { total: self.groups.len() as u64, rows: self.groups.into_iter().map(finish).collect::<Result<_>>()? })
    }
}
