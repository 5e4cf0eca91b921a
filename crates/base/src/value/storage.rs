//! What hashes, lists, sets, sorted sets and documents have in common: they are flat or trees, and borrowed until they are
//! written to.

use std::sync::Arc;

use super::flat::Flat;
use super::{Kind, Tree, TreeValue, Value, ValueRef, WrongType};

#[derive(Clone, Debug)]
pub(super) enum Storage<'a> {
    Flat(Flat<'a>),
    Trees(Trees<'a>),
}

impl<'a> Storage<'a> {
    /// Opens a value of the same kind as `empty`, which stands in for a missing one.
    #[inline]
    pub(super) fn open(value: Option<ValueRef<'a>>, empty: &'static [u8]) -> Result<Self, WrongType> {
        match value {
            None => Ok(Self::Flat(Flat::open(empty))),
            Some(value) if value.kind() != Flat::open(empty).kind() => Err(WrongType),
            Some(ValueRef::String(_)) => Err(WrongType),
            Some(ValueRef::Flat(bytes)) => Ok(Self::Flat(Flat::open(bytes))),
            Some(ValueRef::Tree(value)) => Ok(Self::Trees(Trees::Borrowed(value))),
            Some(ValueRef::Packed(packed)) => Ok(packed.to_storage()),
        }
    }

    pub(super) fn in_place(value: &'a mut Arc<TreeValue>, kind: Kind) -> Result<Self, WrongType> {
        (value.kind == kind).then_some(Self::Trees(Trees::InPlace(value))).ok_or(WrongType)
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Flat(flat) => flat.len(),
            Self::Trees(trees) => trees.get(0).len(),
        }
    }

    pub(super) fn into_value(self) -> Option<Value> {
        (self.len() > 0).then(|| match self {
            Self::Flat(flat) => Value::Flat(flat.into_bytes().into()),
            Self::Trees(trees) => trees.into_value(),
        })
    }
}

/// The trees of a value. In any case a write copies the nodes that others share.
#[derive(Debug)]
pub(super) enum Trees<'a> {
    /// They become owned with the first write.
    Borrowed(&'a Arc<TreeValue>),
    Owned(Arc<TreeValue>),
    /// Writes change what their owner holds.
    InPlace(&'a mut Arc<TreeValue>),
}

impl Trees<'_> {
    pub(super) fn new(kind: Kind, count: usize) -> Self {
        Self::Owned(Arc::new(TreeValue::new(kind, count)))
    }

    pub(super) fn into_value(self) -> Value {
        match self {
            Self::Owned(value) => Value::Tree(value),
            trees => Value::Tree(Arc::clone(trees.value())),
        }
    }

    pub(super) fn value(&self) -> &Arc<TreeValue> {
        match self {
            Self::Borrowed(value) => value,
            Self::Owned(value) => value,
            Self::InPlace(value) => value,
        }
    }

    pub(super) fn get(&self, index: usize) -> &Tree {
        &self.value().trees[index]
    }

    /// The tree with this index, if the value has so many.
    #[inline]
    pub(super) fn try_get(&self, index: usize) -> Option<&Tree> {
        self.value().trees.get(index)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> &mut Tree {
        &mut self.value_mut().trees[index]
    }

    /// Adds empty trees or drops the last ones, so that there are `count`.
    pub(super) fn resize(&mut self, count: usize) {
        self.value_mut().trees.resize_with(count, Tree::new);
    }

    pub(super) fn value_mut(&mut self) -> &mut TreeValue {
        match self {
            Self::Borrowed(value) => {
                *self = Self::Owned(Arc::new(TreeValue::clone(value)));
                self.value_mut()
            }
            Self::Owned(value) => Arc::make_mut(value),
            Self::InPlace(value) => Arc::make_mut(value),
        }
    }
}

impl Clone for Trees<'_> {
    fn clone(&self) -> Self {
        Self::Owned(Arc::clone(self.value()))
    }
}

/// An iterator over either representation.
#[derive(Clone)]
pub(super) enum Either<F, T> {
    Flat(F),
    Tree(T),
}

impl<F: Iterator, T: Iterator<Item = F::Item>> Iterator for Either<F, T> {
    type Item = F::Item;

    fn next(&mut self) -> Option<F::Item> {
        match self {
            Self::Flat(items) => items.next(),
            Self::Tree(items) => items.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Flat(items) => items.size_hint(),
            Self::Tree(items) => items.size_hint(),
        }
    }
}

impl<F: DoubleEndedIterator, T: DoubleEndedIterator<Item = F::Item>> DoubleEndedIterator for Either<F, T> {
    fn next_back(&mut self) -> Option<F::Item> {
        match self {
            Self::Flat(items) => items.next_back(),
            Self::Tree(items) => items.next_back(),
        }
    }
}

impl<F: ExactSizeIterator, T: ExactSizeIterator<Item = F::Item>> ExactSizeIterator for Either<F, T> {}
