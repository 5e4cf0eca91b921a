//! Finds the items of a list by their names. It stores only positions, so it takes about ten bytes for each item.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

/// Positions in a list. Each method is told by `name_at` which name the item at a position has.
#[derive(Default)]
pub struct NameIndex {
    positions: HashTable<u32>,
    hasher: RandomState,
}

impl NameIndex {
    /// An empty index that takes `capacity` items without reallocating.
    #[inline]
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { positions: HashTable::with_capacity(capacity), hasher: RandomState::default() }
    }

    /// Removes all positions and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.positions.clear();
    }

    /// The position of the item called `name`, if any. `name_at` gives the name at a position.
    #[inline]
    pub fn find<'a>(&self, name: &[u8], name_at: impl Fn(usize) -> &'a [u8]) -> Option<usize> {
        if self.positions.is_empty() {
            return None;
        }
        let found = self.positions.find(self.hasher.hash_one(name), |&known| name_at(known as usize) == name)?;
        Some(*found as usize)
    }

    /// Adds a position, unless one with the same name is here. Returns whether it is added.
    ///
    /// # Panics
    /// If `position` exceeds `u32::MAX`.
    pub fn insert<'a>(&mut self, position: usize, name_at: impl Fn(usize) -> &'a [u8]) -> bool {
        let name = name_at(position);
        let position = u32::try_from(position).expect("fewer names fit into memory");
        let hash_at = |&known: &u32| self.hasher.hash_one(name_at(known as usize));
        let entry = self.positions.entry(self.hasher.hash_one(name), |&known| name_at(known as usize) == name, hash_at);
        *entry.or_insert(position).get() == position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_item_of_each_name_is_found() {
        let names: Vec<String> = (0..300).map(|number| (number % 100).to_string()).collect();
        let name_at = |position: usize| names[position].as_bytes();
        let mut index = NameIndex::default();
        for position in 0..names.len() {
            assert_eq!(index.insert(position, name_at), position < 100);
            assert_eq!(index.find(name_at(position), name_at), Some(position % 100));
        }
        assert_eq!(index.find(b"100", name_at), None);
    }
}
