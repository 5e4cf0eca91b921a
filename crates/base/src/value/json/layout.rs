//! How a large document lies in two trees. Nodes exchange these entries and write them to disk, so they can never change.
//!
//! An array, an object or a string of more than 1 KB is *split*: it becomes a numbered *container* with an entry for each
//! element, member or part. All that is smaller stays text. Container 0 is an array whose only element is the root.
//!
//! ```text
//! tree      entry     key               value
//! CHILDREN  head      container         "[" or "{", or a quote and the string's length in LEB128
//!           element   container 1       child
//!           part      container 1       text of a string
//!           member    container serial  name ":" child
//! NAMES               container name    serial
//!
//! child = canonical text | "#" container
//! ```
//!
//! Containers and serials are written as their number of bytes and these bytes, big-endian, so that keys sort as the numbers do.
//! Elements and parts share a key and are found by position. A new member gets the serial behind the last, from 1 on, and a new
//! container the number behind the highest. So a container has a higher number than the one that holds it.

use smallvec::SmallVec;

use super::JsonValue;
use super::text::{self, Child};
use crate::value::wire::Reader;
use crate::value::{Tree, TreeValue};

pub(super) const CHILDREN: usize = 0;
pub(in crate::value) const NAMES: usize = 1;
pub(in crate::value) const TREES: usize = 2;

/// The container that holds the root, and the position of the root's entry.
pub(super) const OUTERMOST: u64 = 0;
pub(super) const ROOT_AT: usize = 1;
/// What follows the container in the key of an element or a part.
pub(super) const BY_POSITION: u8 = 1;
const REFERENCE: u8 = b'#';

pub(super) type Key = SmallVec<[u8; 48]>;

/// A number as keys have it.
pub(super) fn ordered(number: u64) -> Key {
    let zeros = number.leading_zeros() as usize / 8;
    let mut key = Key::from_slice(&[(8 - zeros).to_le_bytes()[0]]);
    key.extend_from_slice(&number.to_be_bytes()[zeros..]);
    key
}

/// The number with which `key` begins, and what follows it.
pub(super) fn split_number(key: &[u8]) -> Option<(u64, &[u8])> {
    let (&len, rest) = key.split_first().filter(|(len, _)| **len <= 8)?;
    let (digits, rest) = rest.split_at_checked(len.into())?;
    (digits.first() != Some(&0)).then(|| (digits.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)), rest))
}

/// The key of an entry of a container.
pub(super) fn key_of(container: u64, suffix: &[u8]) -> Key {
    let mut key = ordered(container);
    key.extend_from_slice(suffix);
    key
}

/// The child that stands for a container.
pub(super) fn reference_to(container: u64) -> Vec<u8> {
    [&[REFERENCE][..], &ordered(container)].concat()
}

/// The container that a child stands for, unless it is text.
pub(super) fn referenced(child: &[u8]) -> Option<u64> {
    split_number(child.strip_prefix(&[REFERENCE])?).map(|(container, _)| container)
}

/// The outermost value of a document.
pub(super) fn root(trees: &TreeValue) -> JsonValue<'_> {
    value_of_child(trees, trees.trees[CHILDREN].get_at(ROOT_AT).map_or(b"null", |(_, child)| child))
}

fn value_of_child<'a>(trees: &'a TreeValue, child: &'a [u8]) -> JsonValue<'a> {
    referenced(child).map_or(JsonValue::Text(child), |number| JsonValue::Split(Container::open(trees, number)))
}

/// An array, an object or a string that is split.
#[derive(Clone, Copy, Debug)]
pub struct Container<'a> {
    trees: &'a TreeValue,
    pub(super) number: u64,
    /// The position of the entry behind its head.
    pub(super) start: usize,
    /// The first byte of its text.
    pub(super) opening: u8,
}

impl<'a> Container<'a> {
    pub(super) fn open(trees: &'a TreeValue, number: u64) -> Self {
        let (at, head) = trees.trees[CHILDREN].search(&ordered(number));
        Self { trees, number, start: at + 1, opening: head.and_then(<[u8]>::first).copied().unwrap_or(b'[') }
    }

    fn tree(self) -> &'a Tree {
        &self.trees.trees[CHILDREN]
    }

    /// The number of its entries behind the head.
    pub(super) fn len(self) -> usize {
        self.tree().lower_bound(&ordered(self.number + 1)).saturating_sub(self.start)
    }

    /// The length of a string.
    pub(super) fn string_len(self) -> usize {
        let head = self.tree().get_at(self.start - 1).and_then(|(_, head)| head.get(1..));
        head.and_then(|length| Reader(length).number().ok()).unwrap_or(0)
    }

    /// The name and the child of each entry from the one at `first` on.
    pub(super) fn entries_from(self, first: usize) -> impl Iterator<Item = Child<'a>> {
        let entries = self.tree().range(self.start.saturating_add(first)..self.start + self.len());
        entries.map(move |(_, value)| self.split(value))
    }

    /// Divides the value of an entry into the name, if any, and the child.
    pub(super) fn split(self, value: &'a [u8]) -> Child<'a> {
        if self.opening == b'{' { text::split_member(value) } else { (&[], value) }
    }

    pub(super) fn value(self, child: &'a [u8]) -> JsonValue<'a> {
        value_of_child(self.trees, child)
    }

    /// The position and the value of a member.
    pub(super) fn member(self, name: &[u8]) -> Option<(usize, JsonValue<'a>)> {
        let serial = self.trees.trees[NAMES].get(&key_of(self.number, text::inside(name)))?;
        let (at, member) = self.tree().search(&key_of(self.number, serial));
        Some((at.checked_sub(self.start)?, self.value(self.split(member?).1)))
    }
}
