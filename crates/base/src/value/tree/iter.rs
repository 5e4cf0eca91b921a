//! Iteration over a range of positions of a tree, from either end.

use std::ops::Range;

use super::{Entry, Tree, leaf};

/// Entries of a [`Tree`] in their order. It keeps no path: each leaf is looked up from the root.
#[derive(Clone)]
pub struct Iter<'a> {
    tree: &'a Tree,
    positions: Range<usize>,
    front: Option<leaf::Entries<'a>>,
    /// The entries just before the end. A leaf can only be read forwards, so they are read at once.
    back: Vec<Entry<'a>>,
}

impl<'a> Iter<'a> {
    /// `front` begins with the first of the entries, if its leaf is known.
    pub(super) fn new(tree: &'a Tree, positions: Range<usize>, front: Option<leaf::Entries<'a>>) -> Self {
        Self { tree, positions, front, back: Vec::new() }
    }

    /// The rest of the current leaf. It is empty if the next entry is the first of another one.
    pub(super) fn front(&self) -> Option<leaf::Entries<'a>> {
        self.front.clone()
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        let position = self.positions.next()?;
        self.front.as_mut().and_then(Iterator::next).or_else(|| {
            let (leaf, index) = self.tree.leaf_at(position)?;
            self.front.insert(leaf.entries_from(index)).next()
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let position = self.positions.next_back()?;
        self.back.pop().or_else(|| {
            let (leaf, index) = self.tree.leaf_at(position)?;
            let before = index.min(self.positions.len());
            let mut entries = leaf.entries_from(index - before);
            self.back.reserve(before);
            self.back.extend(entries.by_ref().take(before));
            entries.next()
        })
    }
}

impl ExactSizeIterator for Iter<'_> {}
