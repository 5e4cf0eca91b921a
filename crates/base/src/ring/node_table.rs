//! A table with an entry for each node number, which is read without a lock although nodes join.

use std::ops::Index;
use std::sync::OnceLock;

/// Entries that are allocated together.
const CHUNK: usize = 128;

/// Has an entry for every [`NodeNumber`](super::NodeNumber). Those of large numbers are made when they are first used.
#[derive(Debug)]
pub struct NodeTable<T> {
    first: Box<[T]>,
    later: OnceLock<Box<[LazyChunk<T>]>>,
}

type LazyChunk<T> = OnceLock<Box<[T]>>;

impl<T: Default> NodeTable<T> {
    /// The table of a cluster that begins with so many nodes.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self { first: defaults(nodes + CHUNK), later: OnceLock::new() }
    }

    /// The entries that were made so far.
    pub fn entries(&self) -> impl Iterator<Item = &T> {
        let later = self.later.get().into_iter().flatten().filter_map(OnceLock::get).flatten();
        self.first.iter().chain(later)
    }

    #[cold]
    #[inline(never)]
    fn later(&self, number: usize) -> &T {
        let chunks = self.later.get_or_init(|| defaults((1 << u16::BITS) / CHUNK));
        &chunks[number / CHUNK].get_or_init(|| defaults(CHUNK))[number % CHUNK]
    }
}

impl<T: Default> Index<usize> for NodeTable<T> {
    type Output = T;

    #[inline]
    fn index(&self, number: usize) -> &T {
        self.first.get(number).unwrap_or_else(|| self.later(number))
    }
}

fn defaults<T: Default>(count: usize) -> Box<[T]> {
    std::iter::repeat_with(T::default).take(count).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn each_number_has_an_entry_of_its_own() {
        let (table, numbers) = (NodeTable::<Cell<usize>>::new(3), [1, 130, 131, 259, 65_535]);
        for number in numbers {
            assert_eq!(table[number].replace(number), 0);
        }
        assert!(table.entries().map(Cell::get).filter(|&number| number > 0).eq(numbers));
        assert_eq!(table.entries().count(), 3 + 4 * CHUNK);
    }
}
