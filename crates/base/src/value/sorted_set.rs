//! A sorted set: distinct members in the order of their scores, and of their bytes where scores are equal.
//!
//! A flat one holds members and scores in that order. A large one has two trees: the scores by member, and the members
//! by score.

use std::ops::Range;
use std::sync::Arc;

use super::flat::{self, Flat, Span};
use super::limits::{SORTED_SET_ENTRIES, SORTED_SET_STRING};
use super::members::{self, BY_MEMBER, Key};
use super::storage::{Either, Storage, Trees};
use super::tree::Entry;
use super::{Kind, TreeValue, Value, ValueRef, WrongType};

/// The index of the tree that is ordered by score.
const BY_SCORE: usize = 1;
const SIGN: u64 = 1 << 63;
const EMPTY: [u8; flat::HEADER] = Flat::empty(Kind::SortedSet);

/// A sorted set that borrows a value until it is written to.
#[derive(Clone, Debug)]
pub struct SortedSet<'a>(Storage<'a>);

impl Default for SortedSet<'_> {
    fn default() -> Self {
        Self(Storage::Flat(Flat::open(&EMPTY)))
    }
}

impl<'a> SortedSet<'a> {
    /// Opens a value; a missing one is an empty sorted set.
    ///
    /// # Errors
    /// If the value is not a sorted set.
    pub fn open(value: Option<ValueRef<'a>>) -> Result<Self, WrongType> {
        Storage::open(value, &EMPTY).map(Self)
    }

    /// Opens trees so that writes change them where they are.
    ///
    /// # Errors
    /// If they are not a sorted set.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::SortedSet).map(Self)
    }

    /// The value to store, or `None` if the sorted set is empty.
    #[must_use]
    pub fn into_value(self) -> Option<Value> {
        self.0.into_value()
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no member.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The score of `member`.
    #[must_use]
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        members::get(&self.0, member).map(unpack)
    }

    /// The number of members before `member`.
    #[must_use]
    pub fn rank(&self, member: &[u8]) -> Option<usize> {
        match &self.0 {
            Storage::Flat(flat) => flat.find(member).0.positions.next(),
            Storage::Trees(trees) => Some(trees.get(BY_SCORE).lower_bound(&score_key(member, self.score(member)?))),
        }
    }

    /// The number of members whose score is below `score`, or also equal to it.
    #[must_use]
    pub fn count_below_score(&self, score: f64, or_equal: bool) -> usize {
        let bound = sortable(score).saturating_add(or_equal.into());
        match &self.0 {
            Storage::Flat(_) => self.iter().take_while(|&(_, other)| sortable(other) < bound).count(),
            Storage::Trees(trees) => trees.get(BY_SCORE).lower_bound(&bound.to_be_bytes()),
        }
    }

    /// The number of members that are below `member`, or also equal to it. Unless all scores are equal, it is just some
    /// rank.
    #[must_use]
    pub fn count_below_member(&self, member: &[u8], or_equal: bool) -> usize {
        let is_below = |other: &[u8]| if or_equal { other <= member } else { other < member };
        match &self.0 {
            Storage::Flat(flat) => flat.iter().take_while(|(other, _)| is_below(other)).count(),
            Storage::Trees(trees) => trees.get(BY_SCORE).partition_point(|entry| is_below(read_by_score(entry).0)),
        }
    }

    /// The member and score at `rank`.
    #[must_use]
    pub fn get_at(&self, rank: usize) -> Option<(&[u8], f64)> {
        self.range(rank..self.len()).next()
    }

    /// All members with their scores, in order.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], f64)> + ExactSizeIterator + Clone {
        self.range(0..self.len())
    }

    /// The members and scores at those of `ranks` that exist.
    #[must_use]
    pub fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&[u8], f64)> + ExactSizeIterator + Clone {
        match &self.0 {
            Storage::Flat(flat) => Either::Flat(flat.range(ranks).map(|(member, score)| (member, unpack(score)))),
            Storage::Trees(trees) => Either::Tree(trees.get(BY_SCORE).range(ranks).map(read_by_score)),
        }
    }

    /// The next cursor, which is zero at the end, and about `count` members from `cursor` on.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl ExactSizeIterator<Item = (&[u8], f64)> + Clone) {
        let (next, positions) = members::page(&self.0, cursor, count, || {
            members::is_within(&self.0, &SORTED_SET_ENTRIES, |(member, _)| member.len() <= SORTED_SET_STRING.get())
        });
        (next, members::range(&self.0, positions).map(|(member, score)| (member, unpack(score))))
    }

    /// Sets the score of `member`, which must not be NaN, and returns the score that it had.
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        self.update(member, |_| Some(score))
    }

    /// Gives `member` the score, if any, that `new_score` returns for its present one, and returns that present one. The
    /// new score must not be NaN.
    pub fn update(&mut self, member: &[u8], new_score: impl FnOnce(Option<f64>) -> Option<f64>) -> Option<f64> {
        let changed_score = |old: Option<f64>| {
            let score = new_score(old).inspect(|score| debug_assert!(!score.is_nan()));
            score.filter(|&score| old.map(sortable) != Some(sortable(score)))
        };
        match &mut self.0 {
            Storage::Trees(trees) => {
                let key = members::key_of(member);
                let (position, old) = trees.get(BY_MEMBER).search(&key);
                let old = old.map(unpack);
                if let Some(score) = changed_score(old) {
                    let (bytes, by_score) = (score.to_be_bytes(), trees.get_mut(BY_SCORE));
                    if let Some(old) = old {
                        by_score.prefetch_keys([old, score].map(sortable));
                        by_score.remove(&score_key(member, old));
                    }
                    by_score.insert(&score_key(member, score), score_value(score));
                    match old {
                        Some(_) => trees.get_mut(BY_MEMBER).replace_at(position, &key, pack(&bytes)),
                        None => trees.get_mut(BY_MEMBER).insert_at(position, &key, pack(&bytes)),
                    }
                }
                old
            }
            Storage::Flat(flat) => {
                let (span, old) = flat.find(member);
                let old = old.map(unpack);
                if let Some(trees) = changed_score(old).and_then(|score| put_in_flat(flat, span, member, score)) {
                    self.0 = Storage::Trees(trees);
                }
                old
            }
        }
    }

    /// Removes `member`, and returns whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.score(member) else { return false };
        if let Storage::Trees(trees) = &mut self.0 {
            trees.get_mut(BY_SCORE).remove(&score_key(member, score));
        }
        members::remove(&mut self.0, member)
    }

    /// Removes the members at those of `ranks` that exist.
    pub fn remove_range(&mut self, ranks: Range<usize>) {
        match &mut self.0 {
            Storage::Flat(flat) => flat.remove(&flat.span(ranks)),
            Storage::Trees(trees) if ranks.start == 0 && ranks.end >= trees.get(BY_SCORE).len() => {
                *trees = Trees::new(Kind::SortedSet, 2);
            }
            Storage::Trees(trees) => {
                for entry in trees.get(BY_SCORE).clone().range(ranks.clone()) {
                    trees.get_mut(BY_MEMBER).remove(&members::key_of(read_by_score(entry).0));
                }
                trees.get_mut(BY_SCORE).remove_range(ranks);
            }
        }
    }
}

