//! A set: distinct members. A compact one holds only integers, in ascending order.

use std::cmp::Ordering;
use std::sync::Arc;

use super::flat::{self, Flat};
use super::limits::SET_INTEGERS;
use super::members::{self, BY_MEMBER};
use super::storage::Storage;
use super::{Kind, TreeValue, Value, ValueRef, WrongType};

const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::Set);

/// A set that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct Set<'a>(Storage<'a>);

impl Default for Set<'_> {
    fn default() -> Self {
        Self(Storage::Flat(Flat::open(&EMPTY)))
    }
}

impl<'a> Set<'a> {
    /// Opens a value; a missing one is an empty set.
    ///
    /// # Errors
    /// If the value is not a set.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Storage::open(value, &EMPTY).map(Self)
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a set.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::Set).map(Self)
    }

    /// The value to store, or `None` if the set is empty.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        self.0.into_value()
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no member.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether `member` is in the set.
    #[must_use]
    pub fn contains(&self, member: &[u8]) -> bool {
        members::get(&self.0, member).is_some()
    }

    /// The member at `position` in the order of [`Self::iter`].
    #[must_use]
    pub fn get_at(&self, position: usize) -> Option<&[u8]> {
        members::range(&self.0, position..self.len()).next().map(|(member, _)| member)
    }

    /// All members.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        members::range(&self.0, 0..self.len()).map(|(member, _)| member)
    }

    /// The next cursor, which is zero at the end, and about `count` members from `cursor` on.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl ExactSizeIterator<Item = &[u8]> + Clone) {
        let (next, positions) = members::page(&self.0, cursor, count);
        (next, members::range(&self.0, positions).map(|(member, _)| member))
    }

    /// Adds `member`, and returns whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        match &mut self.0 {
            Storage::Trees(trees) => trees.get_mut(BY_MEMBER).insert(&members::key_of(member), &[]),
            Storage::Flat(flat) => {
                let (mut span, None) = flat.find(member) else { return false };
                if flat.is_compact() && flat.len() < SET_INTEGERS.get() && is_integer(member) {
                    let position = flat.iter().take_while(|(other, _)| compare_integers(other, member).is_lt()).count();
                    span = flat.span(position..position);
                } else {
                    flat.clear_compact();
                }
                if !flat.try_put(&span, (member, &[])) {
                    self.0 = members::grow(flat, (member, &[]));
                }
                true
            }
        }
    }

    /// Removes `member`, and returns whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        members::remove(&mut self.0, member)
    }
}

impl<'m> FromIterator<&'m [u8]> for Set<'_> {
    fn from_iter<I: IntoIterator<Item = &'m [u8]>>(members: I) -> Self {
        let mut set = Self::default();
        for member in members {
            set.insert(member);
        }
        set
    }
}

/// Whether the members are integers in ascending order if the set is compact.
pub(super) fn is_valid_flat(flat: &Flat<'_>) -> bool {
    let members = || flat.iter().map(|(member, _)| member);
    !flat.is_compact() || (members().all(is_integer) && members().is_sorted_by(|a, b| compare_integers(a, b).is_lt()))
}

/// Whether `text` is the shortest decimal form of a 64-bit integer.
fn is_integer(text: &[u8]) -> bool {
    matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..])
        && str::from_utf8(text).is_ok_and(|text| text.parse::<i64>().is_ok())
}

/// Compares two such integers without parsing them.
fn compare_integers(a: &[u8], b: &[u8]) -> Ordering {
    match (a.starts_with(b"-"), b.starts_with(b"-")) {
        (false, false) => (a.len(), a).cmp(&(b.len(), b)),
        (true, true) => (b.len(), b).cmp(&(a.len(), a)),
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
    }
}
