//! A record: one version of a key, in one allocation.
//!
//! Millions of records live at once, so a record is a thin pointer in its table and one block on the heap: a small
//! header, then the key, then the value. Key and value are copied in; a slice of a network buffer would keep that whole
//! buffer alive. The block is reference-counted, so a large value can be sent after the slot's lock is released.
//!
//! Most records never expire, and a few processes write them all. So the header has room for neither an expiry nor a
//! writer ID. Where they are needed they stand before the key, eight bytes each: first the writer ID (only if
//! `writer_ids.rs` has no index for it), then the expiry.
//!
//! Copying a value of megabytes would take milliseconds, so it may stay where it was received: outside the block, in
//! memory that holds hardly anything else (`header.rs`).

use std::cell::RefCell;
use std::fmt;
use std::iter;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use ringkv_base::database::has_prefix;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::time::UnixMs;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::value::{Kind, TreeValue, Value, ValueRef};
use ringkv_base::version::Version;
use triomphe::{Arc, HeaderSliceWithLengthProtected, ThinArc};

use super::external::NewValue;
use super::field_times::KeyTimes;
use super::header::{
    BlockHeader, ExternalValue, PrefixWords, RecordHeader, WORD_BYTES, write_expiry, write_prefix, write_writer_id,
};
use super::table::ITEM_BYTES;
use super::writer_ids::WRITER_IDS;
use crate::cold::file::Location;
use crate::cold::stub::{Checksum, Stub};

/// There is no value: the key was deleted.
const TOMBSTONE: u8 = 1;
/// The record was read, or was committed from the start: it cannot be reverted. See [`USE`].
const OBSERVED: u8 = 1 << 1;
/// The record arrived as an uncommitted write, so the slot may have an undo entry for it.
const ARRIVED_UNCOMMITTED: u8 = 1 << 2;
/// The record arrived as a copy below an uncommitted newer one, and has never been the newest here.
const NEVER_NEWEST: u8 = 1 << 3;
/// A time stands before the key: the first expiry of the key or of a field, or when a tombstone arrived.
const TIMED: u8 = 1 << 4;
/// The value is a collection, not a string.
const COLLECTION: u8 = 1 << 5;
/// The key has the prefix of a database.
const PREFIXED: u8 = 1 << 6;
/// The record was read lately, so eviction should keep it. See [`USE`].
const READ: u8 = 1 << 7;
/// Eviction and the sweep of cold values each have to know whether a record was read since their own last round. No flag is left
/// for the sweep, so two flags have four states:
///
/// | flags | can be reverted | read since the last round of eviction | and since that of the sweep |
/// |---|---|---|---|
/// | none | yes | no | no |
/// | `OBSERVED` | no | no | no |
/// | `READ` | no | yes | no |
/// | both | no | yes | yes |
const USE: u8 = OBSERVED | READ;
/// The flags that tell of a record's history, not of its content.
const HISTORY: u8 = OBSERVED | ARRIVED_UNCOMMITTED | NEVER_NEWEST;

/// Stands for a writer ID that is in the block.
const WRITER_IN_BLOCK: u16 = u16::MAX;
/// Stands for a writer that is not known yet.
const ANY_WRITER: u16 = 0;

/// From this size on a value is shared: copying it would take longer than all the rest of a request.
pub const LARGE_BYTES: usize = 32 << 10;

/// An owned value that is longer shares the block of its record, so that a transaction holds no copy of all that it has read.
const COPIED_BYTES_MAX: usize = 128;

/// What a tree is taken not to share with the next version of its key: a leaf or two, and the nodes above them.
const UNSHARED_TREE_BYTES: usize = 4 << 10;

/// A value or a tombstone of one key, with its version and, if any, its absolute expiry.
///
/// A clone shares the same memory.
#[derive(Clone)]
pub struct StoredRecord(ThinArc<BlockHeader, u8>);

/// The block without its reference count.
type Block = HeaderSliceWithLengthProtected<BlockHeader, u8>;

/// A record that is kept alive for the value in its block.
struct SharedValue(StoredRecord);

impl AsRef<[u8]> for SharedValue {
    fn as_ref(&self) -> &[u8] {
        &self.0.0.slice[self.0.header().key_end()..]
    }
}