/// Sets the score of a member whose entry, if any, is `span`. Returns trees with all members if they no longer fit.
fn put_in_flat(flat: &mut Flat<'_>, mut span: Span, member: &[u8], score: f64) -> Option<Trees<'static>> {
    if member.len() > SORTED_SET_STRING.get() || flat.len() - span.positions.len() >= SORTED_SET_ENTRIES.get() {
        flat.clear_compact();
    }
    // A listpack of Redis holds whole scores as integers, which turns -0 into 0.
    let score = if flat.is_compact() { score + 0.0 } else { score };
    let place = flat.iter().take_while(|&(other, packed)| (unpack(packed), other) < (score, member)).count();
    if !(span.positions.start..=span.positions.end).contains(&place) {
        let rank = if place > span.positions.end { place - span.positions.len() } else { place };
        flat.remove(&span);
        span = flat.span(rank..rank);
    }
    if flat.try_put(&span, (member, pack(&score.to_be_bytes()))) {
        return None;
    }
    flat.remove(&span);
    let mut trees = Trees::new(Kind::SortedSet, 2);
    for (member, score) in flat.iter().map(|(member, packed)| (member, unpack(packed))).chain([(member, score)]) {
        put_in_trees(&mut trees, member, score);
    }
    Some(trees)
}

fn put_in_trees(trees: &mut Trees<'_>, member: &[u8], score: f64) {
    trees.get_mut(BY_MEMBER).insert(&members::key_of(member), pack(&score.to_be_bytes()));
    trees.get_mut(BY_SCORE).insert(&score_key(member, score), score_value(score));
}

/// The big-endian bytes of a score without the zeros at their end, which leaves two or three of a small whole number.
fn pack(score: &[u8; 8]) -> &[u8] {
    &score[..score.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)]
}

fn unpack(packed: &[u8]) -> f64 {
    let bytes = packed.iter().zip((0..u64::BITS).step_by(8).rev());
    f64::from_bits(bytes.fold(0, |bits, (&byte, shift)| bits | u64::from(byte) << shift))
}

/// A number that is ordered as the scores are. Both zeros have the same one.
fn sortable(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn score_key(member: &[u8], score: f64) -> Key {
    members::join(&sortable(score).to_be_bytes(), member)
}

/// The value of an entry by score tells what its key cannot: that the score is -0.
fn score_value(score: f64) -> &'static [u8] {
    if score.to_bits() == SIGN { b"-" } else { b"" }
}

fn read_by_score((key, value): Entry<'_>) -> (&[u8], f64) {
    let (number, member) =
        key.split_first_chunk().map_or((SIGN, key), |(number, member)| (u64::from_be_bytes(*number), member));
    let bits = if number & SIGN == 0 { !number } else { number & !SIGN };
    (member, if value.is_empty() { f64::from_bits(bits) } else { -0.0 })
}

fn is_score(packed: &[u8]) -> bool {
    let score = unpack(packed);
    !score.is_nan() && pack(&score.to_be_bytes()) == packed
}

/// Whether the entries have scores and are in order.
pub(super) fn is_valid_flat(flat: &Flat<'_>) -> bool {
    flat.iter().all(|(_, score)| is_score(score))
        && flat.iter().is_sorted_by_key(|(member, score)| (unpack(score), member))
}

/// The entry by score that belongs to an entry by member; `None` if that has no score.
pub(super) fn entry_by_score((key, packed): Entry<'_>) -> Option<(Key, &'static [u8])> {
    let score = unpack(packed);
    is_score(packed).then(|| (score_key(members::split_key(key).1, score), score_value(score)))
}
