//! Finds the splices that turn one tree into another, without looking into the nodes that they share.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;
use std::ptr;

use smallvec::SmallVec;

use super::leaf::{CommonEnds, Entries};
use super::node::{Node, Subtree};
use super::{Entry, Iter, Tree};
use crate::value::flat::SMALL_HASH_BYTES;

/// How far ahead an entry that shares its key with others is sought before it counts as removed.
const LOOKAHEAD: usize = 32;

/// The entries at the positions `removed` of the base give way to those at the positions `inserted` of the new tree.
pub(in crate::value) struct Splice<'a> {
    pub(crate) removed: Range<usize>,
    pub(crate) inserted: Range<usize>,
    /// The entries of the new tree from the first inserted one on, if its leaf is known.
    front: Option<Entries<'a>>,
}

impl<'a> Splice<'a> {
    /// The inserted entries of the `new` tree.
    pub(in crate::value) fn entries(self, new: &'a Tree) -> Iter<'a> {
        Iter::new(new, self.inserted, self.front)
    }
}

impl Tree {
    /// The splices from `base` to this tree in ascending order, or `None` if they insert more than about `max_bytes`.
    pub(in crate::value) fn splices_from<'a>(&'a self, base: &'a Self, max_bytes: usize) -> Option<Vec<Splice<'a>>> {
        let mut diff = Diff { base, new: self, base_at: 0, new_at: 0, bytes_left: max_bytes, splices: Vec::new() };
        // Trees that were unpacked share no node, even if they come from the same record.
        let are_small = || base.byte_len().max(self.byte_len()) <= SMALL_HASH_BYTES;
        match (&base.root, &self.root) {
            (Some(old), Some(new)) if base.origin == self.origin || are_small() => diff.pair(old, new)?,
            _ => diff.splice(base.len(), self.len(), self.byte_len())?,
        }
        Some(diff.splices)
    }

    /// The memory of the nodes that this tree does not share with `other`.
    pub(in crate::value) fn memory_beside(&self, other: &Self) -> usize {
        if self.origin != other.origin {
            return self.memory_len();
        }
        let mut own: Vec<&Subtree> = self.root.iter().collect();
        let mut others: Vec<&Subtree> = other.root.iter().collect();
        let mut shared = 0;
        // Both lists have nodes of one height each. Only nodes of the same height can be the same.
        while let (Some(first), Some(first_other)) = (own.first(), others.first()) {
            match first.height().cmp(&first_other.height()) {
                Ordering::Greater => own = children(&own).into_vec(),
                Ordering::Less => others = children(&others).into_vec(),
                Ordering::Equal => {
                    let mut unmatched: HashMap<_, _> = others.iter().map(|&node| (node.address(), node)).collect();
                    let matched = own.extract_if(.., |node| unmatched.remove(&node.address()).is_some());
                    shared += matched.map(|node| node.memory_len).sum::<usize>();
                    own = children(&own).into_vec();
                    others = unmatched.into_values().flat_map(Subtree::children).collect();
                }
            }
        }
        self.memory_len() - shared
    }

    /// An equal tree that shares its nodes with `base`, and the bytes that it has inserted there. `None` if these exceed `max_bytes`.
    /// It goes through all entries of both.
    pub(in crate::value) fn rebased_on(&self, base: &Self, max_bytes: usize) -> Option<(usize, Self)> {
        let mut diff = Diff { base, new: self, base_at: 0, new_at: 0, bytes_left: max_bytes, splices: Vec::new() };
        diff.entries(base.len(), self.len())?;
        let mut tree = base.clone();
        for splice in diff.splices {
            let (inserted, removed) = (splice.inserted.clone(), splice.removed.len());
            for (position, (key, value)) in inserted.clone().zip(splice.entries(self)) {
                tree.insert_at(position, key, value);
            }
            tree.remove_range(inserted.end..inserted.end + removed);
        }
        Some((max_bytes - diff.bytes_left, tree))
    }
}

/// A walk over both trees from left to right. Its methods return `None` once too much has been inserted.
struct Diff<'a> {
    base: &'a Tree,
    new: &'a Tree,
    base_at: usize,
    new_at: usize,
    bytes_left: usize,
    splices: Vec<Splice<'a>>,
}

impl<'a> Diff<'a> {
    /// Walks over two nodes. As long as one is a copy of the other with some children replaced, as after most writes,
    /// these are found by their places.
    fn pair(&mut self, base: &'a Subtree, new: &'a Subtree) -> Option<()> {
        match (&base.node, &new.node) {
            _ if base.address() == new.address() => self.keep(base.len),
            (Node::Leaf(old_leaf), Node::Leaf(new_leaf)) => {
                let CommonEnds { first, last, rests: (old_rest, new_rest) } = old_leaf.common_ends(new_leaf);
                self.keep(first);
                let (removed, inserted) = (base.len - first - last, new.len - first - last);
                let old = Iter::new(self.base, self.base_at..self.base_at + removed, Some(old_rest));
                self.merge(old, Iter::new(self.new, self.new_at..self.new_at + inserted, Some(new_rest)))?;
                self.keep(last);
            }
            (Node::Inner(base), Node::Inner(new)) if are_aligned(base, new) => {
                for (base, new) in base.iter().zip(new.iter()).filter(|(base, new)| base.address() != new.address()) {
                    base.prefetch();
                    new.prefetch();
                }
                base.iter().zip(new.iter()).try_for_each(|(base, new)| self.pair(base, new))?;
            }
            _ => self.unshared_nodes(&[base], &[new])?,
        }
        Some(())
    }

