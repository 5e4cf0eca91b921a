//! Builds a tree of full leaves from entries in their order.

use super::leaf::Leaf;
use super::{Entry, Tree};

/// A tree, and the leaf that is being filled.
#[derive(Clone, Default)]
pub(in crate::value) struct TreeBuilder {
    tree: Tree,
    last: Option<Leaf>,
}

impl TreeBuilder {
    pub(in crate::value) fn push(&mut self, entry: Entry<'_>) {
        if let Some(leaf) = self.last.as_mut().filter(|leaf| leaf.has_room_for(entry)) {
            leaf.insert(leaf.len(), entry);
        } else if let Some(full) = self.last.replace(Leaf::of(entry)) {
            self.tree.push_leaf(full);
        }
    }

    pub(in crate::value) fn finish(mut self) -> Tree {
        if let Some(leaf) = self.last {
            self.tree.push_leaf(leaf);
        }
        self.tree
    }
}
