//! JSON documents: their text, their two forms, paths and edits.
//!
//! A small document is its *canonical text*, which has no spaces and one spelling for each string. A larger one is two trees
//! (`layout.rs`), so that an edit costs what it changes. A [`JsonValue`] is a value in either form.
//!
//! A command first selects values by a [`Path`] and collects its [`Edits`]. Only that can fail, and it changes nothing.

mod budget;
mod edits;
mod error;
mod format;
mod layout;
mod number;
mod parse;
mod path;
mod rewrite;
#[cfg(test)]
mod tests;
mod text;
mod trees;
mod validate;
mod value;

use std::sync::Arc;

pub use self::budget::Budget;
pub use self::edits::Edits;
pub use self::error::JsonError;
pub use self::format::Format;
pub(super) use self::layout::{NAMES, TREES};
pub use self::number::Number;
pub use self::parse::Text;
pub(super) use self::validate::Containers;
pub use self::value::{JsonType, JsonValue, Numbers};
pub use path::{Match, Path};
pub(crate) use text::DEPTH_MAX;
pub use text::{unescape, write_string};

use self::edits::{Edit, Placed};
use self::trees::TreeEditor;
use self::validate::is_valid_text;
use super::flat::{self, Flat};
use super::limits::COLLECTION_BYTES_MAX;
use super::storage::{Storage, Trees};
use super::{Kind, TreeValue, Value, ValueRef, WrongType, wire};

/// The header of a flat document, whose only entry is its text.
const FLAT_HEADER: [u8; flat::HEADER] = [wire::tag_of(Kind::Json), 1, 0];
/// Text takes less than so many times its size in the trees. An array of single digits comes closest.
const EXPANSION_MAX: usize = 5;

/// A document that borrows a value until it is edited.
#[derive(Debug)]
pub struct Document<'a>(Storage<'a>);

impl<'a> Document<'a> {
    /// Opens a value.
    ///
    /// # Errors
    /// If the value is not a document.
    pub fn open(value: ValueRef<'a>) -> Result<Self, WrongType> {
        Storage::open(Some(value), &FLAT_HEADER).map(Self)
    }

    /// Opens trees so that edits change them where they are.
    ///
    /// # Errors
    /// If they are not a document.
    pub fn in_place(value: &'a mut Arc<TreeValue>) -> Result<Self, WrongType> {
        Storage::in_place(value, Kind::Json).map(Self)
    }

    /// The outermost value.
    #[must_use]
    pub fn root(&self) -> JsonValue<'_> {
        match &self.0 {
            Storage::Flat(flat) => JsonValue::Text(flat.body()),
            Storage::Trees(trees) => layout::root(trees.value()),
        }
    }

    /// As [`ValueRef::byte_len`].
    #[must_use]
    pub fn byte_len(&self) -> usize {
        match &self.0 {
            Storage::Flat(flat) => flat::HEADER + flat.body().len(),
            Storage::Trees(trees) => ValueRef::Tree(trees.value()).byte_len(),
        }
    }

    /// The value after these edits, or `None` if they remove the root.
    ///
    /// # Errors
    /// If the document might become too large. Nothing has changed then.
    pub fn apply(self, edits: Edits<'_>) -> Result<Option<Value>, JsonError> {
        let (inserted_bytes, edits) = (edits.inserted_bytes(), edits.into_sorted());
        match edits.first() {
            Some(Placed { location, edit: Edit::Remove }) if location.is_empty() => return Ok(None),
            Some(Placed { location, edit: Edit::Replace(text) }) if location.is_empty() => {
                return Ok(Some(value_of(text)));
            }
            _ => {}
        }
        if self.byte_len() + EXPANSION_MAX * inserted_bytes > COLLECTION_BYTES_MAX && inserted_bytes > 0 {
            return Err(JsonError::TooLarge);
        }
        Ok(Some(match self.0 {
            Storage::Flat(flat) => {
                let mut bytes = Vec::with_capacity(flat::HEADER + flat.body().len() + inserted_bytes + 1);
                bytes.extend_from_slice(&FLAT_HEADER);
                rewrite::write_edited(&mut bytes, flat.body(), &edits, 0);
                match bytes.len() <= flat::MAX_COMPACT_BYTES {
                    true => Value::Flat(bytes.into()),
                    false => value_of(&bytes[flat::HEADER..]),
                }
            }
            Storage::Trees(mut trees) => {
                TreeEditor(trees.value_mut()).edit_root(&edits);
                trees.into_value()
            }
        }))
    }
}

impl Text {
    /// The document that has this text.
    #[must_use]
    pub fn to_value(&self) -> Value {
        value_of(self.as_bytes())
    }
}

impl Edits<'_> {
    /// The document that a patch makes of nothing.
    ///
    /// # Errors
    /// If that takes too much work.
    pub fn merged_document(patch: &Text, budget: &mut Budget) -> Result<Value, JsonError> {
        Ok(value_of(&edits::without_nulls(patch.as_bytes(), budget)?))
    }
}

/// The document that has this canonical text.
fn value_of(text: &[u8]) -> Value {
    if flat::HEADER + text.len() <= flat::MAX_COMPACT_BYTES {
        return Value::Flat([&FLAT_HEADER, text].concat().into());
    }
    let mut trees = Trees::new(Kind::Json, TREES);
    TreeEditor(trees.value_mut()).fill(text);
    trees.into_value()
}

/// Whether a flat collection of this kind is a document as it has to be.
pub(super) fn is_valid_flat(flat: &Flat<'_>) -> bool {
    flat.len() == 1 && !flat.is_compact() && is_valid_text(flat.body(), 0)
}
