//! A value within a document, whether it is text or split.

use std::borrow::Cow;

use super::layout::Container;
use super::text::{self, Children};
use super::{Budget, JsonError, Number};
use crate::value::storage::Either;

/// What it takes to find an entry of a tree, and to go on to the next child.
const SEARCH_STEPS: usize = 300;
pub(super) const CHILD_STEPS: usize = 20;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "a variant says no more than its name")]
pub enum JsonType {
    Null,
    Boolean,
    Integer,
    Double,
    String,
    Array,
    Object,
}

impl JsonType {
    /// The reply of JSON.TYPE.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Double => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

/// When two numbers are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Numbers {
    /// If they have the same value, as 3 and 3.0 have.
    ByValue,
    /// If they also have the same type.
    ByType,
}

/// A value of a document. A name is always canonical text with its quotes.
#[derive(Clone, Copy, Debug)]
pub enum JsonValue<'a> {
    /// Its canonical text.
    Text(&'a [u8]),
    /// A container in the trees.
    Split(Container<'a>),
}

impl<'a> JsonValue<'a> {
    /// Its type.
    #[must_use]
    pub fn json_type(self) -> JsonType {
        match self {
            Self::Text([b'{', ..]) | Self::Split(Container { opening: b'{', .. }) => JsonType::Object,
            Self::Text([b'"', ..]) | Self::Split(Container { opening: b'"', .. }) => JsonType::String,
            Self::Text([b'[', ..]) | Self::Split(_) => JsonType::Array,
            Self::Text([b't' | b'f', ..]) => JsonType::Boolean,
            Self::Text([b'n', ..]) => JsonType::Null,
            Self::Text(number) if number.iter().any(|byte| matches!(byte, b'.' | b'e' | b'E')) => JsonType::Double,
            Self::Text(_) => JsonType::Integer,
        }
    }

    /// The value, if it is a number.
    #[must_use]
    pub fn number(self) -> Option<Number> {
        if let Self::Text(text) = self { Number::of(text) } else { None }
    }

    /// Whether it is `true`.
    #[must_use]
    pub fn is_true(self) -> bool {
        matches!(self, Self::Text(b"true"))
    }

    /// What it takes to count its children, or to find one.
    pub(super) fn lookup_steps(self) -> usize {
        match self {
            Self::Text(text) => CHILD_STEPS + text.len(),
            Self::Split(_) => SEARCH_STEPS,
        }
    }

    /// The number of the elements of an array, of the members of an object, or of the bytes of a string.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn len(self, budget: &mut Budget) -> Result<usize, JsonError> {
        budget.spend(self.lookup_steps())?;
        Ok(match self {
            Self::Text(string @ [b'"', ..]) => text::unescape(string).len(),
            Self::Text(text) => Children::of(text).count(),
            Self::Split(string @ Container { opening: b'"', .. }) => string.string_len(),
            Self::Split(container) => container.len(),
        })
    }

    /// The members or elements from the one at `first` on, each with its name if it has one. Other values have none.
    pub fn children_from(self, first: usize) -> impl Iterator<Item = (&'a [u8], Self)> {
        let children = match self {
            Self::Split(Container { opening: b'"', .. }) => Either::Flat(Children::of(&[]).skip(first)),
            Self::Text(text) => Either::Flat(Children::of(text).skip(first)),
            Self::Split(container) => Either::Tree(container.entries_from(first)),
        };
        children.map(move |(name, child)| match self {
            Self::Text(_) => (name, Self::Text(child)),
            Self::Split(container) => (name, container.value(child)),
        })
    }

    /// The position and the value of a member.
    pub(super) fn member(self, name: &[u8], budget: &mut Budget) -> Result<Option<(usize, Self)>, JsonError> {
        budget.spend(self.lookup_steps() + name.len())?;
        Ok(match self {
            Self::Text(object @ [b'{', ..]) => {
                let found = Children::of(object).enumerate().find(|(_, member)| member.0 == name);
                found.map(|(position, (_, value))| (position, Self::Text(value)))
            }
            Self::Text(_) => None,
            Self::Split(container) => container.member(name),
        })
    }

    /// Appends its canonical text.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn write(self, out: &mut Vec<u8>, budget: &mut Budget) -> Result<(), JsonError> {
        let container = match self {
            Self::Text(text) => {
                budget.reserve_text(text.len() + 1)?;
                return budget.spend(CHILD_STEPS + text.len()).map(|()| out.extend_from_slice(text));
            }
            Self::Split(container) => container,
        };
        budget.spend(SEARCH_STEPS)?;
        out.push(container.opening);
        for (name, child) in container.entries_from(0) {
            if container.opening == b'"' {
                Self::Text(text::inside(child)).write(out, budget)?;
            } else {
                budget.spend(name.len())?;
                budget.reserve_text(name.len())?;
                text::begin_child(out, name);
                container.value(child).write(out, budget)?;
            }
        }
        out.push(match container.opening {
            b'[' => b']',
            b'{' => b'}',
            quote => quote,
        });
        Ok(())
    }

    /// Its canonical text.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn text(self, budget: &mut Budget) -> Result<Cow<'a, [u8]>, JsonError> {
        if let Self::Text(text) = self {
            return budget.spend(CHILD_STEPS + text.len()).map(|()| text.into());
        }
        let mut out = Vec::new();
        self.write(&mut out, budget).map(|()| out.into())
    }

    /// The bytes of a string.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn string(self, budget: &mut Budget) -> Result<Cow<'a, [u8]>, JsonError> {
        Ok(match self.text(budget)? {
            Cow::Borrowed(string) => text::unescape(string),
            Cow::Owned(string) => text::unescape(&string).into_owned().into(),
        })
    }

    /// Whether two values are equal, whatever the order of their members is.
    ///
    /// # Errors
    /// If the budget is used up.
    pub fn equals(self, other: JsonValue<'_>, numbers: Numbers, budget: &mut Budget) -> Result<bool, JsonError> {
        budget.spend(CHILD_STEPS)?;
        if let Some(one) = self.number()
            && let Some(other) = other.number()
        {
            return Ok(if numbers == Numbers::ByType { one == other } else { one.compare(other).is_eq() });
        }
        let json_type = self.json_type();
        if json_type != other.json_type() || self.len(budget)? != other.len(budget)? {
            return Ok(false);
        }
        if !matches!(json_type, JsonType::Array | JsonType::Object) {
            return Ok(self.text(budget)? == other.text(budget)?);
        }
        for ((name, child), (other_name, beside)) in self.children_from(0).zip(other.children_from(0)) {
            let counterpart =
                if name == other_name { Some(beside) } else { other.member(name, budget)?.map(|found| found.1) };
            if !counterpart.map_or(Ok(false), |counterpart| child.equals(counterpart, numbers, budget))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
