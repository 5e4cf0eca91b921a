//! Checks that trees from another node or from a file follow the layout of a stream.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::Stream;
use super::layout::{
    CONSUMER, CONSUMER_NAME, DIRECTORY, ENTRIES, GROUP, METADATA, NEXT_NUMBER, NUMBER_BYTES, PENDING,
    PENDING_BY_CONSUMER, numbers, with_prefix,
};
use crate::value::wire::Reader;
use crate::value::{TreeValue, tree};

/// The numbers of a stream's consumers, each with that of its group. They are known once the directory has ended.
#[derive(Clone, Default)]
pub(in crate::value) struct Consumers(HashMap<u64, u64>);

impl Consumers {
    /// Whether a record is well formed and, if it is a pending entry, belongs to a consumer of its group.
    pub(in crate::value) fn allow(&self, tree: usize, record @ (key, value): tree::Entry<'_>) -> bool {
        let ([group], [consumer]) = (numbers(key), numbers(value));
        is_well_formed(tree, record) && (tree != PENDING || self.0.get(&consumer) == Some(&group))
    }

    /// Whether a tree may end: in the directory no number is used twice, and each consumer has exactly one group.
    pub(in crate::value) fn allow_end(&mut self, tree: usize, value: &TreeValue) -> bool {
        if tree != DIRECTORY {
            return true;
        }
        let stream = Stream(Cow::Owned(Arc::new(value.clone())));
        let (next_number, mut used) = (stream.next_number(), HashSet::new());
        let mut is_unique = |number| number < next_number && used.insert(number);
        let all_agree = stream.groups().all(|(_, group, _)| {
            is_unique(group.0)
                && stream.consumers(group).all(|(name, consumer, _)| {
                    self.0.insert(consumer.number, group.0);
                    // A missing record reads as one of consumer 0, but the first number always goes to a group.
                    consumer.number > group.0 && is_unique(consumer.number) && stream.consumer_name(consumer) == name
                })
        });
        let count = |kind| with_prefix(stream.tree(DIRECTORY), &[kind]).len();
        all_agree && count(CONSUMER) == self.0.len() && count(CONSUMER_NAME) == self.0.len()
    }
}

/// The consumer and the ID of a pending entry, or of a record in their index.
pub(in crate::value) fn delivery_of(tree: usize, (key, value): tree::Entry<'_>) -> Option<[u64; 3]> {
    let ([first, ms, sequence], [consumer]) = (numbers(key), numbers(value));
    match tree {
        PENDING => Some([consumer, ms, sequence]),
        PENDING_BY_CONSUMER => Some([first, ms, sequence]),
        _ => None,
    }
}

fn is_well_formed(tree: usize, (key, value): tree::Entry<'_>) -> bool {
    let has_numbers = |bytes: &[u8], count: usize| bytes.len() == count * NUMBER_BYTES;
    match (tree, numbers(key)) {
        (ENTRIES, _) => has_numbers(key, 2) && are_fields(Reader(value)),
        (DIRECTORY, [METADATA]) => has_numbers(key, 1) && has_numbers(value, 5),
        (DIRECTORY, [NEXT_NUMBER]) => has_numbers(key, 1) && has_numbers(value, 1),
        (DIRECTORY, [GROUP]) => has_numbers(value, 4),
        (DIRECTORY, [CONSUMER]) => has_numbers(value, 2),
        (DIRECTORY, [CONSUMER_NAME]) => has_numbers(key, 2),
        (PENDING, _) => has_numbers(key, 3) && has_numbers(value, 3),
        (PENDING_BY_CONSUMER, _) => has_numbers(key, 3) && value.is_empty(),
        _ => false,
    }
}

fn are_fields(mut reader: Reader<'_>) -> bool {
    while !reader.0.is_empty() {
        if reader.bytes().and_then(|_| reader.bytes()).is_err() {
            return false;
        }
    }
    true
}
