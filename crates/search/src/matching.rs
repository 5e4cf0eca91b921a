//! Finds the documents that meet a condition.
//!
//! Each condition is given the documents that are still in question, so a cheap one spares the others most of their work.

use std::borrow::Cow;
use std::collections::VecDeque;

use roaring::RoaringBitmap;

use super::definition::Flags;
use super::document::Values;
use super::error::Result;
use super::fields::Lookup;
use super::fields::terms::Posting;
use super::fields::text::Text;
use super::ids::{DocumentId, bitmap_of};
use super::index::Index;
use super::query::{Condition, WantedVector, WantedWords, Words};
use super::tokens::{Tokens, texts_of};
use super::words::all_words;
use super::work::{OPENING_STEPS, Work};

/// The steps for an operation on sets, beside one for every so many documents.
const SET_STEPS: usize = 100;
const DOCUMENTS_PER_STEP: u64 = 16;
/// The steps for a byte of a text.
const TEXT_BYTE_STEPS: usize = 10;

pub(super) struct Matcher<'a, 'w> {
    pub(super) index: &'a Index,
    pub(super) vectors: &'a [WantedVector],
    pub(super) work: &'a mut Work<'w>,
}

impl<'a> Matcher<'a, '_> {
    /// The documents `within` a set that meet a condition.
    pub(super) fn find(&mut self, condition: &Condition, within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let lookup = |field: &usize| &self.index.fields[*field].lookup;
        Ok(match condition {
            _ if within.is_empty() => RoaringBitmap::new(),
            Condition::And(conditions) => self.find_all(conditions, within)?,
            Condition::Close(conditions, _) => {
                let mut found = Vec::new();
                for id in self.find_all(conditions, within)? {
                    let is_close =
                        self.with_tokens(id, |tokens, work| Ok(!tokens.places(condition, 0, work)?.is_empty()))?;
                    found.extend(is_close.then_some(id));
                }
                bitmap_of(found)
            }
            Condition::Or(conditions) => {
                let mut found = RoaringBitmap::new();
                for condition in conditions {
                    let more = self.find(condition, within)?;
                    self.add(&mut found, more)?;
                }
                found
            }
            Condition::Not(inner) => self.count_set(within)? - self.find(inner, within)?,
            Condition::Optional(_) => self.count_set(within)?.clone(),
            Condition::Missing { field } => self.count_set(within)? - &self.index.fields[*field].present,
            Condition::Words(words) => self.find_words(words, within)?,
            Condition::Near { vector, distance } => self.find_near(&self.vectors[*vector], *distance, within)?,
            Condition::Tags { field, patterns } if let Lookup::Tags(tags) = lookup(field) => {
                let mut found = RoaringBitmap::new();
                for pattern in patterns {
                    let postings = tags.matching(pattern, self.work)?;
                    self.add_postings(&mut found, &postings, within)?;
                }
                found
            }
            Condition::Range { field, range } if let Lookup::Numbers(numbers) = lookup(field) => {
                numbers.in_range(range, within, self.work)?
            }
            Condition::Radius { field, center, meters } if let Lookup::Places(places) = lookup(field) => {
                places.around(*center, *meters, self.work)? & within
            }
            Condition::Tags { .. } | Condition::Range { .. } | Condition::Radius { .. } => {
                unreachable!("the parser has checked the kind of the field")
            }
        })
    }

    fn find_all(&mut self, conditions: &[Condition], within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let mut left = Cow::Borrowed(within);
        for cost in [Cost::Lookup, Cost::Range, Cost::EachDocument] {
            for condition in conditions.iter().filter(|condition| Cost::of(condition) == cost) {
                left = Cow::Owned(self.find(condition, &left)?);
            }
        }
        self.count_set(&left)?;
        Ok(left.into_owned())
    }

    /// Reads the texts of a document, and calls `act` with their words.
    pub(super) fn with_tokens<T>(
        &mut self,
        id: DocumentId,
        act: impl FnOnce(&Tokens<'_>, &mut Work<'_>) -> Result<T>,
    ) -> Result<T> {
        self.work.spend(OPENING_STEPS)?;
        let (definition, document) = (&self.index.definition, self.index.entry(id).open());
        let texts = texts_of(definition, &document, self.work)?;
        act(&Tokens::new(definition, &texts, self.work)?, self.work)
    }

    /// How many documents of a set have a term. Those with all words of a phrase count for it, so that none has to be read.
    pub(super) fn count_holders(&mut self, words: &Words, within: &RoaringBitmap) -> Result<u64> {
        let WantedWords::Phrase(phrase) = &words.wanted else { return Ok(self.find_words(words, within)?.len()) };
        let mut found = RoaringBitmap::new();
        for &field in &words.fields {
            let more = self.with_all_words(field, phrase, within)?;
            self.add(&mut found, more)?;
        }
        Ok(found.len())
    }

    /// The documents `within` a set that have those of these words which are indexed.
    fn with_all_words(&mut self, field: usize, words: &[Vec<u8>], within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let stop_words = &self.index.definition.stop_words;
        let mut left = Cow::Borrowed(within);
        for word in words.iter().filter(|word| !stop_words.contains(word)) {
            let mut holders = RoaringBitmap::new();
            self.add_postings(&mut holders, &self.text(field).forms_of(word, None), &left)?;
            left = Cow::Owned(holders);
        }
        Ok(left.into_owned())
    }

    fn find_words(&mut self, words: &Words, within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let mut found = RoaringBitmap::new();
        for &field in &words.fields {
            if let WantedWords::Phrase(phrase) = &words.wanted {
                let holders = self.phrase_counts(field, phrase, within)?;
                self.add(&mut found, bitmap_of(holders.into_iter().map(|(id, _)| id).collect()))?;
            } else {
                let postings = self.postings(field, &words.wanted)?;
                self.add_postings(&mut found, &postings, within)?;
            }
        }
        Ok(found)
    }

    /// Tells `visit` how often the documents `within` a set have these words in a field. It may be told of one several times.
    pub(super) fn count_words(
        &mut self,
        (field, wanted): (usize, &WantedWords),
        within: &RoaringBitmap,
        mut visit: impl FnMut(DocumentId, u32),
    ) -> Result<()> {
        if let WantedWords::Phrase(phrase) = wanted {
            self.phrase_counts(field, phrase, within)?.into_iter().for_each(|(id, count)| visit(id, count));
        }
        for posting in self.postings(field, wanted)? {
            let holders = posting.among(within, self.work)?;
            self.work.spend_each(holders.len(), SET_STEPS)?;
            holders.iter().for_each(|id| visit(id, posting.frequency(id)));
        }
        Ok(())
    }

    /// The postings of a word or a pattern. A phrase has none.
    fn postings(&mut self, field: usize, wanted: &WantedWords) -> Result<Vec<&'a Posting>> {
        self.work.spend(SET_STEPS)?;
        match wanted {
            WantedWords::Word { word, stem } => {
                let has_stems = !self.index.definition.fields[field].has(Flags::NOSTEM);
                Ok(self.text(field).forms_of(word, stem.as_deref().filter(|_| has_stems)))
            }
            WantedWords::Pattern(pattern) => self.text(field).words.matching(pattern, self.work),
            WantedWords::Phrase(_) => Ok(Vec::new()),
        }
    }

    /// The documents that have a phrase in a field, and how often. No positions are kept, so it reads those that have all its indexed words.
    fn phrase_counts(
        &mut self,
        field: usize,
        phrase: &[Vec<u8>],
        within: &RoaringBitmap,
    ) -> Result<Vec<(DocumentId, u32)>> {
        let definition = &self.index.definition;
        if phrase.is_empty() || definition.fields[field].has(Flags::NOINDEX) {
            return Ok(Vec::new());
        }
        let is_indexed = |word: &[u8]| !definition.stop_words.contains(word);
        let has_stop_words = !phrase.iter().all(|word| is_indexed(word));
        let mut counts = Vec::new();
        for id in self.with_all_words(field, phrase, within)? {
            self.work.spend(OPENING_STEPS)?;
            let document = self.index.entry(id).open();
            let Ok(Some(Values::Texts(texts))) = document.values(&definition.fields[field]) else { continue };
            let mut count = 0;
            for text in &texts {
                self.work.spend((1 + text.len()) * (TEXT_BYTE_STEPS + phrase.len()))?;
                let mut last_words = VecDeque::with_capacity(phrase.len());
                for word in all_words(text).filter(|word| has_stop_words || is_indexed(word)) {
                    if last_words.len() == phrase.len() {
                        last_words.pop_front();
                    }
                    last_words.push_back(word);
                    count += u32::from(last_words.iter().map(|word| &**word).eq(phrase));
                }
            }
            counts.extend((count > 0).then_some((id, count)));
        }
        Ok(counts)
    }

    fn find_near(&mut self, wanted: &WantedVector, distance: f64, within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let source = self.index.vectors(wanted.field);
        let candidates = within & &self.index.fields[wanted.field].present;
        source.vectors.within(&source, (&wanted.bytes, &candidates), distance, self.work).map(bitmap_of)
    }

    fn text(&self, field: usize) -> &'a Text {
        let Lookup::Text(text) = &self.index.fields[field].lookup else {
            unreachable!("the parser has checked the kind")
        };
        text
    }

    fn add_postings(&mut self, found: &mut RoaringBitmap, postings: &[&Posting], within: &RoaringBitmap) -> Result<()> {
        for posting in postings {
            let more = posting.among(within, self.work)?;
            self.add(found, more)?;
        }
        Ok(())
    }

    fn add(&mut self, found: &mut RoaringBitmap, more: RoaringBitmap) -> Result<()> {
        /// So few are quicker to insert than to merge.
        const FEW: u64 = 32;
        self.count_set(&more)?;
        if !found.is_empty() && more.len() <= FEW {
            found.extend(more);
        } else {
            self.count_set(found)?;
            *found |= more;
        }
        Ok(())
    }

    /// Counts the work of an operation on a set.
    fn count_set<'s>(&mut self, set: &'s RoaringBitmap) -> Result<&'s RoaringBitmap> {
        self.work.spend(SET_STEPS)?;
        self.work.spend_each(set.len() / DOCUMENTS_PER_STEP, 1).map(|()| set)
    }
}

/// How the work of a condition grows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cost {
    Lookup,
    Range,
    EachDocument,
}

impl Cost {
    fn of(condition: &Condition) -> Self {
        match condition {
            Condition::Close(..)
            | Condition::Near { .. }
            | Condition::Words(Words { wanted: WantedWords::Phrase(_), .. }) => Self::EachDocument,
            Condition::Tags { .. } | Condition::Words(_) | Condition::Missing { .. } => Self::Lookup,
            _ => Self::Range,
        }
    }
}
