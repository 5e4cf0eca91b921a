//! What the entries of each kind of collection must be like. Trees are checked entry by entry, in the order of their
//! encoding, so that no step goes through a whole one.

use std::hash::{BuildHasher, Hash};
use std::ops::RangeInclusive;

use foldhash::quality::RandomState;
use smallvec::SmallVec;

use super::field_expiries::{self, EXPIRIES};
use super::flat::Flat;
use super::members::{self, BY_MEMBER};
use super::stream::{self, Consumers};
use super::tree::Entry;
use super::{Kind, TreeValue, json, set, sorted_set};

pub(super) fn is_valid_flat(flat: &Flat<'_>) -> bool {
    let is_distinct = || {
        let mut keys: SmallVec<[&[u8]; 32]> = flat.iter().map(|(key, _)| key).collect();
        keys.sort_unstable();
        keys.is_sorted_by(|a, b| a < b)
    };
    match flat.kind() {
        Kind::Hash => is_distinct(),
        Kind::List => !flat.is_compact(),
        Kind::Set => set::is_valid_flat(flat) && is_distinct(),
        Kind::SortedSet => sorted_set::is_valid_flat(flat) && is_distinct(),
        Kind::Json => json::is_valid_flat(flat),
        Kind::String | Kind::Stream => false,
    }
}

/// How many trees a large collection may have.
pub(super) fn tree_counts(kind: Kind) -> RangeInclusive<usize> {
    match kind {
        Kind::String => 0..=0,
        Kind::List | Kind::Set => 1..=1,
        Kind::Hash => 1..=2,
        Kind::SortedSet => 2..=2,
        Kind::Stream => stream::TREES..=stream::TREES,
        Kind::Json => json::TREES..=json::TREES,
    }
}

/// Whether the tree with this index may be empty.
pub(super) fn may_be_empty(kind: Kind, tree: usize) -> bool {
    match kind {
        Kind::Stream => true,
        Kind::Hash => tree == EXPIRIES,
        Kind::Json => tree == json::NAMES,
        Kind::String | Kind::List | Kind::Set | Kind::SortedSet => false,
    }
}

/// What has to be remembered of the entries so far.
#[derive(Clone)]
pub(super) struct TreeRules {
    kind: Kind,
    /// The last tree of a sorted set, stream or document is an index of the one before it, and half of a hash's expiries is an index
    /// of the other half. This is the XOR of the hashes of the entries that the index must have and of those that it has.
    /// With a random seed, zero tells that they are the same, several times faster than a search for each.
    unmatched: u64,
    hasher: RandomState,
    consumers: Consumers,
    containers: json::Containers,
}

impl TreeRules {
    pub(super) fn new(kind: Kind) -> Self {
        let (consumers, containers) = Default::default();
        Self { kind, unmatched: 0, hasher: RandomState::default(), consumers, containers }
    }

    /// Whether the tree with this index may have an entry behind `last_key`. The trees before it are `decoded`.
    pub(super) fn allow_entry(
        &mut self,
        (tree, decoded): (usize, &TreeValue),
        last_key: Option<&[u8]>,
        entry @ (key, value): Entry<'_>,
    ) -> bool {
        match self.kind {
            Kind::List => key.is_empty(),
            Kind::Json => {
                self.containers.allow(tree, last_key, entry, |name| self.unmatched ^= self.hasher.hash_one(name))
            }
            _ if last_key >= Some(key) => false,
            Kind::Hash if tree == BY_MEMBER => members::is_key(key),
            Kind::Hash => {
                let Some((field, expires_at)) = field_expiries::parse(entry) else { return false };
                self.toggle((field, expires_at.0));
                expires_at.0 > 0 && decoded.trees[BY_MEMBER].get(&members::key_of(field)).is_some()
            }
            Kind::Set => members::is_key(key) && value.is_empty(),
            Kind::SortedSet if tree == BY_MEMBER => {
                let Some((score_key, sign)) = sorted_set::entry_by_score(entry) else { return false };
                self.toggle((&*score_key, sign));
                members::is_key(key)
            }
            Kind::SortedSet => {
                self.toggle(entry);
                true
            }
            Kind::Stream => {
                if let Some(delivery) = stream::delivery_of(tree, entry) {
                    self.toggle(delivery);
                }
                self.consumers.allow(tree, entry)
            }
            Kind::String => false,
        }
    }

    /// Whether the tree with this index may end as it is in `value`.
    pub(super) fn allow_end(&mut self, tree: usize, value: &TreeValue) -> bool {
        let is_complete = match self.kind {
            Kind::Stream => self.consumers.allow_end(tree, value),
            Kind::Json => self.containers.allow_end(),
            Kind::String | Kind::Hash | Kind::List | Kind::Set | Kind::SortedSet => {
                may_be_empty(self.kind, tree) || !value.trees[tree].is_empty()
            }
        };
        is_complete && (tree + 1 < value.trees.len() || self.unmatched == 0)
    }

    fn toggle(&mut self, indexed: impl Hash) {
        self.unmatched ^= self.hasher.hash_one(indexed);
    }
}
