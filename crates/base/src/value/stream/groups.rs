//! Consumer groups and their consumers.

use super::layout::{
    CONSUMER, CONSUMER_NAME, DIRECTORY, GROUP, NEXT_NUMBER, PENDING, PENDING_BY_CONSUMER, encode, id_key, name_after,
    name_key, numbers, with_prefix,
};
use super::{ConsumerTimes, Stream, StreamId};
use crate::time::UnixMs;

/// Stands for an unknown number of entries read.
const UNKNOWN: u64 = u64::MAX;

/// A consumer that gets nothing changes its stream at most once in this time, however often it asks.
const SEEN_INTERVAL_MS: u64 = 100;

/// Refers to a consumer group of the stream that returned it, until the group is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group(pub(super) u64);

/// Refers to a consumer of the stream that returned it, until the consumer or its group is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    pub(super) group: Group,
    pub(super) number: u64,
}

/// How far a group has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The entries above this ID are new to the group.
    pub last_delivered: StreamId,
    /// How many entries were ever added up to that ID, if that is known.
    pub entries_read: Option<u64>,
}

impl Stream<'_> {
    /// The group with this name.
    #[must_use]
    pub fn group(&self, name: &[u8]) -> Option<(Group, Progress)> {
        self.tree(DIRECTORY).get(&name_key(&[GROUP], name)).map(decode_group)
    }

    /// All groups, in the order of their names.
    #[must_use]
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], Group, Progress)> {
        let tree = self.tree(DIRECTORY);
        tree.range(with_prefix(tree, &[GROUP])).map(|(key, record)| {
            let (group, progress) = decode_group(record);
            (name_after(1, key), group, progress)
        })
    }

    /// Sets how far a group has read, and creates the group if there is none of this name.
    pub fn put_group(&mut self, name: &[u8], progress: Progress) -> Group {
        let group = self.group(name).map_or_else(|| Group(self.take_number()), |(group, _)| group);
        let Progress { last_delivered: id, entries_read } = progress;
        let record = encode(&[group.0, id.ms, id.sequence, entries_read.unwrap_or(UNKNOWN)]);
        self.put(DIRECTORY, &name_key(&[GROUP], name), &record);
        group
    }

    /// Removes a group with its consumers and pending entries, and returns whether it was there.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let Some((group, _)) = self.group(name) else { return false };
        let consumers: Vec<Consumer> = self.consumers(group).map(|(_, consumer, _)| consumer).collect();
        for consumer in consumers {
            self.remove_name_and_index(consumer);
        }
        self.remove_prefix(DIRECTORY, &[CONSUMER, group.0]);
        self.remove_prefix(PENDING, &[group.0]);
        self.tree_mut(DIRECTORY).remove(&name_key(&[GROUP], name))
    }

    /// The group's consumer with this name.
    #[must_use]
    pub fn consumer(&self, group: Group, name: &[u8]) -> Option<Consumer> {
        let [number] = numbers(self.tree(DIRECTORY).get(&name_key(&[CONSUMER, group.0], name))?);
        Some(Consumer { group, number })
    }

    /// The group's consumers in the order of their names, each with its times.
    #[must_use]
    pub fn consumers(&self, group: Group) -> impl ExactSizeIterator<Item = (&[u8], Consumer, ConsumerTimes)> {
        let tree = self.tree(DIRECTORY);
        tree.range(with_prefix(tree, &[CONSUMER, group.0])).map(move |(key, record)| {
            let [number, times] = numbers(record);
            (name_after(2, key), Consumer { group, number }, ConsumerTimes::decode(times))
        })
    }

    /// The name of a consumer.
    #[must_use]
    pub fn consumer_name(&self, consumer: Consumer) -> &[u8] {
        self.tree(DIRECTORY).get(&encode(&[CONSUMER_NAME, consumer.number])).unwrap_or_default()
    }

    /// The times of the group's consumer with this name.
    pub(super) fn consumer_times(&self, group: Group, name: &[u8]) -> Option<ConsumerTimes> {
        let [_, times] = numbers(self.tree(DIRECTORY).get(&name_key(&[CONSUMER, group.0], name))?);
        Some(ConsumerTimes::decode(times))
    }

    /// Sets the times of a consumer, and creates the consumer if the group has none of this name.
    pub fn put_consumer(&mut self, group: Group, name: &[u8], times: ConsumerTimes) -> Consumer {
        let consumer = self.consumer(group, name).unwrap_or_else(|| {
            let number = self.take_number();
            self.put(DIRECTORY, &encode(&[CONSUMER_NAME, number]), name);
            Consumer { group, number }
        });
        self.put(DIRECTORY, &name_key(&[CONSUMER, group.0], name), &encode(&[consumer.number, times.encode()]));
        consumer
    }

    /// Notes that a consumer is seen, unless it was a moment ago. It is created if the group has none of this name.
    pub fn touch_consumer(&mut self, group: Group, name: &[u8], now: UnixMs) {
        let known = self.consumer_times(group, name);
        if known.is_none_or(|times| now.0.saturating_sub(times.seen_at.0) >= SEEN_INTERVAL_MS) {
            self.put_consumer(
                group,
                name,
                ConsumerTimes { seen_at: now, active_at: known.and_then(|times| times.active_at) },
            );
        }
    }

    /// Removes a consumer, if it exists, with its pending entries, and returns how many those were.
    pub fn remove_consumer(&mut self, group: Group, name: &[u8]) -> usize {
        let Some(consumer) = self.consumer(group, name) else { return 0 };
        let ids: Vec<StreamId> = self.pending_of(consumer, StreamId::ALL).map(|pending| pending.id).collect();
        for &id in &ids {
            self.tree_mut(PENDING).remove(&id_key(&[group.0], id));
        }
        self.remove_name_and_index(consumer);
        self.tree_mut(DIRECTORY).remove(&name_key(&[CONSUMER, group.0], name));
        ids.len()
    }

    /// The number that the next group or consumer gets.
    pub(super) fn next_number(&self) -> u64 {
        let [number] = numbers(self.tree(DIRECTORY).get(&encode(&[NEXT_NUMBER])).unwrap_or_default());
        number
    }

    fn take_number(&mut self) -> u64 {
        let number = self.next_number();
        self.put(DIRECTORY, &encode(&[NEXT_NUMBER]), &encode(&[number.wrapping_add(1)]));
        number
    }

    fn remove_name_and_index(&mut self, consumer: Consumer) {
        self.tree_mut(DIRECTORY).remove(&encode(&[CONSUMER_NAME, consumer.number]));
        self.remove_prefix(PENDING_BY_CONSUMER, &[consumer.number]);
    }
}

fn decode_group(record: &[u8]) -> (Group, Progress) {
    let [number, ms, sequence, read] = numbers(record);
    let entries_read = (read != UNKNOWN).then_some(read);
    (Group(number), Progress { last_delivered: StreamId::new(ms, sequence), entries_read })
}
