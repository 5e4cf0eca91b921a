//! Reads the fields of a record: a hash or a JSON document.

use std::borrow::Cow;

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::util::earth::Point;
use ringkv_base::value::json::{self, Budget, JsonError, JsonType, JsonValue, Path};
use ringkv_base::value::{Hash, Kind};
use ringkv_store::StoredRecord;
use smallvec::{SmallVec, smallvec};

use super::arguments::parse_number;
use super::cell::Cell;
use super::definition::{Field, FieldKind};
use super::vector::VectorOptions;

/// A record, as it is at some time.
pub(super) enum Document<'a> {
    Hash(Hash<'a>),
    Json(json::Document<'a>),
}

/// What a document has in a field of the schema. Only a JSON document can have several values there.
#[derive(PartialEq, Debug)]
pub(super) enum Values<'a> {
    Texts(SmallVec<[Cow<'a, [u8]>; 1]>),
    Numbers(SmallVec<[f64; 1]>),
    Places(SmallVec<[Point; 1]>),
    /// The elements of one vector after the other, little-endian.
    Vector(Cow<'a, [u8]>),
}

/// What is made of the values that a path selects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// The text of the first.
    First,
    /// The same, but a number is one, unless it would lose digits before its point.
    Typed,
    /// The text of an array of all.
    All,
}

/// What is wrong with a field. The document is not indexed then.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("is no number")]
    Number,
    #[error("is no longitude and latitude with a comma between them")]
    Place,
    #[error("is no vector of the type and the dimensions of the schema")]
    Vector,
    #[error("has a JSON type that does not fit the schema")]
    JsonType,
    #[error("has a path that takes too much work")]
    Path,
}

impl From<JsonError> for Fault {
    fn from(_: JsonError) -> Self {
        Self::Path
    }
}

impl<'a> Document<'a> {
    /// Opens a hash or a JSON document, without the fields that have expired at `now`.
    pub(super) fn open(record: &'a StoredRecord, now: UnixMs) -> Self {
        let value = record.value().expect("an index has no tombstones");
        let opened = match value.kind() {
            Kind::Json => json::Document::open(value).map(Self::Json),
            _ => Hash::open(Some(value)).map(|hash| Self::Hash(hash.at(now))),
        };
        opened.expect("an index has only records of its kind")
    }

    /// About the size of its fields.
    pub(super) fn byte_len(&self) -> usize {
        match self {
            Self::Hash(hash) => hash.byte_len(),
            Self::Json(document) => document.byte_len(),
        }
    }

    /// When the next of its fields expires.
    pub(super) fn next_expiry(&self) -> Option<UnixMs> {
        if let Self::Hash(hash) = self { hash.next_expiry() } else { None }
    }

    /// The values of a field; `None` if it is missing.
    pub(super) fn values(&self, field: &Field) -> Result<Option<Values<'_>>, Fault> {
        match (self, &field.path) {
            (Self::Json(document), Some(path)) => json_values(document, path, &field.kind),
            _ => self.hash_field(&field.identifier).map(|text| hash_values(text, &field.kind)).transpose(),
        }
    }

    pub(super) fn hash_field(&self, name: &[u8]) -> Option<&[u8]> {
        if let Self::Hash(hash) = self { hash.get(name) } else { None }
    }

    /// What a path selects.
    pub(super) fn selected(&self, path: &Path, form: Form) -> Result<Option<Cell>, JsonError> {
        const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
        let Self::Json(document) = self else { return Ok(None) };
        let budget = &mut Budget::of_job();
        budget.allow_for(document.byte_len());
        if form == Form::All {
            return Ok(Some(path.array_text(document.root(), usize::MAX, budget)?)
                .filter(|array| array != b"[]")
                .map(|array| Cell::Text(array.into())));
        }
        let Some(first) = path.first(document.root(), budget)? else { return Ok(None) };
        if form == Form::Typed
            && let Some(number) = first.number().map(json::Number::to_f64)
            && number.abs() < EXACT_MAX
        {
            return Ok(Some(Cell::Number(number)));
        }
        let text = match first.json_type() {
            JsonType::Null => None,
            JsonType::Boolean => Some(vec![b'0' + u8::from(first.is_true())]),
            JsonType::String => Some(first.string(budget)?.into_owned()),
            _ => Some(first.text(budget)?.into_owned()),
        };
        Ok(text.map(|text| Cell::Text(text.into())))
    }

    /// All fields of a hash, or a JSON document under the name `$`. If that `shows_all`, it is in an array.
    pub(super) fn content(&self, shows_all: bool) -> Result<Vec<(Bytes, Bytes)>, JsonError> {
        match self {
            Self::Hash(hash) => {
                let fields = hash.iter().filter(|(name, _)| !hash.has_expired(name));
                Ok(fields.map(|(name, value)| (Bytes::copy_from_slice(name), Bytes::copy_from_slice(value))).collect())
            }
            Self::Json(document) => {
                let mut text = Vec::with_capacity(document.byte_len());
                text.extend(shows_all.then_some(b'['));
                document.root().write(&mut text, &mut budget_for(document))?;
                text.extend(shows_all.then_some(b']'));
                Ok(vec![(Bytes::from_static(b"$"), text.into())])
            }
        }
    }
}

