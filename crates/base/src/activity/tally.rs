//! A table of bounded size that keeps the names with the largest sums.

use foldhash::HashMap;

use super::text::kept;

/// When a table has so many names, the half with the smaller sums is dropped.
pub(super) const NAMES_MAX: usize = 256;

/// The amounts that were added under one name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Amounts {
    pub(super) count: u64,
    pub(super) sum: u64,
    pub(super) largest: u64,
}

#[derive(Default)]
pub(super) struct Tally(pub(super) HashMap<Box<[u8]>, Amounts>);

impl Amounts {
    pub(super) fn of(amount: u64) -> Self {
        Self { count: 1, sum: amount, largest: amount }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.sum = self.sum.saturating_add(other.sum);
        self.largest = self.largest.max(other.largest);
    }
}

impl Tally {
    pub(super) fn add(&mut self, name: &[u8], amount: u64) {
        if let Some(amounts) = self.0.get_mut(kept(name)) {
            return amounts.add(Amounts::of(amount));
        }
        if self.0.len() >= NAMES_MAX {
            let mut sums: Vec<u64> = self.0.values().map(|amounts| amounts.sum).collect();
            let median = *sums.select_nth_unstable(NAMES_MAX / 2).1;
            self.0.retain(|_, amounts| amounts.sum > median);
        }
        self.0.insert(kept(name).into(), Amounts::of(amount));
    }
}
