//! An index: the records of its documents, and what finds them by their fields.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use ringkv_base::time::UnixMs;
use ringkv_base::util::prefetch::prefetch;
use ringkv_base::value::ValueRef;
use ringkv_base::version::Version;
use ringkv_store::StoredRecord;
use roaring::RoaringBitmap;

use super::definition::{Definition, FieldKind};
use super::document::{Document, Fault, Values};
use super::document_filter::DocumentFilter;
use super::error::{SearchError, quoted};
use super::fields::MayGrow;
use super::fields::{FieldIndex, Lookup};
use super::ids::DocumentId;
use super::orders::Orders;
use super::vector::{VectorSource, Vectors};
use super::words::differences;

/// A group of documents. A search names those that it wants.
pub type Shard = u16;

/// The time at which a document without any expiry is due.
const NEVER: UnixMs = UnixMs(u64::MAX);
/// About what a document takes beside its entry, and an entry among those that are due.
const DOCUMENT_BYTES: usize = 10;
const DUE_BYTES: usize = 28;

/// One node's part of a search index: its documents, and a lookup structure for each field.
#[derive(Clone)]
pub struct Index {
    pub(super) definition: Arc<Definition>,
    /// FT.CREATE has checked it. If it is wrong all the same, each document has that fault.
    filter: Option<Arc<Result<DocumentFilter, SearchError>>>,
    /// By their numbers.
    entries: Vec<Option<Entry>>,
    unused_ids: Vec<DocumentId>,
    by_key: HashTable<DocumentId>,
    hasher: RandomState,
    /// The documents that searches find.
    pub(super) indexed: RoaringBitmap,
    /// Those that the filter leaves out. They have entries, so that their versions are known.
    filtered_out: RoaringBitmap,
    /// The documents of each shard, also those that are not indexed.
    shards: Vec<ShardContent>,
    due: BTreeSet<(UnixMs, DocumentId)>,
    /// In the order of the schema.
    pub(super) fields: Vec<FieldIndex>,
    pub(super) orders: Orders,
    /// The memory of the records that only the index holds.
    copied_bytes: usize,
    /// The key and the fault of the last document that could not be indexed.
    last_fault: Option<(Bytes, String)>,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) record: StoredRecord,
    /// The time of its version, by which equal results are ordered.
    pub(super) written_at: u64,
    /// When it or one of its fields expires.
    due_at: UnixMs,
    /// How many words it has.
    pub(super) length: u32,
    shard: Shard,
    /// Whether only the index holds the record.
    is_copy: bool,
}

#[derive(Clone, Default)]
struct ShardContent {
    documents: RoaringBitmap,
    words: u64,
}

/// What FT.INFO says of some shards of an index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// How many documents searches can find.
    pub documents: u64,
    /// How many further documents are not indexed, because of a fault.
    pub faults: u64,
    /// The key and the text of the last fault that the index has met.
    pub last_fault: Option<(Bytes, String)>,
}

impl Entry {
    /// The document as it was indexed.
    pub(super) fn open(&self) -> Document<'_> {
        Document::open(&self.record, UnixMs(self.due_at.0 - 1))
    }

    fn copied_bytes(&self) -> usize {
        if self.is_copy { self.record.key().len() + self.record.value().map_or(0, ValueRef::memory_len) } else { 0 }
    }
}

impl Index {
    /// An index without documents.
    pub fn new(definition: Arc<Definition>) -> Self {
        Self {
            fields: definition.fields.iter().map(FieldIndex::new).collect(),
            orders: Orders::new(&definition),
            filter: DocumentFilter::of(&definition).transpose().map(Arc::new),
            definition,
            entries: Vec::new(),
            unused_ids: Vec::new(),
            by_key: HashTable::new(),
            hasher: RandomState::default(),
            indexed: RoaringBitmap::new(),
            filtered_out: RoaringBitmap::new(),
            shards: Vec::new(),
            due: BTreeSet::new(),
            copied_bytes: 0,
            last_fault: None,
        }
    }