fn budget_for(document: &json::Document<'_>) -> Budget {
    let mut budget = Budget::default();
    budget.allow_for(document.byte_len());
    budget
}

fn hash_values<'a>(text: &'a [u8], kind: &FieldKind) -> Result<Values<'a>, Fault> {
    Ok(match kind {
        FieldKind::Text { .. } | FieldKind::Tag { .. } => Values::Texts(smallvec![text.into()]),
        FieldKind::Numeric => Values::Numbers(smallvec![parse_number(text).ok_or(Fault::Number)?]),
        FieldKind::Geo => Values::Places(smallvec![parse_place(text)?]),
        FieldKind::Vector(options) if text.len() == options.byte_len() => Values::Vector(text.into()),
        FieldKind::Vector(_) => return Err(Fault::Vector),
    })
}

fn json_values<'a>(
    document: &'a json::Document<'_>,
    path: &Path,
    kind: &FieldKind,
) -> Result<Option<Values<'a>>, Fault> {
    let budget = &mut budget_for(document);
    let matches = path.select(document.root(), budget)?;
    let is_present = |value: &JsonValue<'_>| value.json_type() != JsonType::Null;
    let found: SmallVec<[JsonValue<'a>; 1]> = matches.iter().map(|found| found.value).filter(is_present).collect();
    if found.is_empty() {
        return Ok(None);
    }
    let elements = found.iter().flat_map(|&value| {
        let array = (value.json_type() == JsonType::Array).then_some(value);
        let single = array.is_none().then_some(value);
        array.into_iter().flat_map(|array| array.children_from(0).map(|(_, element)| element)).chain(single)
    });
    let elements = elements.filter(is_present);
    let mut text_of = |value: JsonValue<'a>| match value.json_type() {
        JsonType::String => Ok(value.string(budget)?),
        JsonType::Boolean if matches!(kind, FieldKind::Tag { .. }) => Ok(value.text(budget)?),
        _ => Err(Fault::JsonType),
    };
    let number_of = |value: JsonValue<'_>| value.number().map(json::Number::to_f64).ok_or(Fault::Number);
    Ok(Some(match kind {
        FieldKind::Text { .. } | FieldKind::Tag { .. } => {
            Values::Texts(elements.map(text_of).collect::<Result<_, _>>()?)
        }
        FieldKind::Numeric => Values::Numbers(elements.map(number_of).collect::<Result<_, _>>()?),
        FieldKind::Geo => {
            Values::Places(elements.map(|value| parse_place(&text_of(value)?)).collect::<Result<_, _>>()?)
        }
        FieldKind::Vector(options) => Values::Vector(json_vector(&found, options).ok_or(Fault::Vector)?.into()),
    }))
}

fn json_vector(found: &[JsonValue<'_>], options: &VectorOptions) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(options.byte_len());
    for array in found {
        let end = bytes.len() + options.byte_len();
        for (_, element) in array.children_from(0).take(options.dimensions + 1) {
            options.element.write(element.number()?.to_f64(), &mut bytes)?;
        }
        (array.json_type() == JsonType::Array && bytes.len() == end).then_some(())?;
    }
    Some(bytes)
}

pub(super) fn parse_place(text: &[u8]) -> Result<Point, Fault> {
    let text = text.trim_ascii();
    let place = || {
        let (longitude, latitude) = text.split_at(memchr::memchr(b',', text).or_else(|| memchr::memchr(b' ', text))?);
        Point::new(parse_number(longitude)?, parse_number(&latitude[1..])?)
    };
    place().ok_or(Fault::Place)
}
