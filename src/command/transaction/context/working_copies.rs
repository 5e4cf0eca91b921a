//! The keys of a transaction or a script while its commands are carried out.

use std::borrow::Cow;
use std::ops::{Index, IndexMut};

use bytes::Bytes;
use foldhash::HashMap;

use crate::codec::reply;
use crate::handler::{Change, CurrentValue};
use crate::pubsub::{Accesses, KeyUse};
use crate::store::StoredRecord;
use crate::time::UnixMs;
use crate::value::fingerprint::fingerprint;

/// Up to so many keys are searched one by one, which takes less than hashing them.
const FEW_KEYS: usize = 16;
/// So many names share an allocation, if there are more than that.
const NAMES_PER_ALLOCATION: usize = 64;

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
            copies.push(WorkingCopy {
                name: Cow::Borrowed(name),
                given,
                peeked: None,
                change: None,
                reads: Accesses::empty(),
            });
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

    /// The copies without their index, whose memory is freed.
    pub(super) fn into_all(self) -> Vec<WorkingCopy<'a>> {
        self.all
    }

    /// Replies to `RTRACK USES`.
    #[cold]
    pub(super) fn write_uses(&self, now: UnixMs, out: &mut Vec<u8>) {
        let mut uses = Vec::new();
        self.all.iter().filter_map(|copy| copy.key_use(now)).for_each(|used| used.encode(&mut uses));
        reply::bulk(out, &uses);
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

/// Takes the names of these copies. A name with an allocation of its own needs a second one as soon as it is cloned.
#[inline]
pub(super) fn take_names(copies: &mut [WorkingCopy<'_>]) -> Vec<Bytes> {
    if copies.len() <= NAMES_PER_ALLOCATION {
        return copies.iter_mut().map(|copy| std::mem::take(&mut copy.name).into_owned().into()).collect();
    }
    let mut names = Vec::with_capacity(copies.len());
    for copies in copies.chunks_mut(NAMES_PER_ALLOCATION) {
        let taken: Vec<_> = copies.iter_mut().map(|copy| std::mem::take(&mut copy.name)).collect();
        let mut joined = Bytes::from(taken.concat());
        names.extend(taken.iter().map(|name| joined.split_to(name.len())));
    }
    names
}

/// A key's value when the update began, and its change by the commands so far.
pub(super) struct WorkingCopy<'a> {
    pub(super) name: Cow<'a, [u8]>,
    /// The value that the update was given.
    pub(super) given: Option<CurrentValue<'a>>,
    /// This node's own copy of a key that it was not given.
    pub(super) peeked: Option<StoredRecord>,
    pub(super) change: Option<Change>,
    /// Whether commands that only read have used it, for CLIENT TRACKING.
    pub(super) reads: Accesses,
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
        if !self.reads.is_empty() {
            self.reads = Accesses::READ_EARLIER;
        }
        match (&mut self.change, change) {
            (Some(Change::Put { expires_at, .. }), Change::Expire(at)) => *expires_at = at,
            (earlier, change) => *earlier = Some(change),
        }
    }

    /// What the commands so far have done with it, if anything.
    fn key_use(&self, now: UnixMs) -> Option<KeyUse> {
        let (before, after, mut accesses) = (self.before(), self.current(now), self.reads);
        accesses.set(Accesses::CHANGED, self.change.is_some());
        let is_written = self.change.is_some() && (before.is_some() || after.is_some());
        let content = || fingerprint(after.map(|after| after.value), after.and_then(|after| after.expires_at));
        (!accesses.is_empty()).then(|| KeyUse {
            key: self.name.to_vec().into(),
            accesses,
            supersedes: before.map(|before| before.version).unwrap_or_default(),
            content: is_written.then(content).flatten(),
        })
    }

    /// The change to carry out. A key that was absent and is absent again does not change.
    pub(super) fn into_change(self, now: UnixMs) -> Option<Change> {
        let is_absent = self.before().is_none() && self.current(now).is_none();
        self.change.filter(|_| !is_absent)
    }
}
