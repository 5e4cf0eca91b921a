//! The second tree of a hash, which says when its fields expire.
//!
//! Each expiring field has two entries. The first half of the tree is ordered by time, so one lookup counts the expired
//! fields. The second half is ordered by field. Both share one tree because the smallest tree takes 1 KB.
//!
//! ```text
//! key                       value
//! 0  time:u64be  field
//! 1  field                  time:u64be
//! ```

use super::members::{Key, join};
use super::tree::Entry;
use super::{Kind, Tree, TreeValue, ValueRef};
use crate::time::UnixMs;

/// The index of the tree in a hash.
pub(super) const EXPIRIES: usize = 1;

const BY_TIME: u8 = 0;
const BY_FIELD: u8 = 1;

/// When the fields of a hash expire, in brief.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FieldTimes {
    /// The earliest expiry of a field, if any has one.
    pub first: Option<UnixMs>,
    /// When no field is left; `None` if some field does not expire.
    pub(crate) last: Option<UnixMs>,
}

impl TreeValue {
    /// Whether it is a hash with a tree for the expiries of its fields, which may be empty.
    #[must_use]
    #[inline]
    pub fn has_field_expiries(&self) -> bool {
        self.kind == Kind::Hash && self.trees.len() > EXPIRIES
    }

    /// When its fields expire, if it [has a tree for that](Self::has_field_expiries).
    #[must_use]
    #[inline]
    pub fn field_times(&self) -> Option<FieldTimes> {
        self.has_field_expiries().then(|| times(&self.trees[EXPIRIES], self.trees[0].len()))
    }
}

impl ValueRef<'_> {
    /// As [`TreeValue::has_field_expiries`], for any value.
    #[must_use]
    #[inline]
    pub fn has_field_expiries(self) -> bool {
        match self {
            Self::Tree(value) => value.has_field_expiries(),
            Self::Packed(packed) => packed.kind() == Kind::Hash,
            Self::String(_) | Self::Flat(_) => false,
        }
    }

    /// When a key with this value and this expiry ceases to exist. A hash does so with its last field.
    #[must_use]
    #[inline]
    pub fn ends_at(self, expires_at: Option<UnixMs>) -> Option<UnixMs> {
        let last = match self {
            Self::Tree(value) => value.field_times().and_then(|times| times.last),
            Self::Packed(packed) => packed.last_expiry(),
            Self::String(_) | Self::Flat(_) => return expires_at,
        };
        last.map(|last| expires_at.map_or(last, |at| at.min(last))).or(expires_at)
    }
}

fn times(tree: &Tree, fields: usize) -> FieldTimes {
    let time_at = |position| Some(parse(tree.get_at(position)?)?.1);
    let expiring = tree.len() / 2;
    FieldTimes { first: time_at(0), last: fields.checked_sub(1).filter(|_| expiring == fields).and_then(time_at) }
}

/// The field and the time of an entry of either half; `None` if it is malformed.
pub(super) fn parse((key, value): Entry<'_>) -> Option<(&[u8], UnixMs)> {
    let (field, time) = match key.split_first()? {
        (&BY_TIME, rest) if value.is_empty() => rest.split_first_chunk().map(|(time, field)| (field, *time))?,
        (&BY_FIELD, field) => (field, value.try_into().ok()?),
        _ => return None,
    };
    Some((field, UnixMs(u64::try_from(i64::from_be_bytes(time)).ok()?)))
}

/// When a field expires, if ever.
pub(super) fn get(tree: &Tree, field: &[u8]) -> Option<UnixMs> {
    Some(UnixMs(u64::from_be_bytes(tree.get(&join(&[BY_FIELD], field))?.try_into().ok()?)))
}

/// Changes the expiry of a field from `old` to `new`.
pub(super) fn change(tree: &mut Tree, field: &[u8], old: Option<UnixMs>, new: Option<UnixMs>) {
    if let Some(old) = old {
        tree.remove(&time_key(old, field));
    }
    let field_key = join(&[BY_FIELD], field);
    if let Some(new) = new {
        tree.insert(&time_key(new, field), &[]);
        tree.insert(&field_key, &new.0.to_be_bytes());
    } else {
        tree.remove(&field_key);
    }
}

/// How many fields have expired at `now`.
pub(super) fn count_expired(tree: &Tree, now: UnixMs) -> usize {
    tree.lower_bound(&time_key(UnixMs(now.0.saturating_add(1)), &[]))
}

/// Removes the `count` earliest expiries, and returns their fields.
pub(super) fn take_first(tree: &mut Tree, count: usize) -> Vec<Key> {
    let fields: Vec<Key> = tree.range(0..count).filter_map(parse).map(|(field, _)| Key::from_slice(field)).collect();
    tree.remove_range(0..count);
    for field in &fields {
        tree.remove(&join(&[BY_FIELD], field));
    }
    fields
}

fn time_key(at: UnixMs, field: &[u8]) -> Key {
    let mut key = join(&[BY_TIME], &at.0.to_be_bytes());
    key.extend_from_slice(field);
    key
}
