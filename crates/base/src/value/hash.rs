//! A hash: fields with values. A flat one keeps the order of insertion.
//!
//! Fields may expire. Equal versions must mean equal values, so time alone never changes a value: an expired field stays
//! until a write removes it, and a hash that is opened [at a time](Hash::at) hides it.

use std::sync::Arc;

use super::field_expiries::{self, EXPIRIES};
use super::flat::{self, Flat};
use super::limits::{HASH_ENTRIES, HASH_STRING};
use super::members::{self, BY_MEMBER};
use super::storage::Storage;
use super::tree::Entry;
use super::{Kind, Packed, Tree, TreeValue, Value, ValueRef, WrongType};
use crate::time::UnixMs;

const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::Hash);

/// A larger hash keeps its tree of expiries when that is empty. A delta cannot change the number of trees, so the replicas
/// would get the whole hash each time.
const RESENT_BYTES_MAX: usize = 16 << 10;

/// A hash that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct Hash<'a> {
    storage: Storage<'a>,
    /// Fields that expire up to this time are hidden.
    now: UnixMs,
}

impl Value {
    /// The value without the fields that have expired at `now`, if it is a hash. `None` if no field is left.
    #[must_use]
    pub fn without_expired_fields(self, now: UnixMs) -> Option<Self> {
        if !self.as_ref().has_field_expiries() {
            return Some(self);
        }
        let mut hash = Hash::open(Some(self.as_ref())).ok()?.at(now);
        hash.remove_expired(usize::MAX);
        hash.into_value()
    }
}

/// The value of a field of a packed hash, unless that has expired at `now`.
fn packed_field<'a>(hash: Packed<'a>, field: &[u8], now: UnixMs) -> Option<&'a [u8]> {
    let mut found = None;
    for (tree, (key, value)) in hash.hash_entries() {
        if tree == BY_MEMBER {
            if members::split_key(key).1 == field {
                found = Some(value);
            }
            continue;
        }
        // The expiries follow the fields, and begin with the earliest.
        match field_expiries::parse((key, value)) {
            Some((_, expires_at)) if expires_at > now => break,
            Some((expired, _)) if expired == field => return None,
            _ => {}
        }
    }
    found
}

impl Default for Hash<'_> {
    fn default() -> Self {
        Self::of(Storage::Flat(Flat::open(&EMPTY)))
    }
}

