//! How much is requested at once, so that a reply stays small whatever the sizes of the values are.

use ringkv_base::version::VERSION_TEXT_BYTES;
use ringkv_peer::{ListedRecord, PeerReply, ReadRecord};

/// Records that are fetched at once, if they are small.
pub(super) const RECORDS_PER_REQUEST_MAX: usize = 256;
/// How many are requested first, while their size is unknown.
const PER_REQUEST_FIRST: usize = 16;
/// Bytes that one reply should have at most: all of them are in memory at once.
const REPLY_BYTES: usize = 4 << 20;

/// How many items to request at once.
pub(super) struct AdaptiveBatchSize {
    pub(super) count: usize,
    max: usize,
    /// The mean size of the items in the last reply.
    item_bytes: usize,
}

impl AdaptiveBatchSize {
    pub(super) fn new(max: usize) -> Self {
        Self { count: PER_REQUEST_FIRST, max, item_bytes: 0 }
    }

    /// The probable size of a reply with `count` items.
    pub(super) fn expected_bytes(&self, count: usize) -> usize {
        count * self.item_bytes
    }

    /// Adapts to `count` requested items of `bytes` in total: as many as fit by their mean size, but at most twice as
    /// many. Half as many if not all were answered.
    pub(super) fn adjust(&mut self, count: usize, bytes: usize, is_complete: bool) {
        self.item_bytes = bytes / count.max(1);
        let fitting = REPLY_BYTES / self.item_bytes.max(1);
        let next = if is_complete { fitting.min(2 * count) } else { count / 2 };
        // The end of a list is short and says nothing about the right size.
        let is_short = is_complete && count < self.count && next >= count;
        self.count = if is_short { self.count } else { next.clamp(1, self.max) };
    }
}

/// How many of `wanted`, from the first on, fit into a reply of `reply_bytes`; at least one.
pub(super) fn fitting<'a>(wanted: impl IntoIterator<Item = &'a ListedRecord>, reply_bytes: usize) -> usize {
    let mut bytes = 0_usize;
    let fits = |record: &&ListedRecord| {
        bytes = bytes.saturating_add(record.value_bytes);
        bytes <= reply_bytes
    };
    wanted.into_iter().take_while(fits).count().max(1)
}

pub(super) fn listed(reply: &PeerReply) -> &[ListedRecord] {
    match reply {
        PeerReply::Keys { records, .. } | PeerReply::Held { records, .. } => records,
        _ => &[],
    }
}

pub(super) fn listed_bytes(replies: &[PeerReply]) -> usize {
    let bytes = |record: &ListedRecord| record.key.len() + VERSION_TEXT_BYTES;
    replies.iter().flat_map(listed).map(bytes).sum()
}

pub(super) fn value_bytes(replies: &[PeerReply]) -> usize {
    let bytes = |reply: &PeerReply| match reply {
        PeerReply::Record(ReadRecord { value: Some(value), .. }) => value.byte_len(),
        _ => 0,
    };
    replies.iter().map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(before: usize, count: usize, bytes: usize, is_complete: bool) -> usize {
        let mut batch_size = AdaptiveBatchSize { count: before, ..AdaptiveBatchSize::new(RECORDS_PER_REQUEST_MAX) };
        batch_size.adjust(count, bytes, is_complete);
        batch_size.count
    }

    #[test]
    fn records_are_fetched_by_their_size() {
        assert_eq!(after(16, 16, 1600, true), 32, "small ones by more and more");
        assert_eq!(after(256, 256, 25_600, true), RECORDS_PER_REQUEST_MAX);
        assert_eq!(after(16, 16, 16 << 20, true), 4, "a few of a megabyte");
        assert_eq!(after(16, 16, 16 << 30, true), 1, "huge ones singly");
        assert_eq!(after(1, 1, 0, true), 2);
        assert_eq!(after(64, 64, 0, false), 32, "fewer when not all came");
        assert_eq!(after(1, 1, 0, false), 1);
    }

    #[test]
    fn a_few_large_values_among_many_small_ones_do_not_come_all_at_once() {
        let record = |value_bytes| ListedRecord { value_bytes, ..ListedRecord::default() };
        let wanted = |sizes: &[usize]| sizes.iter().copied().map(record).collect::<Vec<_>>();
        assert_eq!(fitting(&wanted(&[100; 300]), REPLY_BYTES), 300);
        assert_eq!(fitting(&wanted(&[100, 100, REPLY_BYTES, 100]), REPLY_BYTES), 2);
        assert_eq!(fitting(&wanted(&[512 << 20, 100]), REPLY_BYTES), 1);
        assert_eq!(fitting(&wanted(&[usize::MAX, usize::MAX]), REPLY_BYTES), 1);
        assert_eq!(fitting(&wanted(&[1 << 20; 100]), REPLY_BYTES), 4);
    }

    #[test]
    fn a_short_end_of_a_list_makes_no_batch_smaller_unless_it_is_large() {
        assert_eq!(after(256, 3, 300, true), 256);
        assert_eq!(after(256, 3, 60 << 20, true), 1);
    }
}
