//! The keys of a transaction or a script while its commands are carried out.

use std::ops::{Index, IndexMut};

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::pubsub::{Accesses, KeyUse};
use ringkv_base::time::UnixMs;
use ringkv_base::util::name_index::NameIndex;
use ringkv_base::value::Kind;
use ringkv_base::value::fingerprint::fingerprint;
use ringkv_base::version::Version;
use ringkv_cluster::coordinator::GroupKey;
use ringkv_cluster::handler::{Change, CurrentValue};
use ringkv_store::{EditedRecord, StoredRecord};

/// Up to so many keys are searched one by one, which takes less than hashing them.
const FEW_KEYS: usize = 16;
/// So many names share an allocation.
const NAMES_PER_ALLOCATION: usize = 64;

/// The working copies by their positions and names. Of a key that occurs twice the first is used.
pub(super) struct WorkingCopies<'a> {
    pub(super) all: Vec<WorkingCopy<'a>>,
    /// The positions beyond the first few.
    positions: NameIndex,
}

impl<'a> WorkingCopies<'a> {
    /// Begins with the keys and values that an update was given, and with room for all that are `expected`.
    pub(super) fn new(names: &'a [&'a [u8]], values: &'a [Option<CurrentValue<'a>>], expected: usize) -> Self {
        let count = expected.max(names.len());
        let positions = NameIndex::with_capacity(count.saturating_sub(FEW_KEYS));
        let mut copies = Self { all: Vec::with_capacity(count + 1), positions };
        for (name, value) in names.iter().zip(values) {
            copies.push(Source::Given(name, value.as_ref()));
        }
        copies
    }

    /// Adds a key, and returns its position.
    #[inline]
    pub(super) fn push(&mut self, source: Source<'a>) -> usize {
        let position = self.all.len();
        self.all.push(WorkingCopy {
            last_byte: last_byte(source.name()),
            source,
            change: None,
            was_put: false,
            cold: ColdState::Unread,
            reads: Accesses::empty(),
            counted_bytes: 0,
        });
        if position >= FEW_KEYS {
            self.positions.insert(position, |position| self.all[position].name());
        }
        position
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
        let last_byte = last_byte(key);
        let is_key = |copy: &WorkingCopy<'_>| copy.last_byte == last_byte && copy.name() == key;
        self.all
            .iter()
            .take(FEW_KEYS)
            .position(is_key)
            .or_else(|| self.positions.find(key, |position| self.all[position].name()))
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

fn last_byte(name: &[u8]) -> u8 {
    name.last().copied().unwrap_or_default()
}

/// The names of these copies. A name with an allocation of its own would need a second one as soon as it is cloned.
#[inline]
pub(super) fn names_of(copies: &[WorkingCopy<'_>]) -> Vec<Bytes> {
    let mut names = Vec::with_capacity(copies.len());
    for copies in copies.chunks(NAMES_PER_ALLOCATION) {
        let copied = copies.iter().filter(|copy| !matches!(copy.source, Source::Group(_))).map(WorkingCopy::name);
        let mut joined = Vec::with_capacity(copied.clone().map(<[u8]>::len).sum());
        copied.for_each(|name| joined.extend_from_slice(name));
        let mut joined = Bytes::from(joined);
        names.extend(copies.iter().map(|copy| match copy.source {
            Source::Group(key) => key.name().clone(),
            _ => joined.split_to(copy.name().len()),
        }));
    }
    names
}

/// Where the name of a key is, and the value that it had when the update began.
pub(super) enum Source<'a> {
    /// The update was given both.
    Given(&'a &'a [u8], Option<&'a CurrentValue<'a>>),
    /// Its group has the key.
    Group(&'a dyn GroupKey),
    /// This node's own copy.
    Own(StoredRecord),
    /// The same with a cold value, and a record without a key into which that was read.
    Copied(Box<(StoredRecord, StoredRecord)>),
    /// This node has no value for the key with this name.
    Absent(Box<[u8]>),
    /// The name, and the record of another key that stands in for its own.
    StandIn(Box<(Box<[u8]>, StoredRecord)>),
}

impl Source<'_> {
    #[inline]
    fn name(&self) -> &[u8] {
        match self {
            Self::Given(name, _) => name,
            Self::Group(key) => key.name(),
            Self::Own(record) => record.key(),
            Self::Copied(records) => records.0.key(),
            Self::Absent(name) => name,
            Self::StandIn(stand_in) => &stand_in.0,
        }
    }
}

/// What a run has done with a cold value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColdState {
    Unread,
    /// It has a copy of its own.
    Copied,
    /// It has freed that copy.
    Freed,
    /// It has counted the value's memory until its end.
    Kept,
}

