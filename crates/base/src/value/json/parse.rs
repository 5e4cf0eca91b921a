//! Makes canonical text of the JSON that a client has sent, in one pass and without a tree.

use std::collections::hash_map::Entry;
use std::fmt;
use std::ops::Range;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;

use super::text::{self, Children};
use super::{Budget, JsonError, JsonValue, Number};
use crate::util::byte_order_mark;
use crate::value::limits::COLLECTION_BYTES_MAX;

/// What it takes to parse a byte and to store it.
const STEPS_PER_BYTE: usize = 8;
/// The names of an object with more members are compared by their hashes.
const FEW_MEMBERS: usize = 24;

/// Canonical text: no spaces, each name once in an object, and strings as [`text::write_string`] spells them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Text(Vec<u8>);

impl Text {
    /// Parses JSON. Of members with the same name, the first gives the place and the last the value.
    ///
    /// # Errors
    /// If it is not JSON, is nested too deeply or is too long.
    pub fn parse(json: &[u8], budget: &mut Budget) -> Result<Self, JsonError> {
        budget.allow_for(json.len());
        budget.spend(STEPS_PER_BYTE * json.len())?;
        budget.reserve(json.len())?;
        let refusal = |reason: String| {
            JsonError::Syntax(match byte_order_mark::complaint(json) {
                Some(complaint) => format!("{reason}: the text {complaint}"),
                None => reason,
            })
        };
        let json = str::from_utf8(json)
            .map_err(|error| refusal(format!("invalid UTF-8 at byte {}", error.valid_up_to() + 1)))?;
        let mut writer = Writer { out: Vec::with_capacity(json.len()), names: SmallVec::new() };
        let mut parser = serde_json::Deserializer::from_str(json);
        let parsed = writer.deserialize(&mut parser).and_then(|()| parser.end());
        parsed.map(|()| Self(writer.out)).map_err(|error| refusal(error.to_string()))
    }

    /// Parses each text, and makes an array of them.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_array(elements: &[&[u8]], budget: &mut Budget) -> Result<Self, JsonError> {
        let mut out = Vec::with_capacity(elements.iter().map(|element| element.len() + 2).sum());
        out.push(b'[');
        for element in elements {
            text::begin_child(&mut out, &[]);
            out.extend_from_slice(&Self::parse(element, budget)?.0);
        }
        out.push(b']');
        Ok(Self(out))
    }

    /// The text.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The value that it spells.
    #[must_use]
    pub fn as_value(&self) -> JsonValue<'_> {
        JsonValue::Text(&self.0)
    }
}

/// Writes what the parser finds.
struct Writer {
    out: Vec<u8>,
    /// Where the names of the open objects are.
    names: SmallVec<[Range<usize>; 32]>,
}

impl Writer {
    /// Ends a container, each of whose children was followed by a comma.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn repeats_name(&self, first: usize) -> bool {
        let (names, name) = (&self.names[first..], |range: &Range<usize>| &self.out[range.clone()]);
        if names.len() > FEW_MEMBERS {
            return names.iter().map(name).collect::<foldhash::HashSet<_>>().len() < names.len();
        }
        // Names of one object tend to differ at their ends, which saves most calls of `memcmp`.
        let is_same = |one: &Range<usize>, other: &Range<usize>| {
            one.len() == other.len() && self.out[one.end - 2] == self.out[other.end - 2] && name(one) == name(other)
        };
        names.iter().enumerate().any(|(at, one)| names[..at].iter().any(|other| is_same(one, other)))
    }

    /// Writes the object that begins at `start` again, with each name once.
    #[cold]
    fn drop_repeated_names(&mut self, start: usize) {
        let object = self.out.split_off(start);
        let (mut members, mut places) = (Vec::new(), foldhash::HashMap::default());
        for member in Children::of(&object) {
            match places.entry(member.0) {
                Entry::Occupied(place) => members[*place.get()] = member,
                Entry::Vacant(place) => {
                    place.insert(members.len());
                    members.push(member);
                }
            }
        }
        self.out.push(b'{');
        for (name, value) in members {
            text::begin_child(&mut self.out, name);
            self.out.extend_from_slice(value);
        }
        self.out.push(b'}');
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(&mut *self)?;
        // A double may get longer, as 1e15 does.
        if self.out.len() > COLLECTION_BYTES_MAX { Err(Error::custom(JsonError::TooLarge)) } else { Ok(()) }
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.out.extend_from_slice(b"null");
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.out.extend_from_slice(if value { b"true" } else { b"false" });
        Ok(())
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        Ok(())
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        Number::Double(number).write(&mut self.out);
        Ok(())
    }

    /// The parser lends a string only if it has no escapes, and so needs none.
    fn visit_borrowed_str<E>(self, string: &'de str) -> Result<(), E> {
        self.out.push(b'"');
        self.out.extend_from_slice(string.as_bytes());
        self.out.push(b'"');
        Ok(())
    }

    fn visit_str<E>(self, string: &str) -> Result<(), E> {
        text::write_string(&mut self.out, string);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.out.push(b'[');
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.out.push(b',');
        }
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let (start, first_name) = (self.out.len(), self.names.len());
        self.out.push(b'{');
        while let (name_at, Some(())) = (self.out.len(), members.next_key_seed(&mut *self)?) {
            self.names.push(name_at..self.out.len());
            self.out.push(b':');
            members.next_value_seed(&mut *self)?;
            self.out.push(b',');
        }
        self.close(b'}');
        if self.repeats_name(first_name) {
            self.drop_repeated_names(start);
        }
        self.names.truncate(first_name);
        Ok(())
    }
}
