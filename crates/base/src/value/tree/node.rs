//! The nodes of the tree, and how they are searched, split and merged.
//!
//! All leaves are equally deep and no node is empty. Neighbours merge when they fit into three quarters of a node; they
//! never lend each other entries, which would copy one more node for each write.

use std::ops::Range;
use std::{array, mem};

use smallvec::SmallVec;
use triomphe::Arc;

use super::Entry;
use super::leaf::{self, Leaf};
use super::reclaim::Reclaimer;
use crate::util::prefetch::prefetch;
use crate::value::allocation::allocated;

const CACHE_LINE: usize = 64;

/// Copying a node touches the reference count of each child, so wider nodes make writes slower.
pub(super) const MAX_CHILDREN: usize = 16;

/// There is room for one more child, which a node has just before it is split.
pub(super) type Children = SmallVec<[Subtree; MAX_CHILDREN + 1]>;

/// The four lengths of a [`Subtree`].
type Sizes = [usize; 4];

/// What an inner node adds to the sizes of its children.
const INNER_SIZES: Sizes = [0, 0, 0, allocated(size_of::<Children>())];

#[derive(Clone)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Children>),
}

/// A node, with what a search needs to know of it without following the pointer.
#[derive(Clone)]
pub(super) struct Subtree {
    /// The prefix of the first key.
    pub(super) prefix: u64,
    pub(super) len: usize,
    pub(super) byte_len: usize,
    pub(super) encoded_len: usize,
    pub(super) memory_len: usize,
    pub(super) node: Node,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Put {
    Insert,
    /// At either end of the whole tree. A full leaf then stays full, so that queues and decoded trees waste no room.
    InsertAtEdge,
    Replace,
}

/// The index of the child that holds `position` of `len`, and the position in it. The end belongs to the last child.
pub(super) fn child_at(children: &[Subtree], len: usize, mut position: usize) -> (usize, usize) {
    let last = children.len() - 1;
    if let Some(position) = position.checked_sub(len - children[last].len) {
        return (last, position);
    }
    let mut index = 0;
    while position >= children[index].len {
        position -= children[index].len;
        index += 1;
    }
    (index, position)
}

impl Subtree {
    pub(super) fn leaf(leaf: Leaf) -> Self {
        Self::new(Node::Leaf(Arc::new(leaf)))
    }

    fn inner(children: Children) -> Self {
        Self::new(Node::Inner(Arc::new(children)))
    }

    fn new(node: Node) -> Self {
        let mut subtree = Self { prefix: 0, len: 0, byte_len: 0, encoded_len: 0, memory_len: 0, node };
        subtree.summarize();
        subtree
    }

    fn summarize(&mut self) {
        (self.prefix, [self.len, self.byte_len, self.encoded_len, self.memory_len]) = match &self.node {
            Node::Leaf(leaf) => (leaf.first_prefix(), leaf.sizes()),
            Node::Inner(children) => {
                let add = |sum: Sizes, child: &Self| array::from_fn(|index| sum[index] + child.sizes()[index]);
                (children[0].prefix, children.iter().fold(INNER_SIZES, add))
            }
        };
    }

    /// As [`Self::summarize`], if only one child has changed, which had the sizes `before`.
    fn summarize_child(&mut self, child: usize, before: Sizes) {
        let after = self.children()[child].sizes();
        self.prefix = self.children()[0].prefix;
        [self.len, self.byte_len, self.encoded_len, self.memory_len] =
            array::from_fn(|index| self.sizes()[index] - before[index] + after[index]);
    }

    fn sizes(&self) -> Sizes {
        [self.len, self.byte_len, self.encoded_len, self.memory_len]
    }

    /// Becomes the parent of itself and its right neighbour.
    pub(super) fn join(&mut self, right: Self) {
        *self = Self::inner([self.clone(), right].into_iter().collect());
    }

    /// A leaf has none.
    pub(super) fn children(&self) -> &[Self] {
        match &self.node {
            Node::Leaf(_) => &[],
            Node::Inner(children) => children,
        }
    }

    /// Zero for a leaf.
    pub(super) fn height(&self) -> usize {
        self.children().first().map_or(0, |child| child.height() + 1)
    }

