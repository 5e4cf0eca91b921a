//! This node's copies of the numbers of subscribers at other nodes.

use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::{Message, NameFilter, SubscriberCount, SubscriptionKind, SubscriptionQuery};
use crate::util::glob::{Case, matches};
use crate::version::Incarnation;

/// The numbers of subscribers at one process of another node, by [`Self::key_of`].
#[derive(Debug)]
pub struct PeerCounts {
    /// Identifies the process that reported the numbers; it changes when that node restarts.
    pub incarnation: Incarnation,
    /// Whether the node has reported all its names.
    pub is_complete: bool,
    by_kind: [HashMap<Bytes, usize>; 3],
}

impl PeerCounts {
    /// An empty copy, marked as incomplete.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, is_complete: false, by_kind: Default::default() }
    }

    /// What stands for a name between nodes. The name of a channel may have any length, so its hash is used.
    #[must_use]
    pub fn key_of(kind: SubscriptionKind, name: &[u8]) -> Bytes {
        match kind {
            SubscriptionKind::Pattern => Bytes::copy_from_slice(name),
            SubscriptionKind::Channel | SubscriptionKind::ShardChannel => Bytes::copy_from_slice(&hash_of(name)),
        }
    }

    /// Sets the number of subscribers for a `key` from `key_of`; 0 removes the entry.
    pub fn set(&mut self, kind: SubscriptionKind, key: &[u8], count: usize) {
        let counts = &mut self.by_kind[kind as usize];
        match count {
            0 => counts.remove(key),
            _ => counts.insert(Bytes::copy_from_slice(key), count),
        };
    }

    /// What the node would answer to a query for given names or for all patterns; `None` for any other.
    #[must_use]
    pub fn find(&self, SubscriptionQuery { kind, filter }: &SubscriptionQuery<'_>) -> Option<Vec<SubscriberCount>> {
        let counts = &self.by_kind[*kind as usize];
        let named =
            |name: &&[u8]| Some((Bytes::copy_from_slice(name), *counts.get(&Self::key_of(*kind, name))? as u64));
        match filter {
            NameFilter::Names(names) => Some(names.iter().filter_map(named).collect()),
            NameFilter::Any if *kind == SubscriptionKind::Pattern => {
                Some(counts.iter().map(|(pattern, &count)| (pattern.clone(), count as u64)).collect())
            }
            NameFilter::Any | NameFilter::Matching(_) => None,
        }
    }

    /// How many subscribers would get a message.
    #[must_use]
    pub fn receivers(&self, Message { is_sharded, channel, .. }: Message<'_>) -> usize {
        let named =
            |kind: SubscriptionKind| self.by_kind[kind as usize].get(&hash_of(channel)[..]).copied().unwrap_or(0);
        if is_sharded {
            return named(SubscriptionKind::ShardChannel);
        }
        let patterns = self.by_kind[SubscriptionKind::Pattern as usize].iter();
        let matching = patterns.filter(|(pattern, _)| matches(pattern, channel, Case::Sensitive));
        named(SubscriptionKind::Channel) + matching.map(|(_, count)| count).sum::<usize>()
    }
}

fn hash_of(channel: &[u8]) -> [u8; 16] {
    xxh3_128(channel).to_be_bytes()
}
