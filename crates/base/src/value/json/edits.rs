//! The edits of one command. They are collected and checked before the first is applied, so a failure changes nothing.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

use super::path::Location;
use super::text::{self, Children};
use super::value::CHILD_STEPS;
use super::{Budget, DEPTH_MAX, JsonError, JsonType, JsonValue, Match, Number, Text};

/// What it takes to write an entry of a tree, and to store a byte of text.
const EDIT_STEPS: usize = 500;
const STEPS_PER_BYTE: usize = 4;

/// A change of one value.
#[derive(Debug)]
pub(super) enum Edit<'a> {
    Replace(Cow<'a, [u8]>),
    /// The value leaves its array or object.
    Remove,
    /// An object gets a new member, with this name and text.
    Add(&'a [u8], Cow<'a, [u8]>),
    /// The elements of this array take the place of those at these positions.
    Splice(Range<usize>, &'a [u8]),
    /// An array keeps only the elements at these positions.
    Keep(Range<usize>),
    /// This string is appended to a string.
    Append(&'a [u8]),
}

/// An edit, and the place of its value before any edit.
#[derive(Debug)]
pub(super) struct Placed<'a> {
    pub(super) location: Location,
    pub(super) edit: Edit<'a>,
}

/// Divides sorted edits within a value at this `depth`: its own, and those within each child, by the child's position.
pub(super) fn divide<'e, 'a>(
    edits: &'e [Placed<'a>],
    depth: usize,
) -> (&'e [Placed<'a>], impl DoubleEndedIterator<Item = (usize, &'e [Placed<'a>])>) {
    let (own, inner) = edits.split_at(edits.iter().take_while(|edit| edit.location.len() == depth).count());
    let by_child = inner.chunk_by(move |one, next| one.location[depth] == next.location[depth]);
    (own, by_child.map(move |edits| (edits[0].location[depth], edits)))
}

/// Edits of one document. Each method fails if the document would be too deep, or the budget is used up.
///
/// The edits within a value are applied before its own. A value that was matched twice is changed once.
#[derive(Debug, Default)]
pub struct Edits<'a> {
    all: SmallVec<[Placed<'a>; 1]>,
    inserted_bytes: usize,
}

#[expect(clippy::missing_errors_doc, reason = "the type says it for all")]
impl<'a> Edits<'a> {
    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Replaces a value.
    pub fn replace(&mut self, target: &Match<'_>, text: &'a Text, budget: &mut Budget) -> Result<(), JsonError> {
        self.replace_at(&target.location, target.value, text.as_bytes().into(), budget)
    }

    /// Replaces a value by a number.
    pub fn set_number(&mut self, target: &Match<'_>, number: Number, budget: &mut Budget) -> Result<(), JsonError> {
        let mut text = Vec::with_capacity(24);
        number.write(&mut text);
        self.replace_at(&target.location, target.value, text.into(), budget)
    }

    /// Replaces a value by `true` or `false`.
    pub fn set_boolean(&mut self, target: &Match<'_>, value: bool, budget: &mut Budget) -> Result<(), JsonError> {
        self.replace_at(&target.location, target.value, Cow::Borrowed(if value { b"true" } else { b"false" }), budget)
    }

    /// Empties an array or an object, and sets a number to 0. Returns whether that changes the value.
    pub fn clear(&mut self, target: &Match<'_>, budget: &mut Budget) -> Result<bool, JsonError> {
        let value = target.value;
        let cleared: &[u8] = match value.json_type() {
            JsonType::Array if value.len(budget)? > 0 => b"[]",
            JsonType::Object if value.len(budget)? > 0 => b"{}",
            _ if value.number().is_some_and(|number| number.to_f64() != 0.0) => b"0",
            _ => return Ok(false),
        };
        self.replace_at(&target.location, value, cleared.into(), budget).map(|()| true)
    }

    /// Removes a value.
    pub fn remove(&mut self, target: &Match<'_>, budget: &mut Budget) -> Result<(), JsonError> {
        self.remove_at(&target.location, target.value, budget)
    }

    /// Adds a member to an object that has none of this name.
    pub fn add(
        &mut self,
        object: &Match<'_>,
        name: &'a [u8],
        text: &'a Text,
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        self.push(&object.location, Edit::Add(name, text.as_bytes().into()), budget)
    }

    /// Inserts the elements of the array `elements` at a position.
    pub fn insert(
        &mut self,
        array: &Match<'_>,
        at: usize,
        elements: &'a Text,
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        self.push(&array.location, Edit::Splice(at..at, elements.as_bytes()), budget)
    }

    /// Removes the element at a position.
    pub fn remove_element(&mut self, array: &Match<'_>, at: usize, budget: &mut Budget) -> Result<(), JsonError> {
        count_removal(array.value, at..at + 1, budget)?;
        self.push(&array.location, Edit::Splice(at..at + 1, b"[]"), budget)
    }

    /// Removes all elements but those at these positions.
    pub fn keep(&mut self, array: &Match<'_>, kept: Range<usize>, budget: &mut Budget) -> Result<(), JsonError> {
        count_removal(array.value, 0..kept.start, budget)?;
        count_removal(array.value, kept.end..usize::MAX, budget)?;
        self.push(&array.location, Edit::Keep(kept), budget)
    }

