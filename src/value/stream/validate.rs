//! Checks that trees from another node or from a file follow the layout of a stream.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use super::layout::{
    CONSUMER, CONSUMER_NAME, DIRECTORY, ENTRIES, GROUP, METADATA, NEXT_NUMBER, NUMBER_BYTES, PENDING,
    PENDING_BY_CONSUMER, TREES, numbers, with_prefix,
};
use super::{Stream, StreamId};
use crate::value::wire::Reader;
use crate::value::{TreeValue, tree};

/// Whether trees whose keys ascend make a stream.
pub(in crate::value) fn is_valid(value: &TreeValue) -> bool {
    let stream = Stream(Cow::Owned(Arc::new(value.clone())));
    value.trees.len() == TREES
        && (0..TREES).all(|tree| stream.tree(tree).iter().all(|record| is_well_formed(tree, record)))
        && references_agree(&stream)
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

/// Whether no number is used twice, and each consumer and each pending entry is reached from exactly one group.
fn references_agree(stream: &Stream<'_>) -> bool {
    let (next_number, mut used) = (stream.next_number(), HashSet::new());
    let mut is_unique = |number| number < next_number && used.insert(number);
    let (mut consumers, mut pending) = (0, 0);
    let all_agree = stream.groups().all(|(_, group, _)| {
        is_unique(group.0)
            && stream.consumers(group).all(|(name, consumer, _)| {
                let mut entries = stream.pending_of(consumer, StreamId::ALL);
                (consumers, pending) = (consumers + 1, pending + entries.len());
                // A missing record reads as one of consumer 0, but the first number always goes to a group.
                consumer.number > group.0
                    && is_unique(consumer.number)
                    && stream.consumer_name(consumer) == name
                    && entries.all(|entry| entry.consumer == consumer)
            })
    });
    all_agree
        && [CONSUMER, CONSUMER_NAME].iter().all(|&kind| with_prefix(stream.tree(DIRECTORY), &[kind]).len() == consumers)
        && [PENDING, PENDING_BY_CONSUMER].iter().all(|&tree| stream.tree(tree).len() == pending)
}
