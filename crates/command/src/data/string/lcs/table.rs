//! The table from which the longest common subsequence is read.
//!
//! The entry for a pair of prefixes is the length of their longest common subsequence. Backtracking only has to know
//! which of two neighbours is larger, so the table keeps one bit per entry, and the lengths of a single row. Rows run
//! along the shorter value, so that a row takes little time.

use crate::errors::CommandError;

/// Limit of the table's size if it had 32 bits per entry. It is that of Redis, where the largest value is 512 MiB.
const BYTES_MAX: usize = 512 << 20;

/// Two values being compared.
#[derive(Debug)]
pub(super) struct LcsTable<'a> {
    one: &'a [u8],
    other: &'a [u8],
    /// The last finished row: what each prefix of the shorter value has in common with so much of the longer one.
    lengths: Vec<u32>,
    /// For each pair, whether backtracking steps back in `one`, not in `other`; empty if only the length is needed.
    backtrack: Vec<u64>,
}

/// A run of bytes that both values have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Match {
    /// Where it begins in the first value.
    pub(super) one: usize,
    /// Where it begins in the second.
    pub(super) other: usize,
    pub(super) length: usize,
}

impl<'a> LcsTable<'a> {
    /// Starts a comparison. [`Self::matches`] works only if `with_matches` is set.
    pub(super) fn new(one: &'a [u8], other: &'a [u8], with_matches: bool) -> Result<Self, CommandError> {
        if is_too_large(one.len(), other.len()) {
            return Err(CommandError::LcsTooLarge);
        }
        let (longer, shorter) = (one.len().max(other.len()), one.len().min(other.len()));
        let words = if with_matches { longer * words_per_row(shorter) } else { 0 };
        Ok(Self { one, other, lengths: vec![0; shorter + 1], backtrack: vec![0; words] })
    }

    /// Compares all pairs, in one row for each byte of the longer value.
    pub(super) fn fill(&mut self) {
        let (longer, shorter) = self.by_length();
        for (number, &byte) in longer.iter().enumerate() {
            self.add_row(number, byte, shorter);
        }
    }

    fn add_row(&mut self, number: usize, byte: u8, shorter: &[u8]) {
        let is_one_longer = self.is_one_longer();
        let words = words_per_row(shorter.len());
        let row = match self.backtrack.is_empty() {
            true => &mut [],
            false => &mut self.backtrack[number * words..][..words],
        };
        let (mut left, mut diagonal) = (0, 0);
        for (column, other) in shorter.iter().enumerate() {
            let above = self.lengths[column + 1];
            let length = if *other == byte { diagonal + 1 } else { above.max(left) };
            // `above` lacks the last byte of the longer value, `left` that of the shorter one.
            let shorten_one = if is_one_longer { above > left } else { left > above };
            if let Some(word) = row.get_mut(column / 64) {
                *word |= u64::from(shorten_one) << (column % 64);
            }
            self.lengths[column + 1] = length;
            (left, diagonal) = (length, above);
        }
    }

    /// The length of the longest common subsequence, once the table is finished.
    pub(super) fn length(&self) -> usize {
        self.lengths.last().map_or(0, |length| *length as usize)
    }

    /// The matches, last one first. Of several longest common subsequences it is the one that Redis finds.
    pub(super) fn matches(&self) -> Vec<Match> {
        let mut matches: Vec<Match> = Vec::new();
        let (mut one, mut other) = (self.one.len(), self.other.len());
        while one > 0 && other > 0 {
            if self.one[one - 1] == self.other[other - 1] {
                match matches.last_mut().filter(|last| (last.one, last.other) == (one, other)) {
                    Some(last) => *last = Match { one: one - 1, other: other - 1, length: last.length + 1 },
                    None => matches.push(Match { one: one - 1, other: other - 1, length: 1 }),
                }
                (one, other) = (one - 1, other - 1);
            } else if self.backtracks_in_one(one - 1, other - 1) {
                one -= 1;
            } else {
                other -= 1;
            }
        }
        matches
    }

    /// The bytes of these matches, in order.
    pub(super) fn text(&self, matches: &[Match]) -> Vec<u8> {
        let parts = matches.iter().rev().map(|found| &self.one[found.one..found.one + found.length]);
        parts.collect::<Vec<_>>().concat()
    }

    fn backtracks_in_one(&self, one: usize, other: usize) -> bool {
        let (row, column) = if self.is_one_longer() { (one, other) } else { (other, one) };
        let words = words_per_row(self.by_length().1.len());
        self.backtrack[row * words + column / 64] >> (column % 64) & 1 == 1
    }

    /// The longer value and the shorter.
    fn by_length(&self) -> (&'a [u8], &'a [u8]) {
        if self.is_one_longer() { (self.one, self.other) } else { (self.other, self.one) }
    }

    fn is_one_longer(&self) -> bool {
        self.one.len() >= self.other.len()
    }
}

fn words_per_row(columns: usize) -> usize {
    columns.div_ceil(64)
}

/// The most memory of a comparison of strings with these lengths; 0 if they are refused as too long.
pub(super) fn memory_for(one: usize, other: usize) -> usize {
    if is_too_large(one, other) {
        return 0;
    }
    one + other + one.max(other) * words_per_row(one.min(other)) * size_of::<u64>()
}

fn is_too_large(one: usize, other: usize) -> bool {
    (one + 1).saturating_mul(other + 1).saturating_mul(size_of::<u32>()) > BYTES_MAX
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reference implementation with a table of all lengths: the length, and the matching pairs, last one first.
    fn textbook(one: &[u8], other: &[u8]) -> (usize, Vec<(usize, usize)>) {
        let mut lengths = vec![vec![0; other.len() + 1]; one.len() + 1];
        for i in 1..=one.len() {
            for j in 1..=other.len() {
                lengths[i][j] = match one[i - 1] == other[j - 1] {
                    true => lengths[i - 1][j - 1] + 1,
                    false => lengths[i - 1][j].max(lengths[i][j - 1]),
                };
            }
        }
        let (mut i, mut j, mut pairs) = (one.len(), other.len(), Vec::new());
        while i > 0 && j > 0 {
            if one[i - 1] == other[j - 1] {
                (i, j) = (i - 1, j - 1);
                pairs.push((i, j));
            } else if lengths[i - 1][j] > lengths[i][j - 1] {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        (lengths[one.len()][other.len()], pairs)
    }

    proptest! {
        #[test]
        fn one_bit_per_pair_backtracks_as_all_lengths_do(
            one in prop::collection::vec(b'a'..b'd', 0..90),
            other in prop::collection::vec(b'a'..b'd', 0..90),
        ) {
            let mut table = LcsTable::new(&one, &other, true).unwrap();
            table.fill();
            let matches = table.matches();
            let found: Vec<_> = matches
                .iter()
                .flat_map(|found| (0..found.length).rev().map(|at| (found.one + at, found.other + at)))
                .collect();
            prop_assert_eq!((table.length(), found), textbook(&one, &other));
            prop_assert_eq!(table.text(&matches).len(), table.length());
        }
    }

    #[test]
    fn the_bound_is_that_of_redis() {
        let value = vec![0; 11_585];
        assert!(LcsTable::new(&value[..11_584], &value[..11_584], false).is_ok());
        assert!(LcsTable::new(&value, &value[..11_584], false).is_err());
        assert!(LcsTable::new(&value, &[], false).is_ok());
    }
}