/// What is stored of a write that arrives at `now`. A tombstone has that time in place of an expiry.
#[inline]
pub(crate) fn arriving(record: Record<'_>, now: UnixMs) -> Record<'_> {
    Record { expires_at: if record.value.is_some() { record.expires_at } else { Some(now) }, ..record }
}

impl StoredRecord {
    /// A committed record.
    pub(crate) fn committed(content: Record<'_>, version: Version) -> Self {
        Self::with_flags(content, version, OBSERVED)
    }

    /// A record that its coordinator may still revert.
    pub(crate) fn uncommitted(content: Record<'_>, version: Version) -> Self {
        Self::with_flags(content, version, ARRIVED_UNCOMMITTED)
    }

    /// A record without a version, to be [`stamped`](Self::stamped) before it is stored.
    pub(crate) fn unstamped(content: Record<'_>, is_uncommitted: bool) -> Self {
        Self::build(
            content,
            Version::default(),
            Some(ANY_WRITER),
            if is_uncommitted { ARRIVED_UNCOMMITTED } else { OBSERVED },
        )
    }

    fn with_flags(content: Record<'_>, version: Version, history: u8) -> Self {
        Self::build(content, version, WRITER_IDS.intern(version.writer_id()), history)
    }

    /// Turns a tombstone into a record with this value, which is not copied and should have its memory nearly for
    /// itself. Only for a record with one owner.
    pub(super) fn with_external_value(mut self, value: Value) -> Self {
        self.0.with_arc_mut(|block| {
            let header = unshared(block).header_mut();
            let mut record_header = std::mem::take(header.record_header_mut());
            *record_header.flags.get_mut() &= !TOMBSTONE;
            if value.as_ref().as_string().is_none() {
                *record_header.flags.get_mut() |= COLLECTION;
            }
            *header = BlockHeader::External(Box::new(ExternalValue { header: record_header, value }));
        });
        self
    }

    /// Marks the bytes in the block as a flat or packed collection.
    pub(super) fn into_flat(self) -> Self {
        self.set_flag(COLLECTION);
        self
    }

    /// `writer` is the index of the version's writer ID, if it has one.
    fn build(content: Record<'_>, version: Version, writer: Option<u16>, history: u8) -> Self {
        let Record { key, value, expires_at } = content;
        let prefix = PrefixWords::of(writer.is_none(), expires_at.is_some());
        let (prefix_bytes, value_bytes) = (prefix.bytes(), value.map_or(0, <[u8]>::len));
        let mut block = allocate_block(prefix_bytes + key.len() + value_bytes);
        block.with_arc_mut(|block| {
            let block = unshared(block);
            let kind = if value.is_some() { 0 } else { TOMBSTONE };
            let timed = if expires_at.is_some() { TIMED } else { 0 };
            let prefixed = if has_prefix(key) { PREFIXED } else { 0 };
            *block.header_mut().record_header_mut() = RecordHeader {
                hlc: version.hlc(),
                key_bytes: u32::try_from(key.len()).expect("the request decoder bounds a key far below 4 GiB"),
                writer: writer.unwrap_or(WRITER_IN_BLOCK),
                prefix,
                flags: AtomicU8::new(history & HISTORY | kind | timed | prefixed),
            };
            let (prefix, rest) = block.slice_mut().split_at_mut(prefix_bytes);
            if prefix_bytes > 0 {
                write_prefix(prefix, writer.is_none().then_some(version), expires_at);
            }
            let (key_part, value_part) = rest.split_at_mut(key.len());
            key_part.copy_from_slice(key);
            value_part.copy_from_slice(value.unwrap_or_default());
        });
        Self(block)
    }

    /// Keeps the block for the next record of this size that the thread creates, unless it has other owners. Random
    /// overwrites free one block here and one there, and an allocator has to search for each of them.
    #[inline]
    pub(crate) fn recycle(mut self) {
        let is_spare = self.0.slice.len() <= SPARE_BYTES_MAX
            && self.is_inline()
            && self.0.with_arc_mut(|block| Arc::get_mut(block).is_some());
        if is_spare {
            // A thread that is ending frees the block instead.
            _ = SPARES.try_with(|spares| {
                let mut spares = spares.borrow_mut();
                if spares.len() < SPARES_MAX {
                    spares.push(self);
                }
            });
        }
    }

    /// The same record under another version. Only for a record with one owner.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "once per replicated write, and it is shorter than the call")]
    pub(crate) fn stamped(mut self, version: Version) -> Self {
        let is_stamped = self.0.with_arc_mut(|block| stamp(unshared(block), version));
        if is_stamped { self } else { self.rebuilt(version) }
    }

    #[cold]
    fn rebuilt(self, version: Version) -> Self {
        let inline = (!self.is_tombstone()).then(|| &self.0.slice[self.header().key_end()..]);
        let content = Record { key: self.key(), value: inline, expires_at: self.time() };
        match self.external_value() {
            None if let Some(stub) = self.stub() => {
                Self::with_flags(content, version, self.history()).with_stub(stub.duplicate())
            }
            None if self.has_flag(COLLECTION) => Self::with_flags(content, version, self.history()).into_flat(),
            None => Self::with_flags(content, version, self.history()),
            Some(value) => Self::with_flags(content, version, self.history()).with_external_value(value.clone()),
        }
    }

    /// Overwrites the record in place with another write of the same key, `version` instead of `before`. The new value
    /// must be as long as the present one, and expire if and only if that does. False, and nothing has changed, if that
    /// is not so, the record has other owners, or the block has no room for the writer ID.
    #[inline]
    pub(crate) fn overwrite(&mut self, content: Record<'_>, before: Version, version: Version) -> bool {
        let Some(value) = content.value else { return false };
        let BlockHeader::Inline(header) = &self.0.header.header else { return false };
        let (key_start, value_start, flags) =
            (header.prefix.bytes(), header.key_end(), header.flags.load(Ordering::Relaxed));
        let timed = if content.expires_at.is_some() { TIMED } else { 0 };
        if flags & (TIMED | TOMBSTONE | COLLECTION) != timed || self.0.slice.len() != value_start + value.len() {
            return false;
        }
        self.0.with_arc_mut(|block| {
            let Some(block) = Arc::get_mut(block) else { return false };
            let BlockHeader::Inline(header) = block.header_mut() else { return false };
            if version.writer_id() == before.writer_id() {
                header.hlc = version.hlc();
            } else if !stamp(block, version) {
                return false;
            }
            if let Some(expires_at) = content.expires_at {
                write_expiry(&mut block.slice_mut()[..key_start], expires_at);
            }
            block.slice_mut()[value_start..].copy_from_slice(value);
            true
        })
    }

    /// As [`Self::overwrite`], for an update that keeps the expiry: with a string or a flat collection of the same
    /// length, or with the trees that the record has. The version is drawn only if all that holds.
    #[inline]
    pub(crate) fn rewrite(&mut self, value: NewValue<'_>, clock: impl FnOnce() -> Version) -> Option<Version> {
        if self.stub().is_some() {
            return None;
        }
        let bytes = match (self.value()?, value) {
            (ValueRef::Tree(old), NewValue::Tree(new))
                if std::sync::Arc::ptr_eq(old, new) && !new.has_field_expiries() && !self.has_field_expiries() =>
            {
                &[]
            }
            (ValueRef::Flat(old), NewValue::Flat(new)) | (ValueRef::String(old), NewValue::Copied(new))
                if old.len() == new.len() && self.external_value().is_none() =>
            {
                new
            }
            _ => return None,
        };
        self.0.with_arc_mut(|block| {
            let (block, version) = (Arc::get_mut(block)?, clock());
            stamp(block, version).then(|| {
                let start = block.slice().len() - bytes.len();
                block.slice_mut()[start..].copy_from_slice(bytes);
                version
            })
        })
    }

    /// Lets `act` change the trees of the value. `None` if it has none, or the record has other owners.
    pub(crate) fn edit_trees<T>(&mut self, act: impl FnOnce(&mut std::sync::Arc<TreeValue>) -> T) -> Option<T> {
        self.0.with_arc_mut(|block| {
            let BlockHeader::External(external) = Arc::get_mut(block)?.header_mut() else { return None };
            if let Value::Tree(trees) = &mut external.value { Some(act(trees)) } else { None }
        })
    }

    /// The same record, with its value at this location.
    pub(crate) fn to_stub(&self, location: Location, checksum: Checksum) -> Self {
        self.with_stub(Stub::new(self.info().expect("no tombstone is cold"), location, checksum))
    }

    /// A record with the same key, version and expiry, and the value of this stub.
    pub(crate) fn with_stub(&self, mut stub: Stub) -> Self {
        let header = self.header();
        let kind = if stub.info().kind == Kind::String { 0 } else { COLLECTION };
        stub.header = RecordHeader { flags: AtomicU8::new(self.flags() & !TOMBSTONE | kind), ..*header };
        Self(ThinArc::from_header_and_slice(BlockHeader::Stub(Box::new(stub)), &self.0.slice[..header.key_end()]))
    }

    /// Its stub, if its value is cold.
    #[must_use]
    #[inline]
    pub fn stub(&self) -> Option<&Stub> {
        if let BlockHeader::Stub(stub) = &self.0.header.header { Some(stub) } else { None }
    }

    /// Lets `act` change that stub. `None` if there is none, or the record has other owners.
    pub(crate) fn edit_stub<T>(&mut self, act: impl FnOnce(&mut Stub) -> T) -> Option<T> {
        self.0.with_arc_mut(|block| {
            if let BlockHeader::Stub(stub) = Arc::get_mut(block)?.header_mut() { Some(act(stub)) } else { None }
        })
    }

    /// Whether it has further owners.
    pub(crate) fn is_shared(&self) -> bool {
        ThinArc::strong_count(&self.0) > 1
    }

    #[inline]
    fn is_inline(&self) -> bool {
        matches!(self.0.header.header, BlockHeader::Inline(_))
    }

    /// The tombstone that an expired record turns into at `now`: same version, same history, no value.
    pub(super) fn to_tombstone(&self, now: UnixMs) -> Self {
        let content = Record { key: self.key(), value: None, expires_at: Some(now) };
        Self::with_flags(content, self.version(), self.history())
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        let header = self.header();
        &self.0.slice[header.prefix.bytes()..header.key_end()]
    }

    /// The value; `None` if this is a tombstone. A cold one that nobody has loaded is read now, which blocks.
    #[must_use]
    #[inline]
    pub fn value(&self) -> Option<ValueRef<'_>> {
        let BlockHeader::Inline(header) = &self.0.header.header else { return self.value_outside() };
        match header.flags.load(Ordering::Relaxed) & (TOMBSTONE | COLLECTION) {
            0 => Some(ValueRef::String(&self.0.slice[header.key_end()..])),
            COLLECTION => Some(ValueRef::split_collection(&self.0.slice[header.key_end()..]).0),
            _ => None,
        }
    }

    /// The same for a value outside the block. It stands apart, so that its callers stay small.
    #[inline(never)]
    fn value_outside(&self) -> Option<ValueRef<'_>> {
        match self.stub() {
            Some(_) if is_on(Mutation::StubIsMissing) => None,
            Some(stub) => stub.content().value(),
            None => self.external_value().map(Value::as_ref),
        }
    }

    /// The value, if it is a string in one block.
    #[must_use]
    #[inline]
    pub fn string(&self) -> Option<&[u8]> {
        let BlockHeader::Inline(header) = &self.0.header.header else {
            return if let ValueRef::String(bytes) = self.value_outside()? { Some(bytes) } else { None };
        };
        let is_string = header.flags.load(Ordering::Relaxed) & (TOMBSTONE | COLLECTION) == 0;
        is_string.then(|| &self.0.slice[header.key_end()..])
    }

    /// The value, if it is a string in the record's own block and the key has no prefix.
    #[inline]
    pub(crate) fn plain_string(&self) -> Option<&[u8]> {
        let BlockHeader::Inline(header) = &self.0.header.header else { return None };
        self.is_plain().then(|| &self.0.slice[header.key_end()..])
    }

    /// The value for use without the record: a short one is copied, a packed one unpacked, and any other shared.
    #[must_use]
    pub fn to_value(&self) -> Option<Value> {
        let shared = || Bytes::from_owner(SharedValue(self.clone()));
        Some(match self.value()? {
            _ if let Some(value) = self.external_value() => value.clone(),
            _ if let Some(stub) = self.stub() => return stub.content().to_value(),
            ValueRef::String(bytes) if bytes.len() > COPIED_BYTES_MAX => Value::String(shared()),
            ValueRef::Flat(bytes) if bytes.len() > COPIED_BYTES_MAX => Value::Flat(shared()),
            value => value.to_value(),
        })
    }

    /// The value, if it lies in other memory than the block.
    fn external_value(&self) -> Option<&Value> {
        match &self.0.header.header {
            BlockHeader::Inline(_) | BlockHeader::Stub(_) => None,
            BlockHeader::External(external) => Some(&external.value),
        }
    }

    /// The value, without a copy, if it is a string that is large enough to be shared.
    #[must_use]
    #[inline]
    pub fn large_value(&self) -> Option<Value> {
        // Most blocks are too small, and their length is quicker to check than the value's.
        if self.is_inline() && self.0.slice.len() < LARGE_BYTES {
            return None;
        }
        self.share_large_string()
    }

    #[cold]
    fn share_large_string(&self) -> Option<Value> {
        if let Some(stub) = self.stub() {
            return stub.content().large_value();
        }
        if let Some(value) = self.external_value() {
            return (!self.is_collection()).then(|| value.clone());
        }
        self.string().filter(|value| value.len() >= LARGE_BYTES)?;
        Some(Bytes::from_owner(SharedValue(self.clone())).into())
    }

    /// The stamp of the write.
    #[must_use]
    #[inline]
    pub fn version(&self) -> Version {
        let RecordHeader { hlc, writer, .. } = self.header();
        Version::of_writer(*hlc, WRITER_IDS.get(*writer).unwrap_or_else(|| self.writer_in_block()))
    }

    /// The expiry of the key, if it has one. A tombstone has none.
    #[must_use]
    #[inline]
    pub fn expires_at(&self) -> Option<UnixMs> {
        let due_at = self.due_at()?;
        if self.has_flag(COLLECTION) { self.expiry_of_collection(due_at) } else { Some(due_at) }
    }

    #[inline(never)]
    fn expiry_of_collection(&self, due_at: UnixMs) -> Option<UnixMs> {
        self.key_times().map_or(Some(due_at), |times| times.expires_at)
    }

    /// From when on the record counts as deleted, if ever: when the key expires, or the last field of its hash.
    pub(crate) fn ends_at(&self) -> Option<UnixMs> {
        let due_at = self.due_at()?;
        self.key_times().map_or(Some(due_at), |times| times.ends_at)
    }

    /// When the key or the first field of its hash expires, if ever.
    #[inline]
    pub(crate) fn due_at(&self) -> Option<UnixMs> {
        if self.flags() & (TIMED | TOMBSTONE) == TIMED { Some(self.last_prefix_word()) } else { None }
    }

    /// Whether it was written with a hash that [has expiries](TreeValue::has_field_expiries).
    #[inline]
    pub(crate) fn has_field_expiries(&self) -> bool {
        self.key_times().is_some()
    }

    #[inline]
    fn key_times(&self) -> Option<KeyTimes> {
        KeyTimes::parse(match &self.0.header.header {
            BlockHeader::Inline(_) if !self.is_collection() => return None,
            BlockHeader::Inline(header) => ValueRef::split_collection(&self.0.slice[header.key_end()..]).1,
            BlockHeader::External(external) => &self.0.slice[external.header.key_end()..],
            BlockHeader::Stub(_) => return None,
        })
    }

    /// When a tombstone came here, by this node's clock.
    pub(crate) fn received_at(&self) -> UnixMs {
        self.time().unwrap_or_default()
    }

    /// Whether the record has a value that has not expired at `now`.
    #[must_use]
    pub fn is_live(&self, now: UnixMs) -> bool {
        match self.flags() & (TIMED | TOMBSTONE) {
            0 => true,
            TIMED => self.last_prefix_word() > now || !self.is_expired(now),
            _ => false,
        }
    }

    #[inline(never)]
    pub(crate) fn is_expired(&self, now: UnixMs) -> bool {
        self.ends_at().is_some_and(|at| at <= now)
    }

    /// Whether it is a string in the default database.
    #[inline]
    pub(super) fn is_plain(&self) -> bool {
        !self.has_flag(TOMBSTONE | COLLECTION | PREFIXED)
    }

    pub(super) fn is_collection(&self) -> bool {
        self.has_flag(COLLECTION)
    }

    /// Whether it marks its key as deleted, and so has no value.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        self.has_flag(TOMBSTONE)
    }

    /// The address of the block, without accessing it.
    #[must_use]
    pub fn address(&self) -> *const u8 {
        self.0.heap_ptr().cast()
    }

    /// The allocated bytes, at most: a writer ID counts as if it were in the block. Whether it is depends on what else
    /// the process has stored, and the store's behaviour must not.
    pub(crate) fn heap_bytes(&self) -> usize {
        let (header, external_bytes) = match &self.0.header.header {
            BlockHeader::Inline(header) => (header, 0),
            _ => (self.header(), external_bytes(self.external_value())),
        };
        let writer_bytes = if header.writer == WRITER_IN_BLOCK { 0 } else { WORD_BYTES };
        HEAD_BYTES + writer_bytes + self.0.slice.len() + external_bytes
    }

    /// Bytes that a live record of this size takes on a node: its block, and its share of the slot's table.
    #[must_use]
    pub const fn footprint(key_bytes: usize, value_bytes: usize, expires: bool) -> usize {
        let expiry_bytes = if expires { WORD_BYTES } else { 0 };
        HEAD_BYTES + expiry_bytes + key_bytes + value_bytes + ITEM_BYTES
    }

    /// Marks the record as read. Writes nothing if it was read before.
    pub(crate) fn mark_observed(&self) {
        if !self.is_observed() {
            self.set_flag(OBSERVED);
        }
    }

    /// As [`Self::mark_observed`], for a lookup of its key.
    pub(crate) fn mark_read(&self) {
        if !self.was_read_since_sweep() {
            self.set_flag(USE);
        }
    }

    /// The same for a record whose next lookup has to be noticed, too.
    pub(crate) fn mark_read_for_eviction(&self) {
        self.set_use(READ);
    }

    /// Whether it was read since the last call of [`Self::forget_read`].
    pub(crate) fn was_read(&self) -> bool {
        self.has_flag(READ)
    }

    pub(crate) fn forget_read(&self) {
        if self.was_read() {
            self.set_use(OBSERVED);
        }
    }

    /// Whether it was read since the last call of that, and of [`Self::note_sweep`].
    #[inline]
    pub(crate) fn was_read_since_sweep(&self) -> bool {
        self.flags() & USE == USE
    }

    /// Notes that the sweep of cold values has passed it. Eviction still knows that it was read.
    pub(crate) fn note_sweep(&self) {
        if self.was_read() {
            self.set_use(if is_on(Mutation::SweepForgetsReads) { OBSERVED } else { READ });
        }
    }

    fn set_use(&self, flags: u8) {
        self.header().flags.store(self.flags() & !USE | flags, Ordering::Relaxed);
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.has_flag(USE)
    }

    /// Its flags of [`HISTORY`], as a record has them that was not read lately.
    fn history(&self) -> u8 {
        self.flags() & HISTORY | if self.is_observed() { OBSERVED } else { 0 }
    }

    pub(crate) fn arrived_uncommitted(&self) -> bool {
        self.has_flag(ARRIVED_UNCOMMITTED)
    }

    /// Adds the history flags of another record of this version.
    pub(crate) fn inherit_history(&self, other: &Self) {
        self.set_flag(other.history());
    }

    /// Notes that the record lies below an uncommitted newer one and has never been the newest here.
    pub(crate) fn mark_never_newest(&self) {
        self.set_flag(NEVER_NEWEST);
    }

    /// Notes that the record is the newest here now.
    pub(crate) fn mark_restored(&self) {
        self.header().flags.store(self.flags() & !NEVER_NEWEST, Ordering::Relaxed);
    }

    pub(super) fn was_never_newest(&self) -> bool {
        self.has_flag(NEVER_NEWEST)
    }

    fn has_flag(&self, flag: u8) -> bool {
        self.flags() & flag != 0
    }

    fn flags(&self) -> u8 {
        self.header().flags.load(Ordering::Relaxed)
    }

    fn set_flag(&self, flag: u8) {
        self.header().flags.store(self.flags() | flag, Ordering::Relaxed);
    }

    fn header(&self) -> &RecordHeader {
        self.0.header.header.record_header()
    }

    fn key_start(&self) -> usize {
        self.header().prefix.bytes()
    }

    /// The expiry, or when a tombstone arrived here.
    fn time(&self) -> Option<UnixMs> {
        self.has_flag(TIMED).then(|| self.last_prefix_word())
    }

    fn last_prefix_word(&self) -> UnixMs {
        UnixMs(self.0.slice[..self.key_start()].last_chunk().map_or(0, |word| u64::from_ne_bytes(*word)))
    }

    #[cold]
    fn writer_in_block(&self) -> u64 {
        self.0.slice.first_chunk().map_or(0, |word| u64::from_ne_bytes(*word))
    }
}

