//! Adding, reading and deleting the entries of a stream.

use std::ops::{Range, RangeInclusive};

use super::layout::{ENTRIES, id_of, with_ids};
use super::{Metadata, Stream, StreamId};
use crate::value::tree;
use crate::value::wire::{self, Reader};

/// An entry of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Its ID.
    pub id: StreamId,
    fields: &'a [u8],
}

impl<'a> Entry<'a> {
    fn decode((key, fields): tree::Entry<'a>) -> Self {
        Self { id: id_of(key), fields }
    }

    /// The bytes of its fields and values, with their lengths.
    pub(crate) fn byte_len(self) -> usize {
        self.fields.len()
    }

    /// The fields with their values, in the order in which they were given. A field may occur more than once.
    pub fn fields(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone {
        let mut reader = Reader(self.fields);
        std::iter::from_fn(move || Some((reader.bytes().ok()?, reader.bytes().ok()?)))
    }
}

impl Stream<'_> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree(ENTRIES).len()
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entry with this ID.
    #[must_use]
    pub fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        self.tree(ENTRIES).get(&id.to_bytes()).map(|fields| Entry { id, fields })
    }

    /// The oldest entry.
    #[must_use]
    pub fn first(&self) -> Option<Entry<'_>> {
        self.tree(ENTRIES).get_at(0).map(Entry::decode)
    }

    /// The newest entry.
    #[must_use]
    pub fn last(&self) -> Option<Entry<'_>> {
        self.tree(ENTRIES).get_at(self.len().checked_sub(1)?).map(Entry::decode)
    }

    /// The entries with these IDs, oldest first.
    #[must_use]
    pub fn range(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> + ExactSizeIterator {
        self.at(self.positions(ids))
    }

    /// The positions of the entries with these IDs, counted from the oldest entry.
    #[must_use]
    pub fn positions(&self, ids: RangeInclusive<StreamId>) -> Range<usize> {
        with_ids(self.tree(ENTRIES), &[], ids)
    }

    /// The entries at those of `positions` that exist.
    #[must_use]
    pub fn at(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = Entry<'_>> + ExactSizeIterator {
        self.tree(ENTRIES).range(positions).map(Entry::decode)
    }

    /// The entries above `id`, oldest first.
    #[must_use]
    pub fn after(&self, id: StreamId) -> impl ExactSizeIterator<Item = Entry<'_>> {
        let tree = self.tree(ENTRIES);
        tree.range(tree.upper_bound(&id.to_bytes())..tree.len()).map(Entry::decode)
    }

    /// Adds an entry. False, and nothing changes, unless `id` is above [`Self::last_id`].
    #[must_use]
    pub fn append<B: AsRef<[u8]>>(&mut self, id: StreamId, fields: impl IntoIterator<Item = (B, B)>) -> bool {
        /// Room for a typical entry.
        const INITIAL_BYTES: usize = 256;
        let metadata = self.metadata();
        if id <= metadata.last_id {
            return false;
        }
        let mut record = Vec::with_capacity(INITIAL_BYTES);
        for (field, value) in fields {
            wire::put_bytes(&mut record, field.as_ref());
            wire::put_bytes(&mut record, value.as_ref());
        }
        self.tree_mut(ENTRIES).insert(&id.to_bytes(), &record);
        self.set_metadata(Metadata {
            last_id: id,
            entries_added: metadata.entries_added.saturating_add(1),
            ..metadata
        });
        true
    }

    /// Deletes an entry, and returns whether it was there. Where it is pending, it stays so.
    pub fn remove(&mut self, id: StreamId) -> bool {
        let (position, Some(_)) = self.tree(ENTRIES).search(&id.to_bytes()) else { return false };
        self.remove_range(ENTRIES, position..position + 1);
        let metadata = self.metadata();
        self.set_metadata(Metadata { max_deleted_id: id.max(metadata.max_deleted_id), ..metadata });
        true
    }
}
