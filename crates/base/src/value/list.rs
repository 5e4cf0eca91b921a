//! A list: elements by position. In a tree they are the values of entries with empty keys.

use std::ops::Range;
use std::sync::Arc;

use super::flat::{self, Flat};
use super::storage::{Either, Storage, Trees};
use super::{Kind, TreeValue, Value, ValueRef, WrongType};

/// The index of the only tree.
const ELEMENTS: usize = 0;
const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::List);

/// A list that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct List<'a>(Storage<'a>);

impl Default for List<'_> {
    fn default() -> Self {
        Self(Storage::Flat(Flat::open(&EMPTY)))
    }
}

impl<'a> List<'a> {
    /// Opens a value; a missing one is an empty list.
    ///
    /// # Errors
    /// If the value is not a list.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Storage::open(value, &EMPTY).map(Self)
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a list.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::List).map(Self)
    }

    /// The value to store, or `None` if the list is empty.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        self.0.into_value()
    }

    /// The number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no element.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at `position`.
    #[must_use]
    pub fn get(&self, position: usize) -> Option<&[u8]> {
        self.range(position..self.len()).next()
    }

    /// All elements.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator + Clone {
        self.range(0..self.len())
    }

    /// The elements at those of `positions` that exist.
    #[must_use]
    pub fn range(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator + Clone {
        match &self.0 {
            Storage::Flat(flat) => Either::Flat(flat.range(positions).map(|(element, _)| element)),
            Storage::Trees(trees) => Either::Tree(trees.get(ELEMENTS).range(positions).map(|(_, element)| element)),
        }
    }

    /// Appends an element.
    pub fn push_back(&mut self, element: &[u8]) {
        self.insert(self.len(), element);
    }

    /// Inserts an element at `position`, which must not be beyond the end.
    pub fn insert(&mut self, position: usize, element: &[u8]) {
        match &mut self.0 {
            Storage::Trees(trees) => trees.get_mut(ELEMENTS).insert_at(position, &[], element),
            Storage::Flat(flat) => {
                if !flat.try_put(&flat.span(position..position), (element, &[])) {
                    *self = grow(flat);
                    self.insert(position, element);
                }
            }
        }
    }

    /// Replaces the element at `position`, which must exist.
    pub fn set(&mut self, position: usize, element: &[u8]) {
        match &mut self.0 {
            Storage::Trees(trees) => trees.get_mut(ELEMENTS).replace_at(position, &[], element),
            Storage::Flat(flat) => {
                if !flat.try_put(&flat.span(position..position + 1), (element, &[])) {
                    *self = grow(flat);
                    self.set(position, element);
                }
            }
        }
    }

    /// Removes the elements at those of `positions` that exist.
    pub fn remove_range(&mut self, positions: Range<usize>) {
        match &mut self.0 {
            Storage::Flat(flat) => flat.remove(&flat.span(positions)),
            Storage::Trees(trees) => trees.get_mut(ELEMENTS).remove_range(positions),
        }
    }
}

/// A flat list as a tree.
fn grow(flat: &Flat<'_>) -> List<'static> {
    let mut list = List(Storage::Trees(Trees::new(Kind::List, 1)));
    flat.iter().for_each(|(element, _)| list.push_back(element));
    list
}
