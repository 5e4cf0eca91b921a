//! Paths into documents: those of RFC 9535 with `=~`, and the legacy paths of Redis.

mod filter;
mod parse;
mod select;

use std::ops::Deref;

use smallvec::SmallVec;

use self::filter::Filter;
use super::{Budget, JsonError, JsonValue};

/// The position of a value among its siblings, and those of the containers around it, the outermost first.
pub(super) type Location = SmallVec<[usize; 4]>;

/// A path.
#[derive(Debug)]
pub struct Path {
    segments: Vec<Segment>,
    is_legacy: bool,
}

/// One step of a path.
#[derive(Debug)]
struct Segment {
    selectors: SmallVec<[Selector; 1]>,
    /// Whether the selectors also apply to all values within a value, as behind `..`.
    descends: bool,
}

#[derive(Debug)]
enum Selector {
    /// The member whose name has this canonical text.
    Name(SmallVec<[u8; 24]>),
    Wildcard,
    Index(i64),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    Filter(Box<Filter>),
}

/// A value that a path has selected.
#[derive(Clone, Debug)]
pub struct Match<'a> {
    /// The value.
    pub value: JsonValue<'a>,
    pub(super) location: Location,
    /// Whether an object holds it.
    pub(super) is_member: bool,
}

/// The values that a path has selected, in the order of RFC 9535. A value may be among them several times.
#[derive(Debug, Default)]
pub struct Matches<'a>(SmallVec<[Match<'a>; 1]>);

impl<'a> Deref for Matches<'a> {
    type Target = [Match<'a>];

    fn deref(&self) -> &[Match<'a>] {
        &self.0
    }
}

impl Matches<'_> {
    /// Each value once, without those that lie within another.
    #[must_use]
    pub fn outermost(mut self) -> Self {
        self.0.sort_unstable_by(|one, other| one.location.cmp(&other.location));
        self.0.dedup_by(|next, outer| next.location.starts_with(&outer.location));
        self
    }
}

impl Path {
    /// Whether it does not begin with the root `$`. A command then replies with one value, and not with an array of all.
    #[must_use]
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether it is the path of the root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether it has only names and indices, and so selects one value at most.
    #[must_use]
    pub fn is_singular(&self) -> bool {
        let is_single = |segment: &Segment| matches!(*segment.selectors, [Selector::Name(_) | Selector::Index(_)]);
        self.segments.iter().all(|segment| is_single(segment) && !segment.descends)
    }

    /// The name with which it ends, if it does, as canonical text.
    #[must_use]
    pub fn last_name(&self) -> Option<&[u8]> {
        if let [Selector::Name(name)] = &*self.segments.last()?.selectors { Some(name) } else { None }
    }

    /// The values that it selects.
    ///
    /// # Errors
    /// If they are too many, or the budget is used up.
    pub fn select<'a>(&self, root: JsonValue<'a>, budget: &mut Budget) -> Result<Matches<'a>, JsonError> {
        select::all(&self.segments, root, budget)
    }

    /// Shows `visit` the values that it selects, until that returns false. They are not kept, so they may be any number.
    fn for_each<'a>(
        &self,
        root: JsonValue<'a>,
        budget: &mut Budget,
        mut visit: impl FnMut(JsonValue<'a>, &mut Budget) -> Result<bool, JsonError>,
    ) -> Result<(), JsonError> {
        select::walk(&self.segments, (root, root), budget, &mut |value, _, _, budget| visit(value, budget))
    }

    /// The first value that it selects.
    ///
    /// # Errors
    /// Evaluating the path exceeds `budget`.
    pub fn first<'a>(&self, root: JsonValue<'a>, budget: &mut Budget) -> Result<Option<JsonValue<'a>>, JsonError> {
        let mut first = None;
        self.for_each(root, budget, |value, _| {
            first = Some(value);
            Ok(false)
        })?;
        Ok(first)
    }

    /// The text of an array of the values that it selects. It ends with the value that takes it to `bytes_max`.
    ///
    /// # Errors
    /// Evaluating the path or writing the values exceeds `budget`.
    pub fn array_text(&self, root: JsonValue<'_>, bytes_max: usize, budget: &mut Budget) -> Result<Vec<u8>, JsonError> {
        let mut array = Vec::new();
        self.for_each(root, budget, |value, budget| {
            if let JsonValue::Text(text) = value {
                array.reserve(text.len() + 2);
            }
            array.push(if array.is_empty() { b'[' } else { b',' });
            value.write(&mut array, budget)?;
            Ok(array.len() < bytes_max)
        })?;
        array.extend_from_slice(if array.is_empty() { b"[]" } else { b"]" });
        Ok(array)
    }

    /// The values that it selects without its last step.
    ///
    /// # Errors
    /// As [`Self::select`].
    pub fn select_parents<'a>(&self, root: JsonValue<'a>, budget: &mut Budget) -> Result<Matches<'a>, JsonError> {
        select::all(self.segments.split_last().map_or(&[], |(_, before)| before), root, budget)
    }
}