impl fmt::Debug for StoredRecord {
    /// Sizes only: a value may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRecord")
            .field("version", &self.version())
            .field("expires_at", &self.expires_at())
            .field("key_bytes", &self.key().len())
            .field("value_bytes", &self.info().map(|info| info.bytes))
            .finish()
    }
}

/// The memory that a record keeps alive for a value outside its block, or else for its stub.
#[cold]
fn external_bytes(value: Option<&Value>) -> usize {
    let Some(value) = value else { return size_of::<Stub>() };
    let bytes = value.as_ref().byte_len();
    size_of::<ExternalValue>() + if matches!(value, Value::Tree(_)) { bytes.min(UNSHARED_TREE_BYTES) } else { bytes }
}

/// Bytes of a block before its slice: the reference count, the slice's length, the header.
pub(super) const HEAD_BYTES: usize = size_of::<usize>() * 2 + size_of::<BlockHeader>();

/// How many blocks a thread keeps for its next records: as many as a burst of writes frees and needs again.
const SPARES_MAX: usize = 1024;
/// Larger blocks are freed: filling them costs more than the search for them.
const SPARE_BYTES_MAX: usize = 1 << 10;

thread_local! {
    /// Used by `try_with`, which is inlined in every codegen unit. `with` is not, and then costs a write 1 % more.
    static SPARES: RefCell<Vec<StoredRecord>> = const { RefCell::new(Vec::new()) };
}

