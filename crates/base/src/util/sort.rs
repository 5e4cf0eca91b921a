//! A stable sort that is compiled once, for lists that are short or rarely sorted.
//!
//! The compiler generates the standard library's sort again for each type and each comparison, which slows the build. These functions
//! let it sort positions instead. That costs an allocation, and an indirect call for each comparison, so the path of a request
//! uses the standard methods.

use std::cmp::Ordering;

/// Sorts with the smallest item first. Equal items keep their order.
pub fn ascending<T: Ord>(items: &mut [T]) {
    by(items, T::cmp);
}

/// Sorts stably by ascending `key`, which is computed again for each comparison.
pub fn by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    by(items, |one, other| key(one).cmp(&key(other)));
}

/// Sorts by `compare`. Equal items keep their order.
pub fn by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let sources = sorted_positions(items.len(), &|one, other| compare(&items[one], &items[other]));
    permute(sources, &mut |one, other| items.swap(one, other));
}

#[inline(never)]
fn sorted_positions(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..len).collect();
    positions.sort_by(|&one, &other| compare(one, other));
    positions
}

/// Brings the item at `sources[position]` to each position, one cycle of the permutation after the other.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        let mut position = first;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == first {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn it_sorts_like_the_stable_sort_of_the_standard_library() {
        let mut rng = fastrand::Rng::with_seed(0);
        for len in 0..200 {
            let mut items: Vec<(u8, usize)> = (0..len).map(|position| (rng.u8(..16), position)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            super::by_key(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
