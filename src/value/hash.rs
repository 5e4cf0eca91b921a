//! A hash: fields with values. A flat one keeps the order of insertion.

use std::sync::Arc;

use super::flat::{self, Flat};
use super::limits::{HASH_ENTRIES, HASH_STRING};
use super::members::{self, BY_MEMBER};
use super::storage::Storage;
use super::tree::Entry;
use super::{Kind, TreeValue, Value, ValueRef, WrongType};

const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::Hash);

/// A hash that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct Hash<'a>(Storage<'a>);

impl Default for Hash<'_> {
    fn default() -> Self {
        Self(Storage::Flat(Flat::open(&EMPTY)))
    }
}

impl<'a> Hash<'a> {
    /// Opens a value; a missing one is an empty hash.
    ///
    /// # Errors
    /// If the value is not a hash.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Storage::open(value, &EMPTY).map(Self)
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a hash.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::Hash).map(Self)
    }

    /// The value to store, or `None` if the hash is empty.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        self.0.into_value()
    }

    /// The number of fields.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of `field`.
    #[must_use]
    pub fn get(&self, field: &[u8]) -> Option<&[u8]> {
        members::get(&self.0, field)
    }

    /// The field and value at `position` in the order of [`Self::iter`].
    #[must_use]
    pub fn get_at(&self, position: usize) -> Option<Entry<'_>> {
        members::range(&self.0, position..self.len()).next()
    }

    /// All fields with their values.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Entry<'_>> + Clone {
        members::range(&self.0, 0..self.len())
    }

    /// The next cursor, which is zero at the end, and about `count` fields from `cursor` on.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl ExactSizeIterator<Item = Entry<'_>> + Clone) {
        let (next, positions) = members::page(&self.0, cursor, count);
        (next, members::range(&self.0, positions))
    }

    /// Sets the value of `field`, and returns whether the field is new.
    pub fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        match &mut self.0 {
            Storage::Trees(trees) => trees.get_mut(BY_MEMBER).insert(&members::key_of(field), value),
            Storage::Flat(flat) => {
                let (span, old) = flat.find(field);
                let is_new = old.is_none();
                if field.len().max(value.len()) > HASH_STRING.get() || (is_new && flat.len() >= HASH_ENTRIES.get()) {
                    flat.clear_compact();
                }
                if !flat.try_put(&span, (field, value)) {
                    self.0 = members::grow(flat, (field, value));
                }
                is_new
            }
        }
    }

    /// Removes `field`, and returns whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        members::remove(&mut self.0, field)
    }
}