/// A block for this many bytes, with one owner: the one recycled last, if its size is right.
///
/// Filling it with zeros first and then copying is 2 to 20 times faster than an iterator over both slices.
fn allocate_block(bytes: usize) -> ThinArc<BlockHeader, u8> {
    let pop = |spares: &mut Vec<StoredRecord>| {
        // Other processes may have run since these were freed.
        if let [.., soon, _, _, _] = &spares[..] {
            prefetch(soon.address());
            prefetch(soon.address().wrapping_add(64));
        }
        spares.pop()
    };
    let spare = SPARES.try_with(|spares| pop(&mut spares.borrow_mut())).ok().flatten();
    let spare = spare.filter(|spare| spare.0.slice.len() == bytes);
    spare.map_or_else(
        || ThinArc::from_header_and_iter(BlockHeader::default(), iter::repeat_n(0, bytes)),
        |spare| spare.0,
    )
}

/// Writes a version into a block; false, and nothing has changed, if there is no room for its writer ID.
#[inline]
fn stamp(block: &mut Block, version: Version) -> bool {
    let header = block.header_mut().record_header_mut();
    if header.writer == WRITER_IN_BLOCK {
        header.hlc = version.hlc();
        write_writer_id(block.slice_mut(), version);
    } else {
        let Some(index) = WRITER_IDS.intern(version.writer_id()) else { return false };
        (header.hlc, header.writer) = (version.hlc(), index);
    }
    true
}

fn unshared<T: ?Sized>(block: &mut Arc<T>) -> &mut T {
    Arc::get_mut(block).expect("a record that is still being made has one owner")
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