    /// Equal for subtrees that share their node.
    pub(super) fn address(&self) -> *const u8 {
        match &self.node {
            Node::Leaf(leaf) => leaf.heap_ptr().cast(),
            Node::Inner(children) => children.heap_ptr().cast(),
        }
    }

    /// Loads all of the node at once. A search would wait for one cache line after the other.
    pub(super) fn prefetch(&self) {
        let bytes = if matches!(self.node, Node::Leaf(_)) { size_of::<Leaf>() } else { size_of::<Children>() };
        (0..bytes).step_by(CACHE_LINE).for_each(|offset| prefetch(self.address().wrapping_add(offset)));
    }

    fn first(&self) -> Entry<'_> {
        match &self.node {
            Node::Leaf(leaf) => leaf.first(),
            Node::Inner(children) => children[0].first(),
        }
    }

    /// The last leaf that `begins_before` what is sought, or else the first leaf, and the number of entries before that
    /// leaf.
    fn descend(&self, begins_before: impl Fn(&Self) -> bool) -> (&Leaf, usize) {
        let (mut subtree, mut before) = (self, 0);
        loop {
            match &subtree.node {
                Node::Leaf(leaf) => return (leaf, before),
                Node::Inner(children) => {
                    let index = children[1..].partition_point(&begins_before);
                    before += children[..index].iter().map(|child| child.len).sum::<usize>();
                    subtree = &children[index];
                    subtree.prefetch();
                }
            }
        }
    }

    pub(super) fn search(&self, key: &[u8]) -> (usize, Option<&[u8]>) {
        let prefix = leaf::prefix(key);
        let (leaf, before) =
            self.descend(|child| child.prefix < prefix || (child.prefix == prefix && child.first().0 <= key));
        let (index, value) = leaf.search(key);
        (before + index, value)
    }