/// A key's value when the update began, and its change by the commands so far.
pub(super) struct WorkingCopy<'a> {
    source: Source<'a>,
    /// That of its name. Keys of one application mostly differ at their ends.
    last_byte: u8,
    pub(super) change: Option<Change>,
    /// Whether a command has given it a value, even if a later one has deleted that.
    was_put: bool,
    pub(super) cold: ColdState,
    /// Whether commands that only read have used it, for CLIENT TRACKING.
    pub(super) reads: Accesses,
    /// What `growth.rs` has counted for its change. A value that is changed in place cannot tell its earlier size.
    pub(super) counted_bytes: u32,
}

impl WorkingCopy<'_> {
    #[inline]
    pub(super) fn name(&self) -> &[u8] {
        self.source.name()
    }

    #[inline]
    pub(super) fn before(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        match &self.source {
            Source::Given(_, value) => value.copied(),
            Source::Group(key) => key.current(now),
            Source::Own(record) => CurrentValue::of(record),
            Source::Copied(records) => {
                let (cold, copy) = &**records;
                Some(CurrentValue { expires_at: cold.expires_at(), version: cold.version(), ..CurrentValue::of(copy)? })
            }
            Source::Absent(_) => None,
            Source::StandIn(stand_in) => CurrentValue::of(&stand_in.1),
        }
    }

    /// The version of that value, which takes no read.
    #[inline]
    pub(super) fn version_before(&self, now: UnixMs) -> Option<Version> {
        match &self.source {
            Source::Given(_, value) => value.map(|value| value.version),
            Source::Group(key) => key.live_version(now),
            Source::Own(record) => Some(record.version()),
            Source::Copied(records) => Some(records.0.version()),
            Source::Absent(_) => None,
            Source::StandIn(stand_in) => Some(stand_in.1.version()),
        }
    }

    /// The record of that value, if it is a cold one that the run would have to read by itself.
    pub(super) fn cold_record(&self, now: UnixMs) -> Option<&StoredRecord> {
        match &self.source {
            Source::Group(key) => key.cold_record(now),
            Source::Own(record) => record.stub().map(|_| record),
            Source::Copied(records) => Some(&records.0),
            Source::Given(..) | Source::Absent(_) | Source::StandIn(_) => None,
        }
    }

    /// Reads that value into memory of its own, unless it is loaded. It blocks.
    pub(super) fn read_copy(&mut self, now: UnixMs) {
        if let Some(record) = self.cold_record(now)
            && let Some(stub) = record.unloaded()
        {
            self.source = Source::Copied(Box::new((record.clone(), stub.read_copy())));
        }
    }

    /// Frees that memory.
    pub(super) fn free_copy(&mut self) {
        if let Source::Copied(records) = &self.source {
            self.source = Source::Own(records.0.clone());
        }
        if self.cold == ColdState::Copied {
            self.cold = ColdState::Freed;
        }
    }

    /// Turns the change of that value into an edit, if it can be one, and returns the size of its delta.
    pub(super) fn change_to_edit(&mut self, now: UnixMs) -> Option<usize> {
        let after = self.current(now)?;
        let edited = EditedRecord::new(self.cold_record(now)?, self.before(now)?.value, after.value, after.expires_at)?;
        let delta_bytes = edited.edit().delta().len();
        self.change = Some(Change::Edit(edited));
        Some(delta_bytes)
    }

    /// Turns an edit back into a value, which commands can change further.
    pub(super) fn change_from_edit(&mut self, now: UnixMs) {
        if let Some(Change::Edit(edited)) = &self.change
            && let Some(before) = self.before(now)
        {
            let value = edited.edit().apply(before.value);
            self.change = Some(Change::Put { value, expires_at: edited.record().expires_at() });
        }
    }

    /// The record of its present value, if that is a cold one or an edit.
    fn unread_record(&self, now: UnixMs) -> Option<&StoredRecord> {
        match &self.change {
            None => self.cold_record(now),
            Some(Change::Edit(edited)) => Some(edited.record()),
            Some(Change::Put { .. } | Change::Expire(_) | Change::Delete) => None,
        }
    }

    /// Whether a command has given it a value.
    pub(super) fn has_new_value(&self) -> bool {
        self.was_put
    }

    /// Whether it has a value now.
    #[inline]
    pub(super) fn exists(&self, now: UnixMs) -> bool {
        match self.change {
            None => self.version_before(now).is_some(),
            Some(Change::Edit(_)) => true,
            Some(Change::Put { .. } | Change::Expire(_) | Change::Delete) => self.current(now).is_some(),
        }
    }

    /// The type of that value.
    pub(super) fn kind(&self, now: UnixMs) -> Option<Kind> {
        match self.unread_record(now) {
            Some(record) => Some(record.info()?.kind),
            None => Some(self.current(now)?.value.kind()),
        }
    }

    /// As [`Self::current`], for a command that ignores values. An empty one stands for a cold one.
    #[cold]
    pub(super) fn current_unread(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        let Some(record) = self.unread_record(now) else { return self.current(now) };
        Some(CurrentValue::placeholder(record.expires_at(), self.version_before(now)?))
    }

    pub(super) fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        match &self.change {
            None => self.before(now),
            Some(Change::Put { value, expires_at }) if expires_at.is_none_or(|at| now < at) => {
                let version = self.version_before(now).unwrap_or_default();
                Some(CurrentValue::new(value, *expires_at, version))
            }
            &Some(Change::Expire(expires_at)) if expires_at.is_none_or(|at| now < at) => {
                self.before(now).map(|before| CurrentValue { expires_at, ..before })
            }
            Some(Change::Edit(edited)) => {
                Some(CurrentValue { version: self.version_before(now)?, ..CurrentValue::of(edited.record())? })
            }
            Some(_) => None,
        }
    }

    pub(super) fn apply(&mut self, change: Change) {
        if !self.reads.is_empty() {
            self.reads = Accesses::READ_EARLIER;
        }
        self.was_put |= matches!(change, Change::Put { .. });
        match (&mut self.change, change) {
            (Some(Change::Put { expires_at, .. }), Change::Expire(at)) => *expires_at = at,
            (earlier, change) => *earlier = Some(change),
        }
    }

    /// What the commands so far have done with it, if anything.
    fn key_use(&self, now: UnixMs) -> Option<KeyUse> {
        let (before, mut accesses) = (self.version_before(now), self.reads);
        accesses.set(Accesses::CHANGED, self.change.is_some());
        let is_written = self.change.is_some() && (before.is_some() || self.was_put);
        let content = || {
            if let Some(Change::Edit(edited)) = &self.change {
                return edited.record().fingerprint();
            }
            let after = self.current(now);
            fingerprint(after.map(|after| after.value), after.and_then(|after| after.expires_at))
        };
        (!accesses.is_empty()).then(|| KeyUse {
            key: self.name().to_vec().into(),
            accesses,
            supersedes: before.unwrap_or_default(),
            content: is_written.then(content).flatten(),
        })
    }

    /// The change to carry out. A key that was absent and is absent again is deleted if it has had a value in between, so
    /// that WATCH notices.
    pub(super) fn into_change(self, now: UnixMs) -> Option<Change> {
        let is_absent = self.version_before(now).is_none() && !self.exists(now);
        if is_absent { self.was_put.then_some(Change::Delete) } else { self.change }
    }
}
