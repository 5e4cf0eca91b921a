//! How many entries a group has read, and how many it has yet to read.
//!
//! Both follow from counters, as in Redis, where clients can set them. They are unknown where a deletion or an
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

    /// Whether a deletion has left a gap behind the oldest entry, at `id` or above.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.first_id.is_some_and(|first_id| self.metadata.max_deleted_id >= id.max(first_id))
    }

    /// How many entries were ever added up to `id`, counting all that were trimmed. It is known only at the ends.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        let Metadata { last_id, entries_added, .. } = self.metadata;
        match self.first_id {
            _ if entries_added == 0 || id == last_id => Some(entries_added),
            None => (id < last_id).then_some(entries_added),
            Some(first_id) if id > first_id || self.has_gap_from(first_id) => None,
            Some(first_id) => Some(entries_added.saturating_sub(self.len) + u64::from(id == first_id)),
        }
    }
}

impl Stream<'_> {
    /// The number of entries that a group has yet to read, if that is known. It is negative if the group was told that
    /// it has read more than were added.
    #[must_use]
    pub fn lag(&self, progress: Progress) -> Option<i64> {
        let counters = Counters::of(self);
        let added = counters.metadata.entries_added;
        let read = match progress.entries_read {
            Some(read) if added > 0 && !counters.has_gap_from(progress.last_delivered) => read,
            _ => counters.added_up_to(progress.last_delivered)?,
        };
        Some(added.wrapping_sub(read).cast_signed())
    }

    /// How many entries a group has read that has come to this ID, if the counters tell.
    #[must_use]
    pub fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        Counters::of(self).added_up_to(id)
    }

    /// The progress of a group after it has read its next entries, which have these IDs.
    #[must_use]
    pub fn advanced(&self, progress: Progress, ids: &[StreamId]) -> Progress {
        let counters = Counters::of(self);
        ids.iter().fold(progress, |progress, &id| {
            let entries_read = match progress.entries_read {
                Some(read) if !counters.has_gap_from(id) => read.checked_add(1),
                _ => counters.added_up_to(id),
            };
            Progress { last_delivered: id, entries_read }
        })
    }
}
