//! Pending entries: those that a group has delivered to a consumer, and that have not been acknowledged.
//!
//! An entry that XNACK has released has no consumer. But each needs one in the layout, and in the files of Redis before
//! 8.8. So it belongs to a *holder*, a consumer with a reserved name that replies leave out. In place of its time of
//! delivery it has its turn among the released entries, which reads as a time in 1970. So released entries are idle,
//! and come first, also for a server that takes the holder for an ordinary consumer.

use std::ops::RangeInclusive;

use super::layout::{PENDING, PENDING_BY_CONSUMER, encode, id_key, id_of, numbers, with_ids};
use super::{Consumer, ConsumerTimes, Group, Stream, StreamId};
use crate::time::UnixMs;

/// The name of the holder.
const HOLDER: &[u8] = b"ringkv:released-by-xnack";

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
    /// The highest number of deliveries, which XNACK FATAL sets.
    pub const DELIVERIES_MAX: u64 = i64::MAX.cast_unsigned();

    /// The number of deliveries that follows this one.
    #[must_use]
    pub fn one_more(deliveries: u64) -> u64 {
        deliveries.saturating_add(1).min(Self::DELIVERIES_MAX)
    }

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

    /// Makes an entry pending without a consumer, behind the entries that were released before it.
    pub fn release(&mut self, group: Group, id: StreamId, deliveries: u64) {
        // The holder's time is the last turn that it has given out.
        let last_turn = if self.has_released(group) { self.consumer_times(group, HOLDER) } else { None };
        let turn = UnixMs(last_turn.map_or(0, |times| times.seen_at.0 + 1));
        let consumer = self.put_consumer(group, HOLDER, ConsumerTimes::active(turn));
        self.put_pending(Pending { id, consumer, delivered_at: turn, deliveries });
    }

    /// Whether some entry of the group is released.
    #[must_use]
    pub fn has_released(&self, group: Group) -> bool {
        self.consumer(group, HOLDER).is_some_and(|holder| self.pending_of(holder, StreamId::ALL).len() > 0)
    }

    /// The name of the consumer that has a pending entry and the time of that delivery, unless the entry is released.
    #[must_use]
    pub fn delivery(&self, pending: &Pending) -> Option<(&[u8], UnixMs)> {
        let name = self.consumer_name(pending.consumer);
        (name != HOLDER).then_some((name, pending.delivered_at))
    }

    /// The consumers that clients have created, in the order of their names.
    #[must_use]
    pub fn visible_consumers(&self, group: Group) -> Vec<(&[u8], Consumer, ConsumerTimes)> {
        self.consumers(group).filter(|(name, ..)| *name != HOLDER).collect()
    }

    /// The number of [`Self::visible_consumers`].
    #[must_use]
    pub fn visible_consumer_count(&self, group: Group) -> usize {
        self.consumers(group).len() - usize::from(self.consumer(group, HOLDER).is_some())
    }

    /// The pending entries that are still in the stream and have been idle for so long, the longest idle first.
    /// This takes a pass over the group's pending entries, since no index has them by time.
    pub fn claimable(&self, group: Group, min_idle_ms: u64, now: UnixMs) -> impl Iterator<Item = Pending> {
        let first_id = self.first().map_or(StreamId::MAX, |entry| entry.id);
        let holder = self.consumer(group, HOLDER);
        let is_idle = |pending: &Pending| pending.idle_ms(now) >= min_idle_ms || Some(pending.consumer) == holder;
        let mut idle: Vec<Pending> = self.pending(group, first_id..=StreamId::MAX).filter(is_idle).collect();
        idle.sort_by_key(|pending| pending.delivered_at);
        idle.into_iter().filter(|pending| self.get(pending.id).is_some())
    }

    /// The earliest time at which a further entry can become idle for so long, even one that is delivered from now on.
    #[must_use]
    pub fn next_claimable_at(&self, group: Group, min_idle_ms: u64, now: UnixMs) -> UnixMs {
        let idle_times = self.pending(group, StreamId::ALL).map(|pending| pending.idle_ms(now));
        let longest_ms = idle_times.filter(|&idle_ms| idle_ms < min_idle_ms).max().unwrap_or(0);
        UnixMs(now.0.saturating_add(min_idle_ms - longest_ms))
    }
}
