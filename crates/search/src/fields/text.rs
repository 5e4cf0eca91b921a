//! The words of a text field.
//!
//! Only words have postings. A stem leads to its words, so a word is stemmed once, however many documents have it.

use std::borrow::Cow;

use foldhash::HashMap;
use smallvec::SmallVec;

use super::terms::{Posting, Terms};
use super::{MayGrow, TERMS_PER_CHECK};
use crate::definition::{Definition, Field, Flags};
use crate::ids::DocumentId;

/// About what it takes to find a word by its stem, beside the two texts.
const FORM_BYTES: usize = 80;

type Forms = SmallVec<[Box<[u8]>; 1]>;

#[derive(Clone, Default)]
pub(crate) struct Text {
    pub(crate) words: Terms,
    /// The words that differ from their stem.
    forms: HashMap<Vec<u8>, Forms>,
    form_bytes: usize,
}

impl Text {
    /// Adds the texts of a document, and returns how many words they have.
    pub(super) fn insert(
        &mut self,
        schema: (&Definition, &Field),
        id: DocumentId,
        texts: &[Cow<'_, [u8]>],
        may_grow: MayGrow<'_>,
    ) -> u32 {
        let before = self.memory();
        let mut count = 0_u32;
        for word in words_in(schema, texts) {
            count += 1;
            if count.is_multiple_of(TERMS_PER_CHECK) && !may_grow(self.memory() - before) {
                break;
            }
            if self.words.insert(&word, id)
                && let Some(stem) = other_stem(schema, &word)
            {
                self.form_bytes += FORM_BYTES + word.len() + stem.len();
                self.forms.entry(stem).or_default().push(word.into());
            }
        }
        count
    }

    /// Removes the texts that were added for a document, and returns how many words they have.
    pub(super) fn remove(&mut self, schema: (&Definition, &Field), id: DocumentId, texts: &[Cow<'_, [u8]>]) -> u32 {
        let mut count = 0;
        for word in words_in(schema, texts) {
            count += 1;
            if self.words.remove(&word, id)
                && let Some(stem) = other_stem(schema, &word)
                && let Some(forms) = self.forms.get_mut(&stem)
            {
                self.form_bytes -= FORM_BYTES + word.len() + stem.len();
                forms.retain(|form| **form != *word);
                if forms.is_empty() {
                    self.forms.remove(&stem);
                }
            }
        }
        count
    }

    /// The postings of a word, and of the other words that have this stem.
    pub(crate) fn forms_of(&self, word: &[u8], stem: Option<&[u8]>) -> Vec<&Posting> {
        let forms = stem.and_then(|stem| self.forms.get(stem)).into_iter().flatten().map(|form| &**form);
        let others = forms.chain(stem).filter(|&other| other != word);
        others.chain([word]).filter_map(|word| self.words.get(word)).collect()
    }

    pub(super) fn memory(&self) -> usize {
        self.words.memory() + self.form_bytes
    }
}

/// The words of these texts. With INDEXEMPTY, an empty text has the empty word.
fn words_in<'a>(
    (definition, field): (&'a Definition, &'a Field),
    texts: &'a [Cow<'a, [u8]>],
) -> impl Iterator<Item = Cow<'a, [u8]>> {
    texts.iter().flat_map(|text| {
        let empty = (text.is_empty() && field.has(Flags::INDEXEMPTY)).then(Cow::default);
        definition.stop_words.split(text).chain(empty)
    })
}

/// The stem of a word, if the field has stems and it is not the word itself.
fn other_stem((definition, field): (&Definition, &Field), word: &[u8]) -> Option<Vec<u8>> {
    (!field.has(Flags::NOSTEM)).then(|| definition.language.stem(word)).filter(|stem| stem != word)
}