    /// Makes the index agree with the record that a key has at `now`. It is live then, and of the kind of the index.
    /// A record that `is_copy` counts toward the memory of the index.
    /// Once `may_grow` has returned false, the index is incomplete and has to be dropped.
    pub fn put(&mut self, record: StoredRecord, (shard, is_copy): (Shard, bool), now: UnixMs, may_grow: MayGrow<'_>) {
        debug_assert!(record.is_live(now) && record.value().map(ValueRef::kind) == Some(self.definition.kind));
        let document = Document::open(&record, now);
        let due_at = document.next_expiry().into_iter().chain(record.expires_at()).min().unwrap_or(NEVER);
        let known = self.id_of(record.key());
        let id = known.unwrap_or_else(|| self.unused_id());
        let old = known.map(|id| self.take_entry(id));
        let length = self.change_fields(id, old.as_ref(), Some((record.key(), &document)), may_grow);
        drop(document);
        let hash = self.hasher.hash_one(record.key());
        self.add_entry(id, Entry { written_at: record.version().hlc().0, record, due_at, length, shard, is_copy });
        if known.is_none() {
            let Self { by_key, entries, hasher, .. } = self;
            by_key.insert_unique(hash, id, |&id| hasher.hash_one(entry_in(entries, id).record.key()));
        }
        self.renew_sketches();
    }

    /// Removes the document with this key, if there is one.
    pub fn remove(&mut self, key: &[u8]) {
        let Self { by_key, entries, hasher, .. } = self;
        let Ok(found) = by_key.find_entry(hasher.hash_one(key), |&id| entry_in(entries, id).record.key() == key) else {
            return;
        };
        let id = found.remove().0;
        let old = self.take_entry(id);
        self.change_fields(id, Some(&old), None, &mut |_| true);
        self.unused_ids.push(id);
        if self.by_key.is_empty() {
            *self = Self { last_fault: self.last_fault.take(), ..Self::new(Arc::clone(&self.definition)) };
        }
    }