    /// Appends the string `suffix` to a string.
    pub fn append(&mut self, string: &Match<'_>, suffix: &'a Text, budget: &mut Budget) -> Result<(), JsonError> {
        self.push(&string.location, Edit::Append(suffix.as_bytes()), budget)
    }

    /// Merges a patch into a value by RFC 7396. Two targets must not lie within each other.
    pub fn merge(&mut self, target: &Match<'_>, patch: &'a Text, budget: &mut Budget) -> Result<(), JsonError> {
        match patch.as_bytes() {
            b"null" if target.is_member => self.remove(target, budget),
            patch => self.merge_at(&mut target.location.clone(), target.value, patch, budget),
        }
    }

    /// Merges a patch into a member that an object does not have.
    pub fn merge_new(
        &mut self,
        object: &Match<'_>,
        name: &'a [u8],
        patch: &'a Text,
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        self.merge_member(&mut object.location.clone(), object.value, (name, patch.as_bytes()), budget)
    }

    fn merge_at(
        &mut self,
        location: &mut Location,
        value: JsonValue<'_>,
        patch: &'a [u8],
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        if !patch.starts_with(b"{") || value.json_type() != JsonType::Object {
            return self.replace_at(location, value, without_nulls(patch, budget)?, budget);
        }
        budget.spend(patch.len())?;
        Children::of(patch).try_for_each(|member| self.merge_member(location, value, member, budget))
    }

    fn merge_member(
        &mut self,
        location: &mut Location,
        object: JsonValue<'_>,
        (name, patch): text::Child<'a>,
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        let Some((position, member)) = object.member(name, budget)? else {
            return match patch {
                b"null" => Ok(()),
                _ => self.push(location, Edit::Add(name, without_nulls(patch, budget)?), budget),
            };
        };
        location.push(position);
        match patch {
            b"null" => self.remove_at(location, member, budget)?,
            _ => self.merge_at(location, member, patch, budget)?,
        }
        location.pop();
        Ok(())
    }

    fn replace_at(
        &mut self,
        location: &Location,
        old: JsonValue<'_>,
        text: Cow<'a, [u8]>,
        budget: &mut Budget,
    ) -> Result<(), JsonError> {
        if !location.is_empty() {
            count_removal(old, 0..usize::MAX, budget)?;
        }
        self.push(location, Edit::Replace(text), budget)
    }

    fn remove_at(&mut self, location: &Location, old: JsonValue<'_>, budget: &mut Budget) -> Result<(), JsonError> {
        if !location.is_empty() {
            count_removal(old, 0..usize::MAX, budget)?;
        }
        self.push(location, Edit::Remove, budget)
    }

    fn push(&mut self, location: &Location, edit: Edit<'a>, budget: &mut Budget) -> Result<(), JsonError> {
        let (name, text): text::Child<'_> = match &edit {
            Edit::Remove | Edit::Keep(_) | Edit::Splice(_, b"[]") => (&[], &[]),
            Edit::Replace(text) => (&[], text),
            Edit::Add(name, text) => (name, text),
            Edit::Splice(_, text) | Edit::Append(text) => (&[], text),
        };
        self.inserted_bytes += name.len() + text.len();
        budget.spend(EDIT_STEPS + CHILD_STEPS * location.len() + STEPS_PER_BYTE * (name.len() + text.len()))?;
        if location.len() + usize::from(!name.is_empty()) + text::depth(text) > DEPTH_MAX {
            return Err(JsonError::TooDeep);
        }
        budget.reserve(2 * size_of::<Placed<'_>>() + size_of_val(&**location))?;
        self.all.push(Placed { location: location.clone(), edit });
        Ok(())
    }

    /// The total length of the member names and JSON texts that the edits insert.
    #[must_use]
    pub fn inserted_bytes(&self) -> usize {
        self.inserted_bytes
    }

    /// The edits in the order of the text, those of a value before those within it.
    pub(super) fn into_sorted(mut self) -> SmallVec<[Placed<'a>; 1]> {
        self.all.sort_by(|one, other| one.location.cmp(&other.location));
        self.all.dedup_by(|next, one| one.location == next.location && !matches!(one.edit, Edit::Add(..)));
        self.all
    }
}

/// Counts the steps of removing the children at these positions from the trees, with all that is within them.
fn count_removal(value: JsonValue<'_>, positions: Range<usize>, budget: &mut Budget) -> Result<(), JsonError> {
    if let JsonValue::Split(container) = value {
        for (_, child) in container.entries_from(positions.start).take(positions.len()) {
            budget.spend(CHILD_STEPS)?;
            count_removal(container.value(child), 0..usize::MAX, budget)?;
        }
    }
    Ok(())
}

/// A patch without the members that are null, in all objects that are not within an array.
pub(super) fn without_nulls<'a>(patch: &'a [u8], budget: &mut Budget) -> Result<Cow<'a, [u8]>, JsonError> {
    if !patch.starts_with(b"{") {
        return Ok(patch.into());
    }
    budget.spend(2 * patch.len())?;
    let mut out = vec![b'{'];
    for (name, value) in Children::of(patch).filter(|member| member.1 != b"null") {
        text::begin_child(&mut out, name);
        out.extend_from_slice(&without_nulls(value, budget)?);
    }
    out.push(b'}');
    Ok(out.into())
}
