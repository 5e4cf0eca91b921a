//! The columns that a request wants of each document, and where their values come from.

use bytes::Bytes;
use ringkv_base::value::Kind;
use ringkv_base::value::json::Path;

use super::definition::{Definition, FieldKind, parse_path};
use super::error::{Result, invalid};
use super::query::Query;

/// The bound of the columns of a request, and of its steps.
pub(super) const COLUMNS_MAX: usize = 1024;

/// The name of the column with the score.
pub(super) const SCORE: &str = "__score";

/// Where the value of a column comes from.
#[derive(Debug)]
pub(super) enum Source {
    /// The text of a field of the schema.
    Field(usize),
    /// The same in lower case, for sorting.
    LowerCase(usize),
    /// The number in a numeric field.
    Number(usize),
    /// A field of a hash.
    HashField(Bytes),
    /// A place in a JSON document.
    Path(Path),
    Key,
    Score,
    /// The distance from one of the query's vectors.
    Distance(usize),
    /// The document has none. A step of an aggregation may set it.
    Nothing,
}

/// The columns of a request.
#[derive(Debug, Default)]
pub(super) struct Columns {
    pub(super) names: Vec<Bytes>,
    pub(super) sources: Vec<Source>,
    /// For each, whether a step of an aggregation reads it. It then has a JSON value with its type, and not as a reply shows it.
    pub(super) are_read: Vec<bool>,
    /// Whether all fields of a document are wanted, too.
    pub(super) wants_content: bool,
}

impl Columns {
    /// Adds a column unless one has this name, and returns its position.
    pub(super) fn add(&mut self, name: &Bytes, source: Source) -> Result<usize> {
        let position = position_or_add(&mut self.names, name)?;
        if position == self.sources.len() {
            self.sources.push(source);
            self.are_read.push(false);
        }
        Ok(position)
    }

    /// Adds the distances that the query has named.
    pub(super) fn add_distances(&mut self, query: &Query) -> Result<()> {
        for (position, vector) in query.vectors.iter().enumerate() {
            vector.name.as_ref().map(|name| self.add(name, Source::Distance(position))).transpose()?;
        }
        Ok(())
    }
}

/// The position of a name, which is added if it is new.
pub(super) fn position_or_add(names: &mut Vec<Bytes>, name: &Bytes) -> Result<usize> {
    let position = names.iter().position(|known| known == name).unwrap_or(names.len());
    if position == COLUMNS_MAX {
        return invalid(format_args!("A request may have {COLUMNS_MAX} columns"));
    } else if position == names.len() {
        names.push(name.clone());
    }
    Ok(position)
}

/// What the names in a request can stand for.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub(super) definition: &'a Definition,
    pub(super) query: &'a Query,
    /// Whether the score can be loaded.
    pub(super) has_score: bool,
}

impl Names<'_> {
    /// The distance, the field of the schema, or the key that has this name.
    pub(super) fn known(self, name: &[u8]) -> Option<Source> {
        if self.has_score && name == SCORE.as_bytes() {
            return Some(Source::Score);
        }
        let distance = self.query.vectors.iter().position(|vector| vector.name.as_deref() == Some(name));
        let key = || (name == b"__key").then_some(Source::Key);
        distance.map(Source::Distance).or_else(|| self.definition.position_of(name).map(Source::Field)).or_else(key)
    }

    /// The same, or else the field of a hash or the path that the name is.
    pub(super) fn any(self, name: &Bytes) -> Result<Source> {
        Ok(match self.known(name) {
            Some(source) => source,
            None if self.definition.kind == Kind::Hash => Source::HashField(name.clone()),
            None if name.starts_with(b"$") => Source::Path(parse_path(name)?),
            None => Source::Nothing,
        })
    }

    /// A numeric field as a number, and not as the text that the document has.
    pub(super) fn typed(self, source: Source) -> Source {
        match source {
            Source::Field(field) if matches!(self.definition.fields[field].kind, FieldKind::Numeric) => {
                Source::Number(field)
            }
            source => source,
        }
    }
}

/// The name of a property without its `@`.
pub(super) fn property(word: &Bytes) -> Bytes {
    word.slice(usize::from(word.starts_with(b"@"))..)
}
