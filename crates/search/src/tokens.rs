//! Where a document has the words of a query. The index keeps no positions, so they are found in its texts.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;

use super::definition::{Definition, FieldKind, Flags};
use super::document::{Document, Values};
use super::error::Result;
use super::query::{Condition, Proximity, WantedWords, Words};
use super::rows::reserve_for_one_row;
use super::words::words_with_spans;
use super::work::Work;

/// So many positions lie between two texts of one field, as in Redis.
const TEXT_GAP: usize = 100;
/// The steps for a byte of text, for a look at one token, and for its stem.
const BYTE_STEPS: usize = 20;
const TOKEN_STEPS: usize = 10;
const STEM_STEPS: usize = 300;
/// About what a token takes, with its stem and the room that its list has left.
const TOKEN_BYTES: usize = 3 * size_of::<Token<'_>>();

/// A word in a text.
pub(super) struct Token<'a> {
    pub(super) word: Cow<'a, [u8]>,
    stem: OnceCell<Vec<u8>>,
    pub(super) field: usize,
    /// The bytes of its text that it takes.
    pub(super) span: Range<usize>,
    /// How many words of the document come before it, without stop words.
    position: usize,
    pub(super) is_stop_word: bool,
}

/// The words of some texts, in order.
pub(super) struct Tokens<'a> {
    definition: &'a Definition,
    pub(super) all: Vec<Token<'a>>,
}

/// Where a document meets a condition, as ranges of positions in the order of their starts.
type Places = Vec<Range<usize>>;

