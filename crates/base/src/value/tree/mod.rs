//! A persistent, counted B+-tree of byte strings.
//!
//! A clone shares all nodes, and a write copies the shared nodes on its path. Entries are found by position, or by key
//! if the keys ascend; the elements of a list or an array share a key and use positions. Every operation takes logarithmic time.

mod builder;
mod diff;
mod iter;
mod leaf;
mod node;
mod reclaim;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, mem};

use smallvec::SmallVec;

pub(super) use self::builder::TreeBuilder;
pub(crate) use self::iter::Iter;
use self::leaf::Leaf;
use self::node::{Node, Put, Subtree};
use self::reclaim::Reclaimer;
pub use self::reclaim::freeing_at_once;
pub(crate) use super::wire::Entry;

/// How many paths are loaded at a time. Their nodes fit into the first-level cache.
pub(super) const PREFETCHED_MAX: usize = 8;

static NEXT_ORIGIN: AtomicU64 = AtomicU64::new(1);

/// A sequence of entries. Trees with equal entries are equal, whatever their shapes.
#[derive(Clone, Default)]
pub struct Tree {
    root: Option<Subtree>,
    /// Drawn with the first entry and kept by clones: trees of different origins share no node.
    origin: u64,
}

impl Tree {
    /// An empty tree, which takes no memory on the heap.
    #[must_use]
    pub(crate) const fn new() -> Self {
        Self { root: None, origin: 0 }
    }

    /// The number of entries.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    /// Whether there is no entry.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// A number that only this tree and those have which were made from it or from its ancestors.
    pub(super) fn origin(&self) -> u64 {
        self.origin
    }

