//! Streams: entries in the order of their IDs, and consumer groups that keep track of who has received which.
//!
//! All of a stream is in the trees of one [`TreeValue`], so it is encoded, compared and sent in deltas like any large
//! collection, and an operation takes logarithmic time for each record that it touches. `layout.rs` has the format.

mod blocks;
mod consumer_times;
mod entries;
mod groups;
mod id;
mod lag;
mod layout;
mod pending;
#[cfg(test)]
mod tests;
mod trim;
mod validate;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

pub use self::consumer_times::ConsumerTimes;
pub use self::entries::Entry;
pub use self::groups::{Consumer, Group, Progress};
pub use self::id::StreamId;
pub(super) use self::layout::TREES;
use self::layout::{DIRECTORY, METADATA, encode, numbers};
pub use self::pending::Pending;
pub use self::trim::{Threshold, Trim};
pub(super) use self::validate::{Consumers, delivery_of};
use super::{Kind, Tree, TreeValue, Value, ValueRef, WrongType};

/// A stream, borrowed until it is written to.
#[derive(Clone, Debug)]
pub struct Stream<'a>(Cow<'a, Arc<TreeValue>>);

/// What a stream remembers beyond the entries that it still has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// New entries get IDs above this one.
    pub last_id: StreamId,
    /// The highest ID that was deleted other than by trimming, or 0-0.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
}

impl Default for Stream<'_> {
    fn default() -> Self {
        Self(Cow::Owned(Arc::new(TreeValue::new(Kind::Stream, TREES))))
    }
}

impl<'a> Stream<'a> {
    /// Borrows a value; `None` gives a new stream.
    ///
    /// # Errors
    /// If the value is not a stream.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        match value {
            None => Ok(Self::default()),
            Some(ValueRef::Tree(value)) if value.kind == Kind::Stream && value.trees.len() == TREES => {
                Ok(Self(Cow::Borrowed(value)))
            }
            Some(_) => Err(WrongType),
        }
    }

    /// The value to store. Unlike that of other collections it is never `None`: a stream exists without entries.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        Some(Value::Tree(self.0.into_owned()))
    }

    /// Whether the stream is new, or has changed since it was opened.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        matches!(self.0, Cow::Owned(_))
    }

    /// The ID above which new entries are added; 0-0 in a new stream.
    #[must_use]
    pub fn last_id(&self) -> StreamId {
        self.metadata().last_id
    }

    /// What the stream remembers beyond its entries.
    #[must_use]
    pub fn metadata(&self) -> Metadata {
        let record = self.tree(DIRECTORY).get(&encode(&[METADATA])).unwrap_or_default();
        let [ms, sequence, deleted_ms, deleted_sequence, entries_added] = numbers(record);
        Metadata {
            last_id: StreamId::new(ms, sequence),
            max_deleted_id: StreamId::new(deleted_ms, deleted_sequence),
            entries_added,
        }
    }

    /// Replaces the metadata. The caller makes sure that no entry is above its `last_id`.
    pub fn set_metadata(&mut self, metadata: Metadata) {
        let Metadata { last_id: last, max_deleted_id: deleted, entries_added } = metadata;
        let record = encode(&[last.ms, last.sequence, deleted.ms, deleted.sequence, entries_added]);
        self.put(DIRECTORY, &encode(&[METADATA]), &record);
    }

    /// The size of all that it has beside its entries.
    pub(crate) fn byte_len_of_groups(&self) -> usize {
        (DIRECTORY..TREES).map(|tree| self.tree(tree).byte_len()).sum()
    }

    /// This stream with the entries of `part` appended, and with its metadata and groups. `None` if this stream has groups of
    /// its own, or if the result would break a rule of streams.
    pub(super) fn with_part(mut self, part: &Stream<'_>) -> Option<Self> {
        let continues = part.first().is_none_or(|entry| entry.id > self.last_id())
            && part.last_id() >= self.last_id()
            && part.metadata().entries_added >= (self.len() + part.len()) as u64
            && self.groups().len() == 0;
        if !continues {
            return None;
        }
        for index in 0..TREES {
            let records = part.tree(index);
            for (key, value) in records.range(0..records.len()) {
                self.put(index, key, value);
            }
        }
        Some(self)
    }

    fn tree(&self, tree: usize) -> &Tree {
        &self.0.trees[tree]
    }

    fn tree_mut(&mut self, tree: usize) -> &mut Tree {
        &mut Arc::make_mut(self.0.to_mut()).trees[tree]
    }

    /// Writes a record. The stream stays borrowed if it has that very record already.
    fn put(&mut self, tree: usize, key: &[u8], value: &[u8]) {
        if self.is_changed() || self.tree(tree).get(key) != Some(value) {
            self.tree_mut(tree).insert(key, value);
        }
    }

    /// Removes records, and returns how many. The stream stays borrowed if there are none.
    fn remove_range(&mut self, tree: usize, positions: Range<usize>) -> usize {
        let removed = positions.len();
        if removed > 0 {
            self.tree_mut(tree).remove_range(positions);
        }
        removed
    }

    /// Removes the records whose keys begin with these numbers.
    fn remove_prefix(&mut self, tree: usize, prefix: &[u64]) {
        self.remove_range(tree, layout::with_prefix(self.tree(tree), prefix));
    }
}
