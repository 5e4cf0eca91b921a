//! What stays in memory of a cold value, and how the value is loaded.

use std::num::NonZeroU64;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;

use crc32c::crc32c;
use parking_lot::Mutex;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::record::Record;
use ringkv_base::util::stopwatch::count_as_work;
use ringkv_base::value::fingerprint::fingerprint;
use ringkv_base::value::{Kind, Value, ValueInfo};
use ringkv_base::version::Version;
use triomphe::Arc;

use super::edit::Edit;
use super::file::{Location, ReadAhead};
use crate::records::header::RecordHeader;
use crate::records::memory::used_bytes;
use crate::{NewValue, StoredRecord};

/// The header of a record whose value is on disk.
#[repr(C)]
pub struct Stub {
    pub(crate) header: RecordHeader,
    /// A record with the value and without a key, once that is loaded. Its mark of a read says whether it was used lately.
    loaded: OnceLock<StoredRecord>,
    /// Each snapshot changes it.
    location: Mutex<Location>,
    checksum: Checksum,
    /// Set if the bytes on disk are only the base of the value.
    edit: Option<Arc<Edit>>,
    value_bytes: u32,
    kind: Kind,
    is_tree: bool,
}

/// The length and the checksum of an encoded value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Checksum {
    bytes: u32,
    crc: u32,
}

impl Checksum {
    pub(crate) fn of(encoded: &[u8]) -> Self {
        Self { bytes: encoded.len().try_into().expect("a cold value has megabytes at most"), crc: crc32c(encoded) }
    }

    pub(super) fn bytes(self) -> usize {
        self.bytes as usize
    }
}

impl Stub {
    pub(crate) fn new(info: ValueInfo, location: Location, checksum: Checksum) -> Self {
        location.file.counts.stubs.fetch_add(1, Relaxed);

        Self {
            header: RecordHeader::default(),
            loaded: OnceLock::new(),
            location: Mutex::new(location),
            checksum,
            edit: None,
            value_bytes: info.bytes.try_into().expect("a cold value has megabytes at most"),
            kind: info.kind,
            // A string comes back in one block, as it does after a restart.
            is_tree: info.is_tree && info.kind != Kind::String,
        }
    }

    /// Another stub of the same value, in which nothing is loaded.
    pub(crate) fn duplicate(&self) -> Self {
        let mut stub = Self::new(self.info(), self.location(), self.checksum);
        stub.edit.clone_from(&self.edit);
        stub
    }

    /// The stub of an edit of this value, whose result has this `info`.
    pub(super) fn with_edit(&self, edit: Arc<Edit>, info: ValueInfo) -> Self {
        let mut stub = Self::new(info, self.location(), self.checksum);
        stub.edit = Some(edit);
        stub
    }

    pub(super) fn edit(&self) -> Option<&Arc<Edit>> {
        self.edit.as_ref()
    }

    /// The type, size and form of the value.
    pub fn info(&self) -> ValueInfo {
        ValueInfo { kind: self.kind, bytes: self.value_bytes as usize, is_tree: self.is_tree }
    }

    /// The size of the value on disk.
    pub fn encoded_bytes(&self) -> usize {
        self.checksum.bytes()
    }

    pub(super) fn checksum(&self) -> Checksum {
        self.checksum
    }

    pub(crate) fn loaded(&self) -> Option<&StoredRecord> {
        self.loaded.get()
    }

    /// The record that has the value. If nobody has loaded it, this blocks.
    #[cold]
    #[inline(never)]
    pub(crate) fn content(&self) -> &StoredRecord {
        let content = self.loaded.get().unwrap_or_else(|| {
            self.location().file.counts.reads.in_place.fetch_add(1, Relaxed);
            self.keep(count_as_work(|| self.read()))
        });
        content.mark_read();
        content
    }

    /// Loads the value ahead of its use. It blocks.
    pub fn load(&self) {
        if self.loaded.get().is_none() {
            self.keep(self.read());
        }
    }

    /// The same, unless that would have to wait for the device. Returns whether the value is loaded.
    pub fn load_if_cached(&self) -> bool {
        self.loaded.get().is_some()
            || self.edit.is_none() && {
                let (location, mut encoded) = (self.location(), vec![0; self.encoded_bytes()]);
                let is_cached = location.file.file.read_cached(location.offset, &mut encoded);
                if is_cached {
                    self.check(&location, &encoded);
                    self.keep(self.decode(encoded));
                }
                is_cached
            }
    }

    /// Has the device begin to read the value.
    pub fn announce_load(&self) {
        let location = self.location();
        location.file.file.announce_read(location.offset, self.checksum.bytes.into());
    }

    /// Reads the value, and does not keep it. It blocks.
    pub(crate) fn read(&self) -> StoredRecord {
        if let Some(edit) = &self.edit {
            let (_, value) = edit.read();
            return without_key(&value);
        }
        let mut encoded = Vec::new();
        self.copy_encoded(&mut ReadAhead::default(), &mut encoded);
        self.decode(encoded)
    }