    /// The lengths of all keys and values, plus two for each entry.
    #[must_use]
    pub(crate) fn byte_len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.byte_len)
    }

    /// The lengths of all keys and values, and of these lengths in LEB128.
    pub(super) fn encoded_len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.encoded_len)
    }

    /// The memory of its nodes and long entries, shared or not. It depends on the shape, so equal trees may differ in it.
    #[must_use]
    pub(crate) fn memory_len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.memory_len)
    }

    /// The number of keys below `key`, and the value of `key` if it is there.
    #[must_use]
    pub(crate) fn search(&self, key: &[u8]) -> (usize, Option<&[u8]>) {
        self.root.as_ref().map_or((0, None), |root| root.search(key))
    }

    /// The value of `key`.
    #[must_use]
    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.search(key).1
    }

    /// The number of keys below `key`.
    #[must_use]
    pub(crate) fn lower_bound(&self, key: &[u8]) -> usize {
        self.search(key).0
    }

    /// The number of keys up to and including `key`.
    #[must_use]
    pub(crate) fn upper_bound(&self, key: &[u8]) -> usize {
        let (position, value) = self.search(key);
        position + usize::from(value.is_some())
    }

    /// The position of the first entry for which `is_before` is false. It must be false for all later ones.
    pub(crate) fn partition_point(&self, is_before: impl Fn(Entry<'_>) -> bool) -> usize {
        self.root.as_ref().map_or(0, |root| root.partition_point(is_before))
    }

    /// The entry at `position`.
    #[must_use]
    pub(crate) fn get_at(&self, position: usize) -> Option<Entry<'_>> {
        let (leaf, index) = self.leaf_at(position)?;
        leaf.entries_from(index).next()
    }

    /// Begins to load the nodes that hold the entries at `positions`. It goes down level by level for all of them, and
    /// so waits for memory once for each level and not for each node.
    pub(super) fn prefetch_at(&self, positions: impl Iterator<Item = usize>) {
        let Some(root) = &self.root else { return };
        let mut paths: SmallVec<[_; PREFETCHED_MAX]> =
            positions.map(|position| (root, position.min(root.len))).collect();
        for _ in 0..root.height() {
            let mut last = root.address();
            for (subtree, position) in &mut paths {
                let (index, rest) = node::child_at(subtree.children(), subtree.len, *position);
                (*subtree, *position) = (&subtree.children()[index], rest);
                if mem::replace(&mut last, subtree.address()) != subtree.address() {
                    subtree.prefetch();
                }
            }
        }
    }

    /// As [`Self::prefetch_at`], for the keys that begin with these big-endian numbers.
    pub(super) fn prefetch_keys<const COUNT: usize>(&self, prefixes: [u64; COUNT]) {
        let Some(root) = &self.root else { return };
        let mut paths = [root; COUNT];
        for _ in 0..root.height() {
            for (subtree, prefix) in paths.iter_mut().zip(prefixes) {
                let children = subtree.children();
                *subtree = &children[children[1..].partition_point(|child| child.prefix <= prefix)];
                subtree.prefetch();
            }
        }
    }

    /// All entries.
    #[must_use]
    pub(crate) fn iter(&self) -> Iter<'_> {
        self.range(0..self.len())
    }

    /// The entries at those of `positions` that exist.
    #[must_use]
    pub(crate) fn range(&self, positions: Range<usize>) -> Iter<'_> {
        Iter::new(self, positions.start..positions.end.min(self.len()), None)
    }

    /// Sets the value of `key`, and returns whether the key is new.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        let (position, old) = self.search(key);
        let is_new = old.is_none();
        match old {
            None => self.insert_at(position, key, value),
            Some(old) if old != value => self.replace_at(position, key, value),
            Some(_) => {}
        }
        is_new
    }

    /// Inserts an entry before the one at `position`, or at the end.
    ///
    /// # Panics
    /// If `position` is beyond the end.
    pub(crate) fn insert_at(&mut self, position: usize, key: &[u8], value: &[u8]) {
        assert!(position <= self.len(), "an insertion beyond the end of a tree");
        let is_at_edge = position == 0 || position == self.len();
        self.put(position, (key, value), if is_at_edge { Put::InsertAtEdge } else { Put::Insert });
    }

    /// Replaces the entry at `position`.
    ///
    /// # Panics
    /// If there is none.
    pub(crate) fn replace_at(&mut self, position: usize, key: &[u8], value: &[u8]) {
        assert!(position < self.len(), "a replacement beyond the end of a tree");
        self.put(position, (key, value), Put::Replace);
    }

    /// The value at `position`, to be changed where it is. What clones share of it is copied first.
    pub(crate) fn value_mut_at(&mut self, position: usize) -> Option<&mut [u8]> {
        Some(self.root.as_mut().filter(|root| position < root.len)?.value_mut(position))
    }

    /// Removes `key`, and returns whether it was there.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let (position, Some(_)) = self.search(key) else { return false };
        self.remove_range(position..position + 1);
        true
    }

    /// Removes the entries at those of `positions` that exist.
    pub(crate) fn remove_range(&mut self, positions: Range<usize>) {
        let positions = positions.start..positions.end.min(self.len());
        if positions.len() == self.len() {
            *self = Self::new();
        } else if let Some(root) = &mut self.root
            && !positions.is_empty()
        {
            root.remove(positions, &mut Reclaimer::default());
            while let [only] = root.children() {
                *root = only.clone();
            }
        }
    }

    fn put(&mut self, position: usize, entry: Entry<'_>, how: Put) {
        let Some(root) = &mut self.root else { return self.push_leaf(Leaf::of(entry)) };
        if let Some(right) = root.put(position, entry, how) {
            root.join(right);
        }
    }

    fn push_leaf(&mut self, leaf: Leaf) {
        let Some(root) = &mut self.root else {
            self.root = Some(Subtree::leaf(leaf));
            self.origin = NEXT_ORIGIN.fetch_add(1, Ordering::Relaxed);
            return;
        };
        if let Some(right) = root.push_leaf(Subtree::leaf(leaf)) {
            root.join(right);
        }
    }

    /// The leaf that holds `position`, and the index in it.
    fn leaf_at(&self, mut position: usize) -> Option<(&Leaf, usize)> {
        let mut subtree = self.root.as_ref().filter(|root| position < root.len)?;
        loop {
            match &subtree.node {
                Node::Leaf(leaf) => return Some((leaf, position)),
                Node::Inner(children) => {
                    let (index, rest) = node::child_at(children, subtree.len, position);
                    (subtree, position) = (&children[index], rest);
                }
            }
        }
    }
}

impl<'a> IntoIterator for &'a Tree {
    type Item = Entry<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl PartialEq for Tree {
    fn eq(&self, other: &Self) -> bool {
        let address = |tree: &Self| tree.root.as_ref().map(Subtree::address);
        address(self) == address(other)
            || (self.len() == other.len() && self.byte_len() == other.byte_len() && self.iter().eq(other))
    }
}

impl Eq for Tree {}

impl fmt::Debug for Tree {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Tree({} entries, {} bytes)", self.len(), self.byte_len())
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if let Some(root) = self.root.take() {
            Reclaimer::default().release(root);
        }
    }
}

#[cfg(test)]
mod tests;