impl<'a> Hash<'a> {
    /// Opens a value; a missing one is an empty hash.
    ///
    /// # Errors
    /// If the value is not a hash.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Storage::open(value, &EMPTY).map(Self::of)
    }

    /// Shows `act` the value that one field has at `now`. That takes less than to [open](Self::open) a packed hash.
    ///
    /// # Errors
    /// If the value is not a hash.
    #[inline]
    pub fn with_field<T>(
        value: Option<ValueRef<'a>>,
        field: &[u8],
        now: UnixMs,
        act: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T, WrongType> {
        Ok(match value {
            Some(ValueRef::Packed(packed)) if packed.kind() == Kind::Hash => act(packed_field(packed, field, now)),
            _ => act(Self::open(value)?.at(now).get(field)),
        })
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a hash.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::Hash).map(Self::of)
    }

    fn of(storage: Storage<'a>) -> Self {
        Self { storage, now: UnixMs(0) }
    }

    /// The same hash as it is at `now`. Without this call no field counts as expired.
    #[must_use]
    pub fn at(self, now: UnixMs) -> Self {
        Self { now, ..self }
    }

    /// The value to store, or `None` if the hash is empty.
    #[must_use]
    #[inline]
    pub fn into_value(mut self) -> Option<Value> {
        if self.expiries().is_some() && !self.tidy_expiries() {
            return None;
        }
        self.storage.into_value()
    }

    /// Drops the tree of expiries if it is not needed any more. Returns whether a field is left.
    #[cold]
    fn tidy_expiries(&mut self) -> bool {
        let (has_expiries, has_fields) = (self.expiries().is_some_and(|tree| !tree.is_empty()), !self.is_empty());
        if let Storage::Trees(trees) = &mut self.storage
            && has_fields
            && !has_expiries
            && trees.get(BY_MEMBER).byte_len() <= RESENT_BYTES_MAX
        {
            trees.resize(EXPIRIES);
        }
        has_fields
    }

    /// The number of fields that have not expired.
    #[must_use]
    pub fn len(&self) -> usize {
        self.storage.len().saturating_sub(self.expired_len())
    }

    /// About the size of its stored fields.
    #[must_use]
    pub fn byte_len(&self) -> usize {
        match &self.storage {
            Storage::Flat(flat) => flat.body().len(),
            Storage::Trees(trees) => trees.get(BY_MEMBER).byte_len(),
        }
    }

    /// Whether there is no such field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of fields that have expired and are still stored.
    #[must_use]
    #[inline]
    pub fn expired_len(&self) -> usize {
        self.expiries().map_or(0, |tree| field_expiries::count_expired(tree, self.now))
    }

    /// The earliest expiry of any stored field.
    #[must_use]
    pub(crate) fn first_expiry(&self) -> Option<UnixMs> {
        Some(field_expiries::parse(self.expiries()?.get_at(0)?)?.1)
    }

    /// The earliest expiry of a field that has not expired.
    #[must_use]
    pub fn next_expiry(&self) -> Option<UnixMs> {
        Some(field_expiries::parse(self.expiries()?.get_at(self.expired_len())?)?.1)
    }

    /// The value of `field`, unless it has expired.
    #[must_use]
    pub fn get(&self, field: &[u8]) -> Option<&[u8]> {
        members::get(&self.storage, field).filter(|_| !self.has_expired(field))
    }

    /// When a stored field expires or has expired, if ever.
    #[must_use]
    #[inline]
    pub fn expiry(&self, field: &[u8]) -> Option<UnixMs> {
        field_expiries::get(self.expiries()?, field)
    }

    /// Whether `field` is stored and has expired.
    #[must_use]
    #[inline]
    pub fn has_expired(&self, field: &[u8]) -> bool {
        self.expiry(field).is_some_and(|at| at <= self.now)
    }

    /// The field and value at `position` in the order of [`Self::iter`].
    #[must_use]
    pub fn get_at(&self, position: usize) -> Option<Entry<'_>> {
        members::range(&self.storage, position..self.storage.len()).next()
    }

    /// All stored fields with their values. Expired ones are among them until [`Self::remove_expired`] is called.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Entry<'_>> + Clone {
        members::range(&self.storage, 0..self.storage.len())
    }

    /// The stored fields at `positions` in the order of [`Self::iter`], with their values.
    #[must_use]
    pub fn range(&self, positions: std::ops::Range<usize>) -> impl ExactSizeIterator<Item = Entry<'_>> + Clone {
        members::range(&self.storage, positions)
    }

    /// The next cursor, which is zero at the end, and about `count` stored fields from `cursor` on.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl ExactSizeIterator<Item = Entry<'_>> + Clone) {
        let (next, positions) = members::page(&self.storage, cursor, count, || {
            members::is_within(&self.storage, &HASH_ENTRIES, |(field, value)| {
                field.len().max(value.len()) <= HASH_STRING.get()
            })
        });
        (next, members::range(&self.storage, positions))
    }

    /// Sets the value of `field`, which does not expire afterwards. Returns whether the field is new.
    #[inline]
    pub fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        let had_expired = self.expiries().is_some() && self.clear_expiry(field);
        self.put(field, value) || had_expired
    }

    /// Returns whether the field had expired.
    #[cold]
    fn clear_expiry(&mut self, field: &[u8]) -> bool {
        self.set_expiry(field, None).is_some_and(|at| at <= self.now)
    }

    /// Sets the value of `field`, which keeps its expiry unless that has passed.
    pub fn update(&mut self, field: &[u8], value: &[u8]) {
        if self.has_expired(field) {
            self.set_expiry(field, None);
        }
        self.put(field, value);
    }

    /// Sets when `field` expires, and returns the time that it had before. To get a time, the field has to be stored.
    #[inline]
    pub fn set_expiry(&mut self, field: &[u8], expires_at: Option<UnixMs>) -> Option<UnixMs> {
        let before = self.expiry(field);
        if before != expires_at {
            debug_assert!(members::get(&self.storage, field).is_some(), "only a stored field has an expiry");
            field_expiries::change(self.expiries_mut(), field, before, expires_at);
        }
        before
    }

    /// Removes `field` unless it has expired, and returns whether it did.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        if self.has_expired(field) {
            return false;
        }
        self.set_expiry(field, None);
        members::remove(&mut self.storage, field)
    }

    /// Removes up to `count_max` expired fields, the earliest first.
    #[inline]
    pub fn remove_expired(&mut self, count_max: usize) {
        if self.expiries().is_some() {
            self.remove_first_expired(count_max);
        }
    }

    #[cold]
    fn remove_first_expired(&mut self, count_max: usize) {
        if let count @ 1.. = self.expired_len().min(count_max) {
            for field in field_expiries::take_first(self.expiries_mut(), count) {
                members::remove(&mut self.storage, &field);
            }
        }
    }

    /// Returns whether the field was not stored before.
    fn put(&mut self, field: &[u8], value: &[u8]) -> bool {
        match &mut self.storage {
            Storage::Trees(trees) => trees.get_mut(BY_MEMBER).insert(&members::key_of(field), value),
            Storage::Flat(flat) => {
                let (span, old) = flat.find(field);
                let is_new = old.is_none();
                if field.len().max(value.len()) > HASH_STRING.get() || (is_new && flat.len() >= HASH_ENTRIES.get()) {
                    flat.clear_compact();
                }
                if !flat.try_put(&span, (field, value)) {
                    self.storage = members::grow(flat, (field, value));
                }
                is_new
            }
        }
    }

    #[inline]
    fn expiries(&self) -> Option<&Tree> {
        match &self.storage {
            Storage::Flat(_) => None,
            Storage::Trees(trees) => trees.try_get(EXPIRIES),
        }
    }

    /// The tree of expiries, which is added if there is none.
    fn expiries_mut(&mut self) -> &mut Tree {
        if let Storage::Flat(flat) = &self.storage {
            self.storage = Storage::Trees(members::to_trees(flat));
        }
        let Storage::Trees(trees) = &mut self.storage else { unreachable!("a flat hash has been converted") };
        trees.resize(EXPIRIES + 1);
        trees.get_mut(EXPIRIES)
    }
}