impl<'a> Tokens<'a> {
    /// The tokens of these texts, each of which is in a field.
    pub(super) fn new(
        definition: &'a Definition,
        texts: &'a [(usize, Cow<'_, [u8]>)],
        work: &mut Work<'_>,
    ) -> Result<Self> {
        let (mut all, mut position) = (Vec::<Token<'_>>::new(), 0);
        for &(field, ref text) in texts {
            work.spend(BYTE_STEPS * text.len())?;
            if all.last().is_some_and(|last| last.field == field) {
                position += TEXT_GAP;
            }
            for (word, span) in words_with_spans(text) {
                if all.len() == all.capacity() {
                    reserve_for_one_row(all.len() * TOKEN_BYTES + text.len())?;
                }
                let is_stop_word = definition.stop_words.contains(&word);
                all.push(Token { word, stem: OnceCell::new(), field, span, position, is_stop_word });
                position += usize::from(!is_stop_word);
            }
        }
        Ok(Self { definition, all })
    }

    /// The ranges of tokens that are these words.
    pub(super) fn occurrences(&self, words: &Words, work: &mut Work<'_>) -> Result<Vec<Range<usize>>> {
        let mut found = Vec::new();
        work.spend(TOKEN_STEPS * (1 + self.all.len()))?;
        for (first, token) in
            self.all.iter().enumerate().filter(|(_, token)| words.fields.binary_search(&token.field).is_ok())
        {
            let end = match &words.wanted {
                WantedWords::Phrase(phrase) => self.end_of_phrase(first, phrase, work)?,
                _ if token.is_stop_word => None,
                WantedWords::Pattern(pattern) => pattern.matches(&token.word, work)?.then_some(first + 1),
                WantedWords::Word { word, stem } => {
                    (*token.word == **word || self.has_stem(token, stem.as_deref(), work)?).then_some(first + 1)
                }
            };
            found.extend(end.map(|end| first..end));
        }
        Ok(found)
    }

    fn has_stem(&self, token: &Token<'_>, stem: Option<&[u8]>, work: &mut Work<'_>) -> Result<bool> {
        let Some(stem) = stem.filter(|_| !self.definition.fields[token.field].has(Flags::NOSTEM)) else {
            return Ok(false);
        };
        if token.stem.get().is_none() {
            work.spend(STEM_STEPS)?;
        }
        Ok(*token.word == *stem || token.stem.get_or_init(|| self.definition.language.stem(&token.word)) == stem)
    }

    /// The token behind a phrase that begins with this one, if it does.
    fn end_of_phrase(&self, first: usize, phrase: &[Vec<u8>], work: &mut Work<'_>) -> Result<Option<usize>> {
        let start = &self.all[first];
        if phrase.first().is_none_or(|word| **word != *start.word) {
            return Ok(None);
        }
        work.spend(TOKEN_STEPS * phrase.len())?;
        let has_stop_words = phrase.iter().any(|word| self.definition.stop_words.contains(word));
        let mut tokens =
            self.all[first..].iter().zip(first + 1..).filter(|(token, _)| has_stop_words || !token.is_stop_word);
        Ok(phrase.iter().zip(start.position..).try_fold(first, |_, (word, position)| {
            let (token, end) = tokens.next()?;
            (*token.word == **word && token.field == start.field && token.position <= position).then_some(end)
        }))
    }

    /// The positions that a range of tokens takes.
    pub(super) fn positions(&self, tokens: &Range<usize>) -> Range<usize> {
        self.all[tokens.start].position..self.all[tokens.end - 1].position + 1
    }

    /// The places of a condition that [has any](Condition::has_places). The caller holds so many others.
    pub(super) fn places(&self, condition: &Condition, mut held: usize, work: &mut Work<'_>) -> Result<Places> {
        let (parts, proximity) = match condition {
            Condition::Words(words) => {
                return Ok(self.occurrences(words, work)?.iter().map(|tokens| self.positions(tokens)).collect());
            }
            Condition::And(parts) => (parts, Some(Proximity::default())),
            Condition::Close(parts, proximity) => (parts, Some(*proximity)),
            Condition::Or(parts) => (parts, None),
            _ => unreachable!("it has no places"),
        };
        let mut lists = Vec::new();
        for part in parts.iter().filter(|part| part.has_places()) {
            let list = self.places(part, held, work)?;
            held += list.len();
            reserve_for_one_row(self.all.len() * TOKEN_BYTES + 3 * held * size_of::<Range<usize>>())?;
            lists.push(list);
        }
        let mut all = lists.concat();
        all.sort_unstable_by_key(|place| (place.start, place.end));
        all.dedup();
        let Some(proximity) = proximity else { return Ok(all) };
        let mut found = Vec::new();
        for first in if proximity.is_ordered { &lists[0] } else { &all } {
            work.spend(TOKEN_STEPS * lists.len())?;
            found.extend(window_from(first.start, &lists, proximity));
        }
        Ok(found)
    }
}

/// The shortest range from a position on that has a place of each list, if these are close enough.
fn window_from(start: usize, lists: &[Places], Proximity { slop, is_ordered }: Proximity) -> Option<Range<usize>> {
    let (mut end, mut taken) = (start, 0);
    for list in lists {
        let from = if is_ordered { end } else { start };
        let place = list.get(list.partition_point(|place| place.start < from))?;
        (end, taken) = (end.max(place.end), taken + place.len());
    }
    slop.is_none_or(|slop| (end - start).saturating_sub(taken) <= slop).then_some(start..end)
}

/// The indexed texts of a document, each with its field.
pub(super) fn texts_of<'a>(
    definition: &Definition,
    document: &'a Document<'_>,
    work: &mut Work<'_>,
) -> Result<Vec<(usize, Cow<'a, [u8]>)>> {
    let mut found = Vec::new();
    for (position, field) in definition.fields.iter().enumerate() {
        if matches!(field.kind, FieldKind::Text { .. }) && !field.has(Flags::NOINDEX) {
            work.spend(BYTE_STEPS + field.path.as_ref().map_or(0, |_| document.byte_len()))?;
            if let Some(Values::Texts(texts)) = document.values(field).expect("it was indexed") {
                found.extend(texts.into_iter().map(|text| (position, text)));
            }
        }
    }
    Ok(found)
}