    /// Walks over two runs of nodes, each of one height, and skips the nodes that are in both.
    fn nodes(&mut self, base: &[&'a Subtree], new: &[&'a Subtree]) -> Option<()> {
        let mut addresses: SmallVec<[(*const u8, usize); 32]> =
            new.iter().map(|node| node.address()).zip(0..).collect();
        addresses.sort_unstable();
        let (mut base_from, mut new_from) = (0, 0);
        for (base_index, node) in base.iter().enumerate() {
            let Ok(found) = addresses.binary_search_by_key(&node.address(), |&(address, _)| address) else { continue };
            // No operation reorders nodes, so the shared ones come in the same order in both runs.
            let new_index = addresses[found].1;
            self.gap(&base[base_from..base_index], &new[new_from..new_index])?;
            self.keep(node.len);
            (base_from, new_from) = (base_index + 1, new_index + 1);
        }
        self.gap(&base[base_from..], &new[new_from..])
    }

    /// Walks over the nodes between two shared ones.
    fn gap(&mut self, base: &[&'a Subtree], new: &[&'a Subtree]) -> Option<()> {
        match (base, new) {
            ([base], [new]) => self.pair(base, new),
            _ => self.unshared_nodes(base, new),
        }
    }

    fn unshared_nodes(&mut self, base: &[&'a Subtree], new: &[&'a Subtree]) -> Option<()> {
        let len = |nodes: &[&Subtree]| nodes.iter().map(|node| node.len).sum();
        let (Some(first_base), Some(first_new)) = (base.first(), new.first()) else {
            return self.splice(len(base), len(new), new.iter().map(|node| node.byte_len).sum());
        };
        match first_base.height().cmp(&first_new.height()) {
            Ordering::Greater => self.nodes(&children(base), new),
            Ordering::Less => self.nodes(base, &children(new)),
            Ordering::Equal if first_base.children().is_empty() => self.entries(len(base), len(new)),
            Ordering::Equal => self.nodes(&children(base), &children(new)),
        }
    }

    /// Walks over the entries of leaves that are not shared.
    fn entries(&mut self, base_len: usize, new_len: usize) -> Option<()> {
        let range = |tree: &'a Tree, start: usize, len: usize| tree.range(start..start + len);
        let (base, new) = (range(self.base, self.base_at, base_len), range(self.new, self.new_at, new_len));
        let suffix = match base.clone().next() {
            Some(([], _)) => base.rev().zip(new.rev()).take_while(|&(old, new)| is_same(old, new)).count(),
            _ => 0,
        };
        self.merge(range(self.base, self.base_at, base_len - suffix), range(self.new, self.new_at, new_len - suffix))?;
        self.keep(suffix);
        Some(())
    }

    /// Walks over the next entries of both trees, merging them by key.
    fn merge(&mut self, mut base: Iter<'a>, mut new: Iter<'a>) -> Option<()> {
        let mut old = base.next();
        while let (front, Some(entry)) = (new.front(), new.next()) {
            while old.is_some_and(|old| is_removed(old, entry, &new)) {
                self.splice(1, 0, 0)?;
                old = base.next();
            }
            if old.is_some_and(|old| is_same(old, entry)) {
                self.keep(1);
                old = base.next();
                continue;
            }
            self.splice(0, 1, entry.0.len() + entry.1.len())?;
            if let Some(splice) = self.splices.last_mut().filter(|splice| splice.inserted.len() == 1) {
                splice.front = front;
            }
        }
        self.splice(usize::from(old.is_some()) + base.len(), 0, 0)
    }

    fn keep(&mut self, count: usize) {
        self.base_at += count;
        self.new_at += count;
    }

    fn splice(&mut self, removed: usize, inserted: usize, inserted_bytes: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(inserted_bytes)?;
        let (removed, inserted) = (self.base_at..self.base_at + removed, self.new_at..self.new_at + inserted);
        (self.base_at, self.new_at) = (removed.end, inserted.end);
        match self.splices.last_mut() {
            Some(last) if last.removed.end == removed.start => {
                (last.removed.end, last.inserted.end) = (removed.end, inserted.end);
            }
            _ if removed.is_empty() && inserted.is_empty() => {}
            _ => self.splices.push(Splice { removed, inserted, front: None }),
        }
        Some(())
    }
}

/// Whether no entry has moved to another child: of any two neighbours one is shared in the same place, or the same key
/// divides them.
fn are_aligned(base: &[Subtree], new: &[Subtree]) -> bool {
    let is_shared = |index: usize| base[index].address() == new[index].address();
    let begins_alike =
        |index: usize| base[index].prefix == new[index].prefix && base[index - 1].prefix < base[index].prefix;
    base.len() == new.len()
        && (1..base.len()).all(|index| is_shared(index - 1) || is_shared(index) || begins_alike(index))
}

/// Whether an entry of the base is gone, if the new tree goes on with `entry` and the `later` ones.
fn is_removed(old: Entry<'_>, entry: Entry<'_>, later: &Iter<'_>) -> bool {
    // The elements of a list or an array share one key, so they cannot be merged by it.
    let with_same_key = || later.clone().take(LOOKAHEAD).take_while(|later| later.0 == old.0);
    match old.0.cmp(entry.0) {
        Ordering::Equal => !is_same(old, entry) && !with_same_key().any(|later| is_same(old, later)),
        order => order.is_lt(),
    }
}

fn children<'a>(nodes: &[&'a Subtree]) -> SmallVec<[&'a Subtree; 32]> {
    nodes.iter().flat_map(|node| node.children()).collect()
}

/// Equality that does not read a long entry which both trees share.
fn is_same(a: Entry<'_>, b: Entry<'_>) -> bool {
    (ptr::eq(a.0, b.0) && ptr::eq(a.1, b.1)) || a == b
}