    /// Whether it takes well under a millisecond to give these keys these records.
    pub fn is_quick<'a>(&self, changes: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a StoredRecord>)>) -> bool {
        const QUICK_BYTES_MAX: usize = 32 << 10;
        const CHANGE_BYTES: usize = 100;
        let count = changes.len() as u64;
        let renews_sketches = |field: &FieldIndex| matches!(&field.lookup, Lookup::Vectors(vectors) if vectors.may_need_sketches(field.present.len(), count));
        let size = |record: Option<&StoredRecord>| record.and_then(StoredRecord::value).map_or(0, ValueRef::byte_len);
        let mut sums = changes.scan(0, |sum, (key, new)| {
            *sum += CHANGE_BYTES + size(new) + size(self.id_of(key).map(|id| &self.entry(id).record));
            Some(*sum)
        });
        sums.all(|sum| sum <= QUICK_BYTES_MAX) && !self.fields.iter().any(renews_sketches)
    }

    /// Replaces a copy by a record of the same version that the store holds anyway.
    pub fn share(&mut self, record: StoredRecord) {
        let Some(id) = self.id_of(record.key()).filter(|&id| self.entry(id).record.version() == record.version())
        else {
            return;
        };
        let entry = self.take_entry(id);
        self.add_entry(id, Entry { record, is_copy: false, ..entry });
    }

    /// Gives the documents new shards, and removes those that get none.
    pub fn reassign(&mut self, shard_of: impl Fn(&[u8]) -> Option<Shard>) {
        for id in self.by_key.iter().copied().collect::<Vec<_>>() {
            let record = self.entry(id).record.clone();
            match shard_of(record.key()) {
                Some(shard) => {
                    let entry = self.take_entry(id);
                    self.add_entry(id, Entry { shard, ..entry });
                }
                None => self.remove(record.key()),
            }
        }
    }

    /// The number and the version of the document with this key, and whether its record is a copy.
    pub fn find(&self, key: &[u8]) -> Option<(u32, Version, bool)> {
        self.id_of(key).map(|id| (id, self.entry(id).record.version(), self.entry(id).is_copy))
    }

    /// The key of the document that has this number now, if any has.
    pub fn key_of(&self, id: u32) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(self.entries.get(id as usize)?.as_ref()?.record.key()))
    }

    /// The keys of all documents.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().flatten().map(|entry| entry.record.key())
    }

    /// When the next document expires or loses a field.
    pub fn next_due(&self) -> UnixMs {
        self.due.first().map_or(NEVER, |&(at, _)| at)
    }

    /// The keys of the documents that have expired at `now`, or have lost a field.
    pub fn due_keys(&self, now: UnixMs) -> impl Iterator<Item = Bytes> {
        self.due.range(..=(now, DocumentId::MAX)).filter_map(|&(_, id)| self.key_of(id))
    }

    /// The numbers of the documents of these shards, also of those with a fault.
    pub fn documents_in(&self, shards: &[Shard]) -> RoaringBitmap {
        self.contents(shards).fold(RoaringBitmap::new(), |all, content| all | &content.documents)
    }

    /// How many documents these shards have, with those that have a fault, and how many words.
    pub(super) fn size_of(&self, shards: &[Shard]) -> (u64, u64) {
        self.contents(shards).fold((0, 0), |sums, content| (sums.0 + content.documents.len(), sums.1 + content.words))
    }

    /// How many documents it has, with those that have a fault.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Counts the documents and faults of `shards`. The last fault may be of any shard.
    pub fn summary(&self, shards: &[Shard]) -> Summary {
        let documents = self.contents(shards).map(|content| content.documents.intersection_len(&self.indexed)).sum();
        let left_out: u64 =
            self.contents(shards).map(|content| content.documents.intersection_len(&self.filtered_out)).sum();
        Summary {
            documents,
            faults: self.size_of(shards).0 - documents - left_out,
            last_fault: self.last_fault.clone(),
        }
    }

    /// About how much memory it takes, without the records that it shares with the store.
    pub fn memory(&self) -> usize {
        let documents = size_of_val(&*self.entries) + self.len() * DOCUMENT_BYTES + self.due.len() * DUE_BYTES;
        documents + self.copied_bytes + self.orders.memory() + self.fields.iter().map(FieldIndex::memory).sum::<usize>()
    }

    pub(super) fn entry(&self, id: DocumentId) -> &Entry {
        entry_in(&self.entries, id)
    }

    /// The vectors of a vector field.
    pub(super) fn vectors(&self, field: usize) -> FieldVectors<'_> {
        let Lookup::Vectors(vectors) = &self.fields[field].lookup else {
            unreachable!("the parser has checked the kind")
        };
        FieldVectors { entries: &self.entries, identifier: &self.definition.fields[field].identifier, vectors }
    }

    fn contents(&self, shards: &[Shard]) -> impl Iterator<Item = &ShardContent> {
        shards.iter().filter_map(|&shard| self.shards.get(usize::from(shard)))
    }

    pub(super) fn id_of(&self, key: &[u8]) -> Option<DocumentId> {
        self.by_key.find(self.hasher.hash_one(key), |&id| self.entry(id).record.key() == key).copied()
    }

    fn unused_id(&mut self) -> DocumentId {
        self.unused_ids.pop().unwrap_or_else(|| {
            self.entries.push(None);
            DocumentId::try_from(self.entries.len() - 1).expect("no node has the memory for so many")
        })
    }

    fn add_entry(&mut self, id: DocumentId, entry: Entry) {
        let shard = super::ids::entry_of(&mut self.shards, entry.shard.into(), ShardContent::default());
        shard.documents.insert(id);
        shard.words += u64::from(entry.length);
        if entry.due_at != NEVER {
            self.due.insert((entry.due_at, id));
        }
        self.orders.writes.insert((entry.written_at, id));
        self.copied_bytes += entry.copied_bytes();
        self.entries[id as usize] = Some(entry);
    }

    fn take_entry(&mut self, id: DocumentId) -> Entry {
        let entry = self.entries[id as usize].take().expect("the document exists");
        let shard = &mut self.shards[usize::from(entry.shard)];
        shard.documents.remove(id);
        shard.words -= u64::from(entry.length);
        self.due.remove(&(entry.due_at, id));
        self.orders.writes.remove(&(entry.written_at, id));
        self.copied_bytes -= entry.copied_bytes();
        entry
    }

    /// Replaces the values of the fields that differ between two states of a document. Returns how many words it has then.
    fn change_fields(
        &mut self,
        id: DocumentId,
        old: Option<&Entry>,
        new: Option<(&[u8], &Document<'_>)>,
        may_grow: MayGrow<'_>,
    ) -> u32 {
        let definition = Arc::clone(&self.definition);
        let new = self.apply_filter(id, new);
        self.orders.set_texts(&definition, id, new.map(|(_, document)| document));
        let old = old.filter(|_| self.indexed.remove(id));
        let mut length = old.map_or(0, |old| old.length);
        let old = old.map(Entry::open);
        let new = new.and_then(|(key, document)| match values_of(&definition, document) {
            Ok(values) => Some(values),
            Err((name, fault)) => {
                self.last_fault = Some((Bytes::copy_from_slice(key), format!("The field {} {fault}", quoted(name))));
                None
            }
        });
        if new.is_some() {
            self.indexed.insert(id);
        }
        let mut new = new.into_iter().flatten();
        let mut added = 0;
        for (field, index) in definition.fields.iter().zip(&mut self.fields) {
            let before = match (&old, &field.kind) {
                // It is removed without a look at it, and a JSON document would have to be parsed for that.
                (_, FieldKind::Vector(_)) => index.present.contains(id).then(|| Values::Vector([][..].into())),
                (Some(old), _) => old.values(field).expect("it was indexed"),
                (None, _) => None,
            };
            let after = new.next().flatten();
            if before != after {
                let memory_before = index.memory();
                let mut replace = |before: Option<Values<'_>>, after: Option<Values<'_>>| {
                    length -= before.map_or(0, |before| index.remove((&definition, field), id, &before));
                    let freed = memory_before.saturating_sub(index.memory());
                    let may_field_grow = &mut |bytes: usize| may_grow(added + bytes.saturating_sub(freed));
                    length += after.map_or(0, |after| index.insert((&definition, field), id, after, may_field_grow));
                };
                match (before, after, &field.kind) {
                    (Some(Values::Texts(before)), Some(Values::Texts(after)), FieldKind::Text { .. }) => {
                        let [before, after] = differences(&before, &after)
                            .map(|left| Some(Values::Texts(left.into_iter().map(Into::into).collect())));
                        replace(before, after);
                    }
                    (before, after, _) => replace(before, after),
                }
                added += index.memory().saturating_sub(memory_before);
                if !may_grow(added) {
                    break;
                }
            }
        }
        length
    }

    /// The new state of a document, unless the filter leaves it out or fails.
    fn apply_filter<'d, 'r>(
        &mut self,
        id: DocumentId,
        new: Option<(&'d [u8], &'d Document<'r>)>,
    ) -> Option<(&'d [u8], &'d Document<'r>)> {
        let Some(filter) = self.filter.as_deref() else { return new };
        self.filtered_out.remove(id);
        let (key, document) = new?;
        let fault = match filter.as_ref().map(|filter| filter.admits(&self.definition, key, document)) {
            Ok(Ok(true)) => return new,
            Ok(Ok(false)) => {
                self.filtered_out.insert(id);
                return None;
            }
            Ok(Err(_)) => "The FILTER takes too much work".to_owned(),
            Err(error) => format!("The FILTER is wrong: {error}"),
        };
        self.last_fault = Some((Bytes::copy_from_slice(key), fault));
        None
    }

    fn renew_sketches(&mut self) {
        for field in 0..self.fields.len() {
            let FieldIndex { present, lookup: Lookup::Vectors(vectors) } = &mut self.fields[field] else { continue };
            if vectors.needs_sketches(present.len()) {
                let source = self.vectors(field);
                let sketches = source.vectors.compute_sketches(&source, &self.fields[field].present);
                if let Lookup::Vectors(vectors) = &mut self.fields[field].lookup {
                    vectors.set_sketches(sketches);
                }
            }
        }
    }
}

fn entry_in(entries: &[Option<Entry>], id: DocumentId) -> &Entry {
    entries[id as usize].as_ref().expect("the document exists")
}

/// The values of all fields, or the name of the first that has a fault.
fn values_of<'a>(
    definition: &'a Definition,
    document: &'a Document<'_>,
) -> Result<Vec<Option<Values<'a>>>, (&'a [u8], Fault)> {
    definition.fields.iter().map(|field| document.values(field).map_err(|fault| (&field.name[..], fault))).collect()
}

/// The vectors of one field, wherever they are.
pub(super) struct FieldVectors<'a> {
    entries: &'a [Option<Entry>],
    identifier: &'a [u8],
    pub(super) vectors: &'a Vectors,
}

impl VectorSource for FieldVectors<'_> {
    fn with_vector<T>(&self, id: DocumentId, act: impl FnOnce(&[u8]) -> T) -> T {
        match self.vectors.parsed(id) {
            Some(vector) => act(vector),
            None => act(entry_in(self.entries, id).open().hash_field(self.identifier).expect("it has a vector")),
        }
    }

    fn prefetch(&self, id: DocumentId) {
        /// The processor loads the rest by itself.
        const PREFETCHED_BYTES_MAX: usize = 2048;
        let start = self.vectors.parsed(id).map_or_else(|| entry_in(self.entries, id).record.address(), <[u8]>::as_ptr);
        for offset in (0..=self.vectors.options.byte_len().min(PREFETCHED_BYTES_MAX)).step_by(64) {
            prefetch(start.wrapping_add(offset));
        }
    }

    fn written_at(&self, id: DocumentId) -> u64 {
        entry_in(self.entries, id).written_at
    }
}
