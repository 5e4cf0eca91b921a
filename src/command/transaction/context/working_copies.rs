//! The keys of a transaction or a script while its commands are carried out.

use std::borrow::Cow;
use std::ops::{Index, IndexMut};

use foldhash::HashMap;

use crate::handler::{Change, CurrentValue};
use crate::store::StoredRecord;
use crate::time::UnixMs;

/// Up to so many keys are searched one by one, which takes less than hashing them.
const FEW_KEYS: usize = 16;

/// The working copies by their positions and names. Of a key that occurs twice the first is used.
pub(super) struct WorkingCopies<'a> {
    pub(super) all: Vec<WorkingCopy<'a>>,
    /// The positions beyond the first few.
    positions: HashMap<Cow<'a, [u8]>, usize>,
}

impl<'a> WorkingCopies<'a> {
    /// Begins with the keys and values that an update was given.
    pub(super) fn new(names: &[&'a [u8]], values: &[Option<CurrentValue<'a>>]) -> Self {
        let mut copies = Self { all: Vec::with_capacity(names.len() + 1), positions: HashMap::default() };
        for (&name, &given) in names.iter().zip(values) {
            copies.push(WorkingCopy { name: Cow::Borrowed(name), given, peeked: None, change: None });
        }
        copies
    }

    /// Adds a key, and returns its position.
    pub(super) fn push(&mut self, copy: WorkingCopy<'a>) -> usize {
        if self.all.len() >= FEW_KEYS {
            self.positions.entry(copy.name.clone()).or_insert(self.all.len());
        }
        self.all.push(copy);
        self.all.len() - 1
    }

    pub(super) fn position_of(&self, key: &[u8]) -> Option<usize> {
        // Keys of one application mostly differ at their ends.
        let is_key = |copy: &WorkingCopy<'_>| copy.name.last() == key.last() && *copy.name == *key;
        self.all.iter().take(FEW_KEYS).position(is_key).or_else(|| self.positions.get(key).copied())
    }
}

impl<'a> Index<usize> for WorkingCopies<'a> {
    type Output = WorkingCopy<'a>;

    fn index(&self, position: usize) -> &Self::Output {
        &self.all[position]
    }
}

impl IndexMut<usize> for WorkingCopies<'_> {
    fn index_mut(&mut self, position: usize) -> &mut Self::Output {
        &mut self.all[position]
    }
}

/// A key's value when the update began, and its change by the commands so far.
pub(super) struct WorkingCopy<'a> {
    pub(super) name: Cow<'a, [u8]>,
    /// The value that the update was given.
    pub(super) given: Option<CurrentValue<'a>>,
    /// This node's own copy of a key that it was not given.
    pub(super) peeked: Option<StoredRecord>,
    pub(super) change: Option<Change>,
}

impl WorkingCopy<'_> {
    pub(super) fn before(&self) -> Option<CurrentValue<'_>> {
        self.given.or_else(|| CurrentValue::of(self.peeked.as_ref()?))
    }

    pub(super) fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        match &self.change {
            None => self.before(),
            Some(Change::Put { value, expires_at }) if expires_at.is_none_or(|at| now < at) => {
                let version = self.before().map(|before| before.version).unwrap_or_default();
                Some(CurrentValue { value: value.as_ref(), expires_at: *expires_at, version })
            }
            &Some(Change::Expire(expires_at)) if expires_at.is_none_or(|at| now < at) => {
                self.before().map(|before| CurrentValue { expires_at, ..before })
            }
            Some(_) => None,
        }
    }

    pub(super) fn apply(&mut self, change: Change) {
        match (&mut self.change, change) {
            (Some(Change::Put { expires_at, .. }), Change::Expire(at)) => *expires_at = at,
            (earlier, change) => *earlier = Some(change),
        }
    }

    /// The change to carry out. A key that was absent and is absent again does not change.
    pub(super) fn into_change(self, now: UnixMs) -> Option<Change> {
        let is_absent = self.before().is_none() && self.current(now).is_none();
        self.change.filter(|_| !is_absent)
    }
}