    /// The same for a request, so that it counts as a read in place.
    pub fn read_copy(&self) -> StoredRecord {
        let location = self.location();
        location.file.counts.reads.all.fetch_add(1, Relaxed);
        location.file.counts.reads.in_place.fetch_add(1, Relaxed);
        self.read()
    }

    /// Appends the bytes that the value has on disk. It blocks.
    pub(crate) fn copy_encoded(&self, reader: &mut ReadAhead, out: &mut Vec<u8>) {
        let (location, at) = (self.location(), out.len());
        out.resize(at + self.encoded_bytes(), 0);
        reader.read(&location, &mut out[at..]);
        self.check(&location, &out[at..]);
    }

    /// Points it at a synced copy of these bytes.
    pub(super) fn relocate(&self, location: Location) {
        let before = std::mem::replace(&mut *self.location.lock(), location);
        // Closing a large file that was removed takes long, so it is not done under the lock.
        drop(before);
    }

    /// Frees the loaded value, and returns its memory.
    pub(super) fn unload(&mut self) -> usize {
        let bytes = self.loaded.take().as_ref().map_or(0, used_bytes);
        self.location.get_mut().file.counts.loaded_bytes.fetch_sub(bytes, Relaxed);
        bytes
    }

    fn location(&self) -> Location {
        self.location.lock().clone()
    }

    fn check(&self, location: &Location, encoded: &[u8]) {
        if Checksum::of(encoded) != self.checksum && !is_on(Mutation::ChecksumIsIgnored) {
            location.stop_node(&"its checksum is wrong");
        }
    }

    fn decode(&self, encoded: Vec<u8>) -> StoredRecord {
        let value = match self.kind {
            Kind::String => encoded.into(),
            _ => Value::decode_collection(encoded.into()).unwrap_or_else(|error| self.location().stop_node(&error)),
        };
        without_key(&value)
    }

    /// Two threads may read the same value. The second drops its copy, so that neither waits for the other's disk.
    fn keep(&self, content: StoredRecord) -> &StoredRecord {
        self.loaded.get_or_init(|| {
            let counts = &self.location.lock().file.counts;
            counts.reads.all.fetch_add(1, Relaxed);
            counts.loaded_bytes.fetch_add(used_bytes(&content), Relaxed);
            content.mark_read();
            content
        })
    }
}

/// The record in which a stub keeps its loaded value.
fn without_key(value: &Value) -> StoredRecord {
    StoredRecord::detached(Record::new(b"", Some(NewValue::from(value)), None), Version::default())
}

impl Drop for Stub {
    fn drop(&mut self) {
        self.unload();
        self.location.get_mut().file.counts.stubs.fetch_sub(1, Relaxed);
    }
}

impl StoredRecord {
    /// Its stub, if its value would have to be read from the disk.
    #[must_use]
    #[inline]
    pub fn unloaded(&self) -> Option<&Stub> {
        self.stub().filter(|stub| stub.loaded().is_none())
    }

    /// A clone for an owner that keeps it for long. That of a cold record has a stub of its own, in which no value is loaded: the
    /// sweep frees only the values of records that are still in the store.
    pub(crate) fn clone_unloaded(&self) -> Self {
        match self.stub() {
            Some(stub) if !is_on(Mutation::SnapshotKeepsLoadedValue) => self.with_stub(stub.duplicate()),
            _ => self.clone(),
        }
    }

    /// The same record for an owner that keeps it for long. A cold value that is loaded into it is left to the other owners.
    #[must_use]
    #[inline]
    pub fn into_unloaded(self) -> Self {
        if self.stub().is_some_and(|stub| stub.loaded().is_some()) { self.clone_unloaded() } else { self }
    }

    /// The type, size and form of its value, which never take a read. `None` if this is a tombstone.
    #[must_use]
    #[inline]
    pub fn info(&self) -> Option<ValueInfo> {
        match self.stub() {
            Some(stub) => Some(stub.info()),
            None => Some(self.value()?.info()),
        }
    }

    /// The size alone; 0 for a tombstone.
    #[must_use]
    #[inline]
    pub fn value_bytes(&self) -> usize {
        match self.stub() {
            Some(stub) => stub.info().bytes,
            None => self.value().map_or(0, ringkv_base::value::ValueRef::byte_len),
        }
    }

    /// As [`Self::to_value`], but a cold value does not stay loaded. It is for work that goes through all keys.
    #[must_use]
    pub fn to_value_once(&self) -> Option<Value> {
        self.unloaded().map_or_else(|| self.to_value(), |stub| stub.read().to_value())
    }

    /// The fingerprint of its value and expiry. A cold value does not stay loaded.
    #[must_use]
    pub fn fingerprint(&self) -> Option<NonZeroU64> {
        let copy = self.unloaded().map(Stub::read);
        fingerprint(copy.as_ref().unwrap_or(self).value(), self.expires_at())
    }
}
