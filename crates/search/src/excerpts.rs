//! HIGHLIGHT and SUMMARIZE: marks the words of the query in the texts of a row, and shortens these to the fragments around them.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;

use super::arguments::Arguments;
use super::cell::Cell;
use super::columns::{Columns, Source};
use super::definition::{Definition, FieldKind};
use super::error::Result;
use super::query::Words;
use super::rows::{ROWS_MAX, Row, RowBytes};
use super::tokens::{Token, Tokens};
use super::work::Work;

/// What a request wants done to texts. Fields are known by their positions in the schema.
#[derive(Debug, Default)]
pub(super) struct Excerpts {
    /// The fields that FIELDS has named. Without RETURN, a row has only these.
    pub(super) named: Vec<usize>,
    highlighted: Vec<usize>,
    /// What stands before a word of the query, and what behind it.
    tags: [Bytes; 2],
    summarized: Vec<usize>,
    fragment_count: usize,
    fragment_words: usize,
    separator: Bytes,
}

impl Excerpts {
    /// `[FIELDS count name...] [TAGS open close]`
    pub(super) fn parse_highlight(&mut self, definition: &Definition, arguments: &mut Arguments<'_>) -> Result<()> {
        self.highlighted = self.parse_fields(definition, arguments)?;
        self.tags = match arguments.take("TAGS") {
            true => [arguments.value("TAGS")?.clone(), arguments.value("TAGS")?.clone()],
            false => ["<b>".into(), "</b>".into()],
        };
        Ok(())
    }

    /// `[FIELDS count name...] [FRAGS count] [LEN words] [SEPARATOR text]`
    pub(super) fn parse_summary(&mut self, definition: &Definition, arguments: &mut Arguments<'_>) -> Result<()> {
        self.summarized = self.parse_fields(definition, arguments)?;
        (self.fragment_count, self.fragment_words, self.separator) = (3, 20, "... ".into());
        loop {
            if arguments.take("FRAGS") {
                self.fragment_count = arguments.count("FRAGS", 1..=ROWS_MAX)?;
            } else if arguments.take("LEN") {
                self.fragment_words = arguments.count("LEN", 1..=ROWS_MAX)?;
            } else if arguments.take("SEPARATOR") {
                self.separator = arguments.value("SEPARATOR")?.clone();
            } else {
                return Ok(());
            }
        }
    }

    /// The TEXT fields that FIELDS names, or else all.
    fn parse_fields(&mut self, definition: &Definition, arguments: &mut Arguments<'_>) -> Result<Vec<usize>> {
        if !arguments.take("FIELDS") {
            let is_text = |&field: &usize| matches!(definition.fields[field].kind, FieldKind::Text { .. });
            return Ok((0..definition.fields.len()).filter(is_text).collect());
        }
        let mut fields = Vec::new();
        for name in arguments.list("FIELDS")?.0 {
            let field = definition.position_of_kind(name, "TEXT")?;
            if !fields.contains(&field) {
                fields.push(field);
            }
        }
        self.named.extend(&fields);
        Ok(fields)
    }

    /// The fields that it changes. One may come twice.
    pub(super) fn fields(&self) -> impl Iterator<Item = usize> {
        self.highlighted.iter().chain(&self.summarized).copied()
    }

    /// Changes the texts of a row that these terms have found.
    pub(super) fn apply(
        &self,
        (definition, columns, terms): (&Definition, &Columns, &[&Words]),
        row: &mut Row,
        bytes: &mut RowBytes,
        work: &mut Work<'_>,
    ) -> Result<()> {
        let field_of = |name: &Bytes| self.fields().find(|&field| definition.fields[field].identifier == name);
        work.spend((row.cells.len() + row.content.len()) * self.fields().count())?;
        let cells = row.cells.iter_mut().zip(&columns.sources).filter_map(|pair| match pair {
            (Cell::Text(text), Source::Field(field)) => Some((self.fields().find(|known| known == field)?, text)),
            (Cell::Text(text), Source::HashField(name)) => Some((field_of(name)?, text)),
            _ => None,
        });
        for (field, text) in
            cells.chain(row.content.iter_mut().filter_map(|(name, text)| Some((field_of(name)?, text))))
        {
            let texts = [(field, text[..].into())];
            let tokens = Tokens::new(definition, &texts, work)?;
            let mut hits = vec![false; tokens.all.len()];
            for term in terms {
                for found in tokens.occurrences(term, work)? {
                    hits[found].fill(true);
                }
            }
            let marks = self.tags[0].len() + self.tags[1].len() + self.separator.len();
            let added = marks.saturating_mul(1 + count_of(&hits));
            work.spend(added)?;
            bytes.add(added)?;
            *text = self.rewrite(field, text, &tokens.all, &hits).into();
        }
        Ok(())
    }

    fn rewrite(&self, field: usize, text: &[u8], tokens: &[Token<'_>], hits: &[bool]) -> Vec<u8> {
        let is_summarized = self.summarized.contains(&field) && !tokens.is_empty();
        let is_highlighted = self.highlighted.contains(&field);
        let mut out = Vec::new();
        let mut write = |words: Range<usize>, Range { mut start, end }, behind: &[u8]| {
            // A separator may be a line break, so a summary has no others.
            let plain = |span: Range<usize>| {
                text[span].iter().map(|&byte| if is_summarized && byte.is_ascii_whitespace() { b' ' } else { byte })
            };
            for span in words.filter(|&word| is_highlighted && hits[word]).map(|word| &tokens[word].span) {
                out.extend(plain(start..span.start));
                out.extend([&self.tags[0], &text[span.clone()], &self.tags[1]].into_iter().flatten());
                start = span.end;
            }
            out.extend(plain(start..end));
            out.extend_from_slice(behind);
        };
        if is_summarized {
            for words in self.fragments(hits) {
                write(words.clone(), tokens[words.start].span.start..tokens[words.end - 1].span.end, &self.separator);
            }
        } else {
            write(0..tokens.len(), 0..text.len(), b"");
        }
        out
    }

    /// The ranges of words with the most hits, in the order of the text. Without hits, it is the beginning.
    fn fragments(&self, hits: &[bool]) -> Vec<Range<usize>> {
        let (mut all, mut end) = (Vec::new(), 0);
        while let Some(distance) = hits[end..].iter().position(|&is_hit| is_hit).or((end == 0).then_some(0)) {
            let start = end + distance.saturating_sub((self.fragment_words - 1) / 2);
            end = hits.len().min(start + self.fragment_words);
            all.push(start..end);
        }
        all.sort_by_cached_key(|words| Reverse(count_of(&hits[words.clone()])));
        all.truncate(self.fragment_count);
        all.sort_unstable_by_key(|words| words.start);
        all
    }
}

fn count_of(hits: &[bool]) -> usize {
    hits.iter().filter(|&&is_hit| is_hit).count()
}
