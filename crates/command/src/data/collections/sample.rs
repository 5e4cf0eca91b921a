//! Random elements of a collection, chosen by index: the counts of HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP.

use std::collections::BTreeSet;

use ringkv_cluster::handler::UpdateContext;

use super::arguments::{is, negatable};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::work::Work;

/// The maximum size of a sample with repetitions. Nothing else bounds the time and memory that such a sample takes.
const REPEATED_MAX: usize = 1 << 20;

/// A request for random elements: distinct ones if its count is positive, and with repetitions if it is negative.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sample(i64);

impl Sample {
    /// Parses a count.
    pub(crate) fn parse(count: &[u8]) -> Result<Self, CommandError> {
        negatable(count).map(Self)
    }

    /// Parses `count [keyword]`, and tells whether the keyword is there.
    pub(crate) fn parse_with(args: &[&[u8]], keyword: &str) -> Result<(Self, bool), CommandError> {
        let sample = Self::parse(args[0])?;
        match args[1..] {
            [] => Ok((sample, false)),
            [word] if is(word, keyword) && sample.0.abs() <= i64::MAX / 2 => Ok((sample, true)),
            [word] if is(word, keyword) => Err(CommandError::text("ERR value is out of range")),
            _ => Err(CommandError::Syntax),
        }
    }

    /// Announces the work and the memory of choosing among `len` elements.
    pub(crate) fn announce(self, context: &mut UpdateContext<'_>, len: usize) -> Result<(), CommandError> {
        let count = self.count().min(if self.0 >= 0 { len } else { REPEATED_MAX });
        Work::Elements(count).announce(context)?;
        reserve::building(context, || count * reserve::ELEMENT_BYTES)
    }

    fn count(self) -> usize {
        usize::try_from(self.0.unsigned_abs()).unwrap_or(usize::MAX)
    }

    /// Chooses among `len` elements. Distinct indices are in ascending order.
    pub(crate) fn indices(self, len: usize) -> Result<Vec<usize>, CommandError> {
        let count = self.count();
        if self.0 >= 0 || len == 0 {
            return Ok(distinct(len, count));
        }
        if count > REPEATED_MAX {
            return Err(CommandError::text(format!(
                "ERR value is out of range, a negative count may ask for at most {REPEATED_MAX} elements"
            )));
        }
        Ok(std::iter::repeat_with(|| fastrand::usize(..len)).take(count).collect())
    }
}

/// Up to `count` distinct indices below `len`, in ascending order. This is Floyd's algorithm: every subset is equally
/// likely, and the time depends only on `count`.
pub(crate) fn distinct(len: usize, count: usize) -> Vec<usize> {
    if count >= len {
        return (0..len).collect();
    }
    let mut chosen = BTreeSet::new();
    for last in len - count..len {
        if !chosen.insert(fastrand::usize(..=last)) {
            chosen.insert(last);
        }
    }
    chosen.into_iter().collect()
}

/// The elements at `indices`. Where these are many, one pass over `all` elements is faster than a lookup of each.
pub(crate) fn select<T: Copy>(
    indices: &[usize],
    all: impl ExactSizeIterator<Item = T>,
    get: impl Fn(usize) -> Option<T>,
) -> Vec<T> {
    if indices.len() < all.len() / 8 {
        return indices.iter().filter_map(|&index| get(index)).collect();
    }
    let all: Vec<T> = all.collect();
    indices.iter().map(|&index| all[index]).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_subset_is_about_equally_likely() {
        fastrand::seed(1);
        let mut times = BTreeMap::new();
        for _ in 0..10_000 {
            *times.entry(distinct(5, 2)).or_insert(0) += 1;
        }
        assert_eq!(times.len(), 10);
        assert!(times.values().all(|times| (850..1150).contains(times)), "{times:?}");
    }

    #[test]
    fn only_negative_counts_repeat_elements_and_they_are_bounded() {
        assert_eq!(Sample(i64::MAX).indices(2), Ok(vec![0, 1]));
        assert_eq!(Sample(-3).indices(1), Ok(vec![0, 0, 0]));
        assert_eq!(Sample(-i64::MAX).indices(0), Ok(vec![]));
        assert!(Sample(-i64::MAX).indices(1).is_err());
    }
}
