//! The position in the text of a query, and the small pieces that all its parts consist of.

use std::fmt::Display;

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::memory::job::{self, Use};

use crate::definition::{Definition, Field};
use crate::error::{Result, invalid, quoted, syntax_error};
use crate::words::{Language, is_in_word, take_until, take_word};

/// These bound the recursion of the parser and of matching, and the memory of a query.
pub(crate) const DEPTH_MAX: usize = 127;
const QUERY_BYTES_MAX: usize = 4 << 20;
const PARSED_BYTES_MAX: usize = 64 << 20;

/// What the meaning of a query depends on.
#[derive(Clone, Copy)]
pub(crate) struct Settings<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) parameters: &'a HashMap<&'a [u8], &'a Bytes>,
    pub(crate) dialect: usize,
    /// The language of its stems; `None` if words are taken as they are.
    pub(crate) language: Option<Language>,
}

pub(super) struct Parser<'a> {
    pub(super) settings: Settings<'a>,
    text: &'a [u8],
    /// What is not parsed yet.
    pub(super) rest: &'a [u8],
    parsed_bytes: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a [u8], settings: Settings<'a>) -> Result<Self> {
        if text.len() > QUERY_BYTES_MAX {
            return invalid(format_args!("A query may have {QUERY_BYTES_MAX} bytes"));
        }
        Ok(Self { settings, text, rest: text, parsed_bytes: 0 })
    }

    /// The error for a problem at the present position.
    pub(super) fn fail<T>(&self, problem: impl Display) -> Result<T> {
        self.fail_at(self.rest, problem)
    }

    /// The error for a problem at the position where this was left.
    pub(super) fn fail_at<T>(&self, rest: &[u8], problem: impl Display) -> Result<T> {
        syntax_error(self.text, self.text.len() - rest.trim_ascii_start().len(), problem)
    }

    /// Counts the memory of a part. A short query can name a long parameter, or all fields, many times.
    pub(super) fn count_memory(&mut self, bytes: usize) -> Result<()> {
        self.parsed_bytes += bytes + size_of::<super::Condition>();
        job::reserve(Use::Building, self.parsed_bytes.min(PARSED_BYTES_MAX))?;
        if self.parsed_bytes > PARSED_BYTES_MAX { self.fail("the query has too many parts") } else { Ok(()) }
    }

    /// The next byte that is no space.
    pub(super) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Takes these bytes if they come next, in upper or lower case.
    pub(super) fn take(&mut self, token: &str) -> bool {
        self.peek();
        self.take_adjacent(token)
    }

    /// The same, if no space comes before them.
    pub(super) fn take_adjacent(&mut self, token: &str) -> bool {
        let is_next = self.rest.get(..token.len()).is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        is_next && self.rest.split_off(..token.len()).is_some()
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<()> {
        if self.take(token) { Ok(()) } else { self.fail(format_args!("expected `{token}`")) }
    }

    /// A word, which may have backslashes.
    pub(super) fn word(&mut self, what: &str) -> Result<Vec<u8>> {
        match self.peek().is_some_and(is_in_word) {
            true => Ok(take_word(&mut self.rest).into_owned()),
            false => self.fail(format_args!("expected {what}")),
        }
    }

    /// The text between the quotes that come next, with its backslashes. `None` if no quote comes, or it is not closed.
    pub(super) fn quotation(&mut self) -> Option<&'a [u8]> {
        let quote = self.peek().filter(|byte| b"\"'".contains(byte))?;
        let (inside, mut rest) = (&self.rest[1..], &self.rest[1..]);
        take_until(&mut rest, |byte| byte == quote);
        self.rest = rest.get(1..)?;
        Some(&inside[..inside.len() - rest.len()])
    }

    /// The value of the parameter that comes next, if one does.
    pub(super) fn parameter(&mut self) -> Result<Option<&'a Bytes>> {
        let start = self.rest;
        if !self.take("$") {
            return Ok(None);
        }
        let name = self.word("the name of a parameter")?;
        match self.settings.parameters.get(&name[..]) {
            Some(&value) => self.count_memory(value.len()).map(|()| Some(value)),
            None => self.fail_at(start, format_args!("No such parameter {}", quoted(&name))),
        }
    }

    /// A parameter, or the text up to a space or a closing bracket.
    pub(super) fn value(&mut self, what: &str) -> Result<Bytes> {
        if let Some(value) = self.parameter()? {
            return Ok(value.clone());
        }
        match take_until(&mut self.rest, |byte| byte.is_ascii_whitespace() || b",;)]}".contains(&byte)) {
            text if text.is_empty() => self.fail(format_args!("expected {what}")),
            text => Ok(text.into_owned().into()),
        }
    }

    /// A [value](Self::value) as `parse` reads it.
    pub(super) fn parsed<T>(&mut self, what: &str, parse: impl FnOnce(&[u8]) -> Option<T>) -> Result<T> {
        let start = self.rest;
        parse(&self.value(what)?).map_or_else(|| self.fail_at(start, format_args!("expected {what}")), Ok)
    }

    /// The field whose name comes next, and its position in the schema.
    pub(super) fn field(&mut self) -> Result<(usize, &'a Field)> {
        let (start, definition) = (self.rest, self.settings.definition);
        let name = self.word("the name of a field")?;
        match definition.position_of(&name) {
            Some(position) => Ok((position, &definition.fields[position])),
            None => self.fail_at(start, format_args!("Unknown field {}", quoted(&name))),
        }
    }
}
