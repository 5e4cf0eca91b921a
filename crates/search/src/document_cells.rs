//! Reads the value of a column from a document.

use ringkv_base::value::json::JsonError;

use super::cell::Cell;
use super::columns::Source;
use super::definition::Definition;
use super::document::{Document, Form};
use super::error::{Result, SearchError};
use super::words::lower_case;
use super::work::{OPENING_STEPS, Work};

/// The value of a column, if that is read from the document and is there.
pub(super) fn document_cell(
    definition: &Definition,
    document: &Document<'_>,
    source: &Source,
    form: Form,
    work: &mut Work<'_>,
) -> Result<Option<Cell>> {
    let (name, path) = match source {
        Source::Field(field) | Source::LowerCase(field) | Source::Number(field) => {
            (&definition.fields[*field].identifier[..], definition.fields[*field].path.as_ref())
        }
        Source::HashField(name) => (&name[..], None),
        Source::Path(path) => (&[][..], Some(path)),
        _ => return Ok(None),
    };
    work.spend(OPENING_STEPS + path.map_or(0, |_| document.byte_len()))?;
    let cell = match path {
        Some(path) => document.selected(path, form).map_err(|error| unreadable(&error))?,
        None => document.hash_field(name).map(Cell::text),
    };
    work.spend(cell.as_ref().map_or(0, Cell::byte_len))?;
    Ok(match (source, cell) {
        (Source::LowerCase(_), Some(Cell::Text(text))) => Some(Cell::text(&lower_case(&text))),
        (_, cell) => cell,
    })
}

pub(super) fn unreadable(error: &JsonError) -> SearchError {
    SearchError::Invalid(format!("A field cannot be returned: {error}"))
}
