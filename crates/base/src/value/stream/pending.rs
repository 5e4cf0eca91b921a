//! Pending entries: those that a group has delivered to a consumer, and that have not been acknowledged.

use std::ops::RangeInclusive;

use super::layout::{PENDING, PENDING_BY_CONSUMER, encode, id_key, id_of, numbers, with_ids};
use super::{Consumer, Group, Stream, StreamId};
use crate::time::UnixMs;

/// An entry that awaits its acknowledgement. The entry itself may have been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The ID of the entry.
    pub id: StreamId,
    /// The consumer that received it last.
    pub consumer: Consumer,
    /// When that was.
    pub delivered_at: UnixMs,
    /// How often it was delivered.
    pub deliveries: u64,
}

impl Pending {
    fn decode(group: Group, id: StreamId, record: &[u8]) -> Self {
        let [number, delivered_at, deliveries] = numbers(record);
        Self { id, consumer: Consumer { group, number }, delivered_at: UnixMs(delivered_at), deliveries }
    }

    /// The milliseconds since its last delivery.
    #[must_use]
    pub fn idle_ms(&self, now: UnixMs) -> u64 {
        now.0.saturating_sub(self.delivered_at.0)
    }
}

impl Stream<'_> {
    /// The group's pending entry with this ID.
    #[must_use]
    pub fn get_pending(&self, group: Group, id: StreamId) -> Option<Pending> {
        self.tree(PENDING).get(&id_key(&[group.0], id)).map(|record| Pending::decode(group, id, record))
    }

    /// The group's pending entries with these IDs, oldest first.
    #[must_use]
    pub fn pending(
        &self,
        group: Group,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = Pending> + ExactSizeIterator {
        let tree = self.tree(PENDING);
        tree.range(with_ids(tree, &[group.0], ids)).map(move |(key, record)| Pending::decode(group, id_of(key), record))
    }

    /// The consumer's pending entries with these IDs, oldest first.
    #[must_use]
    pub fn pending_of(
        &self,
        consumer: Consumer,
        ids: RangeInclusive<StreamId>,
    ) -> impl ExactSizeIterator<Item = Pending> {
        let (index, records) = (self.tree(PENDING_BY_CONSUMER), self.tree(PENDING));
        index.range(with_ids(index, &[consumer.number], ids)).map(move |(key, _)| {
            let (group, id) = (consumer.group, id_of(key));
            Pending::decode(group, id, records.get(&id_key(&[group.0], id)).unwrap_or_default())
        })
    }

    /// Records a delivery in the consumer's group, in place of an earlier one of the same entry.
    pub fn put_pending(&mut self, pending: Pending) {
        let Pending { id, consumer, delivered_at, deliveries } = pending;
        if let Some(earlier) = self.get_pending(consumer.group, id).filter(|earlier| earlier.consumer != consumer) {
            self.tree_mut(PENDING_BY_CONSUMER).remove(&id_key(&[earlier.consumer.number], id));
        }
        self.put(PENDING, &id_key(&[consumer.group.0], id), &encode(&[consumer.number, delivered_at.0, deliveries]));
        self.put(PENDING_BY_CONSUMER, &id_key(&[consumer.number], id), &[]);
    }

    /// Whether some group has yet to read or to acknowledge the entry with this ID.
    #[must_use]
    pub fn is_referenced(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group, progress)| id > progress.last_delivered || self.get_pending(group, id).is_some())
    }

    /// Forgets the deliveries of an entry in all groups.
    pub fn remove_references(&mut self, id: StreamId) {
        let groups: Vec<Group> = self.groups().map(|(_, group, _)| group).collect();
        for group in groups {
            self.remove_pending(group, id);
        }
    }

    /// Forgets the delivery of an entry, and returns whether the entry was pending.
    pub fn remove_pending(&mut self, group: Group, id: StreamId) -> bool {
        let Some(pending) = self.get_pending(group, id) else { return false };
        self.tree_mut(PENDING_BY_CONSUMER).remove(&id_key(&[pending.consumer.number], id));
        self.tree_mut(PENDING).remove(&id_key(&[group.0], id))
    }
}