    pub(super) fn partition_point(&self, is_before: impl Fn(Entry<'_>) -> bool) -> usize {
        let (leaf, before) = self.descend(|child| is_before(child.first()));
        before + leaf.entries_from(0).take_while(|&entry| is_before(entry)).count()
    }

    /// Writes an entry, and returns the new right neighbour if the node had to be split.
    pub(super) fn put(&mut self, position: usize, entry: Entry<'_>, how: Put) -> Option<Self> {
        let right = match &mut self.node {
            Node::Leaf(leaf) if how == Put::InsertAtEdge && !leaf.has_room_for(entry) => {
                let new = Self::leaf(Leaf::of(entry));
                return Some(if position == 0 { mem::replace(self, new) } else { new });
            }
            Node::Leaf(leaf) => put_in_leaf(Arc::make_mut(leaf), position, entry, how),
            Node::Inner(children) => {
                let children = unshare(children);
                let (index, position) = child_at(children, self.len, position);
                let before = children[index].sizes();
                let Some(right) = children[index].put(position, entry, how) else {
                    self.summarize_child(index, before);
                    return None;
                };
                insert_child(children, index + 1, right, how)
            }
        };
        self.summarize();
        right
    }

    /// The value at `position`, to be changed where it is. That changes no size and no key.
    pub(super) fn value_mut(&mut self, position: usize) -> &mut [u8] {
        match &mut self.node {
            Node::Leaf(leaf) => Arc::make_mut(leaf).value_mut(position),
            Node::Inner(children) => {
                let children = unshare(children);
                let (index, position) = child_at(children, self.len, position);
                children[index].value_mut(position)
            }
        }
    }

    /// Appends a leaf, and returns the new right neighbour if there is no room for it.
    pub(super) fn push_leaf(&mut self, leaf: Self) -> Option<Self> {
        let Node::Inner(children) = &mut self.node else { return Some(leaf) };
        let (end, children) = (children.len(), Arc::make_mut(children));
        let right =
            children[end - 1].push_leaf(leaf).and_then(|new| insert_child(children, end, new, Put::InsertAtEdge));
        self.summarize();
        right
    }

    /// Removes some of the entries, but not all.
    pub(super) fn remove(&mut self, positions: Range<usize>, reclaimer: &mut Reclaimer) {
        match &mut self.node {
            Node::Leaf(leaf) => Arc::make_mut(leaf).remove(positions),
            Node::Inner(children) => {
                let children = unshare(children);
                let (first, mut start) = child_at(children, self.len, positions.start);
                if start + positions.len() <= children[first].len && positions.len() < children[first].len {
                    let before = children[first].sizes();
                    children[first].remove(start..start + positions.len(), reclaimer);
                    if children[first].is_sparse() && merge_around(children, first..first + 1) {
                        return self.summarize();
                    }
                    return self.summarize_child(first, before);
                }
                let (mut index, mut remaining) = (first, positions.len());
                while remaining > 0 {
                    let count = remaining.min(children[index].len - start);
                    if count == children[index].len {
                        reclaimer.release(children.remove(index));
                    } else {
                        children[index].remove(start..start + count, reclaimer);
                        index += 1;
                    }
                    (start, remaining) = (0, remaining - count);
                }
                merge_around(children, first..index);
            }
        }
        self.summarize();
    }

    /// Whether the node is at most half full. Only then is it worth loading its neighbours to merge with them.
    fn is_sparse(&self) -> bool {
        match &self.node {
            Node::Leaf(leaf) => leaf.is_sparse(),
            Node::Inner(children) => children.len() <= MAX_CHILDREN / 2,
        }
    }

    /// Appends the content of the right neighbour if both are sparse, and returns whether it did.
    fn merge(&mut self, right: &Self) -> bool {
        match (&mut self.node, &right.node) {
            (Node::Leaf(left), Node::Leaf(right)) if left.can_merge(right) => Arc::make_mut(left).append(right),
            (Node::Inner(left), Node::Inner(right)) if left.len() + right.len() <= MAX_CHILDREN * 3 / 4 => {
                Arc::make_mut(left).extend(right.iter().cloned());
            }
            _ => return false,
        }
        self.summarize();
        true
    }
}

/// The children of a node, which is copied if it is shared.
fn unshare(children: &mut Arc<Children>) -> &mut Children {
    if !children.is_unique() {
        prefetch_counts(children);
    }
    Arc::make_mut(children)
}

/// Begins to load the reference counts of these nodes: atomic instructions wait for memory one at a time.
pub(super) fn prefetch_counts(nodes: &[Subtree]) {
    for node in nodes {
        prefetch(node.address());
    }
}

/// Adds a child, and returns the new right neighbour if the node had to be split. At an end of the tree, the part that
/// is going to grow gets fewer children.
fn insert_child(children: &mut Children, index: usize, child: Subtree, how: Put) -> Option<Subtree> {
    children.insert(index, child);
    let kept = match how {
        Put::InsertAtEdge if index == 1 => MAX_CHILDREN / 4,
        Put::InsertAtEdge => MAX_CHILDREN * 3 / 4,
        Put::Insert | Put::Replace => MAX_CHILDREN / 2,
    };
    (children.len() > MAX_CHILDREN).then(|| Subtree::inner(children.drain(kept..).collect()))
}

/// Merges the children that have shrunk with their neighbours, and returns whether any fitted together.
fn merge_around(children: &mut Children, shrunk: Range<usize>) -> bool {
    let count = children.len();
    for right in (shrunk.start.max(1)..=shrunk.end.min(count - 1)).rev() {
        let (before, after) = children.split_at_mut(right);
        if before[right - 1].merge(&after[0]) {
            children.remove(right);
        }
    }
    children.len() < count
}

fn put_in_leaf(leaf: &mut Leaf, index: usize, entry: Entry<'_>, how: Put) -> Option<Subtree> {
    if how == Put::Replace {
        if leaf.overwrite(index, entry) {
            return None;
        }
        leaf.remove(index..index + 1);
    }
    if leaf.has_room_for(entry) {
        leaf.insert(index, entry);
        return None;
    }
    let mut right = leaf.split();
    match index.checked_sub(leaf.len()) {
        Some(index) => right.insert(index, entry),
        None => leaf.insert(index, entry),
    }
    Some(Subtree::leaf(right))
}
