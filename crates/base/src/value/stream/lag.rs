//! How many entries a group has read, and how many it has yet to read.
//!
//! Both follow from counters, as in Redis 8, where clients can set them. They are unknown where a deletion or an
//! arbitrary starting point keeps the counters from telling.

use super::{Metadata, Progress, Stream, StreamId};

/// What the counts depend on.
struct Counters {
    metadata: Metadata,
    first_id: Option<StreamId>,
    len: u64,
}

impl Counters {
    fn of(stream: &Stream<'_>) -> Self {
        Self { metadata: stream.metadata(), first_id: stream.first().map(|entry| entry.id), len: stream.len() as u64 }
    }

    /// Whether an entry at `id` or above was deleted, other than by trimming.
    fn has_deletion_from(&self, id: StreamId) -> bool {
        self.metadata.max_deleted_id >= id && self.metadata.max_deleted_id != StreamId::MIN
    }

    /// How many entries a group has read, if it has counted them and all that were added behind them are still there.
    fn counted(&self, progress: Progress) -> Option<u64> {
        progress.entries_read.filter(|_| !self.has_deletion_from(progress.last_delivered))
    }

    /// Whether all entries of the stream are above `id`, without a gap between them.
    fn is_whole_above(&self, id: StreamId) -> bool {
        self.first_id.is_none_or(|first_id| id < first_id && !self.has_deletion_from(first_id))
    }

    /// How many entries were ever added up to `id`, counting all that were trimmed. It is known only at the ends.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        let Metadata { last_id, entries_added, .. } = self.metadata;
        match self.first_id {
            _ if entries_added == 0 || id == last_id => Some(entries_added),
            None => (id < last_id).then_some(entries_added),
            Some(_) if id != StreamId::MIN && id < self.metadata.max_deleted_id => None,
            Some(first_id) if id > first_id || self.has_deletion_from(first_id) => None,
            Some(first_id) => Some(entries_added.saturating_sub(self.len) + u64::from(id == first_id)),
        }
    }
}

impl Metadata {
    /// As [`Stream::entries_up_to`], for a stream with this metadata, this first entry and so many entries.
    pub(crate) fn entries_up_to(self, id: StreamId, first_id: Option<StreamId>, len: u64) -> Option<u64> {
        Counters { metadata: self, first_id, len }.added_up_to(id)
    }
}

impl Stream<'_> {
    /// The number of entries that a group has yet to read, if that is known. It is negative if the group was told that
    /// it has read more than were added.
    #[must_use]
    pub fn lag(&self, progress: Progress) -> Option<i64> {
        let counters = Counters::of(self);
        let added = counters.metadata.entries_added;
        if added == 0 || counters.is_whole_above(progress.last_delivered) {
            return Some(counters.len.cast_signed());
        }
        let read = counters.counted(progress).or_else(|| counters.added_up_to(progress.last_delivered))?;
        Some(added.wrapping_sub(read).cast_signed())
    }

    /// How many entries a group has read that has come to this ID, if the counters tell.
    #[must_use]
    pub(crate) fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        Counters::of(self).added_up_to(id)
    }

    /// The progress of a group after it has read its next entries, which have these IDs.
    #[must_use]
    pub fn advanced(&self, progress: Progress, ids: &[StreamId]) -> Progress {
        let counters = Counters::of(self);
        ids.iter().fold(progress, |progress, &id| {
            // Trimming may have removed entries that the group has not read.
            let is_within = counters.first_id.is_some_and(|first_id| progress.last_delivered >= first_id);
            let entries_read = match counters.counted(progress) {
                Some(read) if is_within => read.checked_add(1),
                _ => counters.added_up_to(id),
            };
            Progress { last_delivered: id, entries_read }
        })
    }
}
