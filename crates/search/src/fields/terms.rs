//! The words or tags of a field, each with the documents that have it.

use std::collections::BTreeMap;
use std::ops::Bound;

use foldhash::HashMap;
use roaring::RoaringBitmap;
use smallvec::SmallVec;

use crate::error::Result;
use crate::ids::DocumentId;
use crate::work::Work;

/// A term with more documents gets a bitmap. Most terms have very few, and a bitmap takes over a hundred bytes.
const LISTED_MAX: usize = 32;
/// About what a term takes beside its text, a document of a term, and a frequency.
const TERM_BYTES: usize = 96;
const DOCUMENT_BYTES: usize = 3;
const FREQUENCY_BYTES: usize = 12;
/// The steps for a look at one term, and for one of its documents.
const TERM_STEPS: usize = 100;
const DOCUMENT_STEPS: usize = 5;

/// Which terms a query asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// The terms that so many edits of a character make of a word.
    Fuzzy(String, usize),
}

impl Pattern {
    /// The pattern of a text that may have a star before it, and one behind it.
    pub(crate) fn with_stars(text: Vec<u8>, before: bool, behind: bool) -> Self {
        match (before, behind) {
            // Every term begins and ends with the empty text.
            _ if text.is_empty() => Self::Exact(text),
            (false, false) => Self::Exact(text),
            (false, true) => Self::Prefix(text),
            (true, false) => Self::Suffix(text),
            (true, true) => Self::Infix(text),
        }
    }

    pub(crate) fn matches(&self, term: &[u8], work: &mut Work<'_>) -> Result<bool> {
        work.spend(TERM_STEPS + term.len())?;
        Ok(match self {
            Self::Exact(text) => term == text,
            Self::Prefix(text) => term.starts_with(text),
            Self::Suffix(text) => term.ends_with(text),
            // The steps are those of the term, so a far longer pattern must not be looked at.
            Self::Infix(text) => text.len() <= term.len() && memchr::memmem::find(term, text).is_some(),
            Self::Fuzzy(word, edits) if word.len() > size_of::<char>() * (term.len() + edits) => false,
            Self::Fuzzy(word, edits) => {
                let term = String::from_utf8_lossy(term);
                term.chars().count().abs_diff(word.chars().count()) <= *edits && {
                    work.spend(4 * term.len() * word.len())?;
                    strsim::levenshtein(word, &term) <= *edits
                }
            }
        })
    }
}

/// The documents that have a term.
#[derive(Clone)]
pub(crate) struct Posting {
    documents: Documents,
    /// How often they have it, if more than once. Most terms have no such documents, so the table is boxed.
    frequencies: Option<Box<HashMap<DocumentId, u32>>>,
}

#[derive(Clone)]
enum Documents {
    /// They are sorted.
    Listed(SmallVec<[DocumentId; 4]>),
    Many(RoaringBitmap),
}

impl Posting {
    /// Those of its documents that are `within` a set.
    pub(crate) fn among(&self, within: &RoaringBitmap, work: &mut Work<'_>) -> Result<RoaringBitmap> {
        Ok(match &self.documents {
            Documents::Listed(ids) => {
                work.spend(TERM_STEPS * ids.len())?;
                ids.iter().filter(|&&id| within.contains(id)).collect()
            }
            Documents::Many(ids) => {
                work.spend_each(ids.len().min(within.len()), DOCUMENT_STEPS)?;
                ids & within
            }
        })
    }

    /// How often one of its documents has the term.
    pub(crate) fn frequency(&self, id: DocumentId) -> u32 {
        self.frequencies.as_ref().and_then(|frequencies| frequencies.get(&id)).copied().unwrap_or(1)
    }
}

impl Documents {
    /// Returns whether the document is new.
    fn insert(&mut self, id: DocumentId) -> bool {
        match self {
            Self::Many(ids) => ids.insert(id),
            Self::Listed(ids) => {
                let Err(position) = ids.binary_search(&id) else { return false };
                ids.insert(position, id);
                if ids.len() > LISTED_MAX {
                    *self = Self::Many(ids.iter().collect());
                }
                true
            }
        }
    }

    /// Returns whether the document was there.
    fn remove(&mut self, id: DocumentId) -> bool {
        match self {
            Self::Many(ids) => ids.remove(id),
            Self::Listed(ids) => ids.binary_search(&id).map(|position| ids.remove(position)).is_ok(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Many(ids) => ids.is_empty(),
            Self::Listed(ids) => ids.is_empty(),
        }
    }
}

/// The terms of a field.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    postings: BTreeMap<Box<[u8]>, Posting>,
    bytes: usize,
}

impl Terms {
    /// Counts one occurrence of a term in a document. Returns whether no document had the term before.
    pub(super) fn insert(&mut self, term: &[u8], id: DocumentId) -> bool {
        let Some(posting) = self.postings.get_mut(term) else {
            let documents = Documents::Listed(SmallVec::from_slice(&[id]));
            self.postings.insert(term.into(), Posting { documents, frequencies: None });
            self.bytes += TERM_BYTES + term.len() + DOCUMENT_BYTES;
            return true;
        };
        if posting.documents.insert(id) {
            self.bytes += DOCUMENT_BYTES;
        } else {
            let frequency = posting.frequencies.get_or_insert_default().entry(id).or_insert_with(|| {
                self.bytes += FREQUENCY_BYTES;
                1
            });
            *frequency += 1;
        }
        false
    }

    /// Removes one occurrence of a term in a document. Returns whether no document has the term any more.
    pub(super) fn remove(&mut self, term: &[u8], id: DocumentId) -> bool {
        let Some(posting) = self.postings.get_mut(term) else { return false };
        if let Some(frequencies) = &mut posting.frequencies
            && let Some(frequency) = frequencies.get_mut(&id)
        {
            *frequency -= 1;
            if *frequency == 1 {
                frequencies.remove(&id);
                self.bytes -= FREQUENCY_BYTES;
            }
        } else if posting.documents.remove(id) {
            self.bytes -= DOCUMENT_BYTES;
        }
        let is_last = posting.documents.is_empty();
        if is_last {
            self.postings.remove(term);
            self.bytes -= TERM_BYTES + term.len();
        }
        is_last
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &Posting)> {
        self.postings.iter().map(|(term, posting)| (&**term, posting))
    }

    pub(super) fn get(&self, term: &[u8]) -> Option<&Posting> {
        self.postings.get(term)
    }

    /// The postings of the terms that match. Only an exact term and a prefix are found without a look at all terms.
    pub(crate) fn matching(&self, pattern: &Pattern, work: &mut Work<'_>) -> Result<Vec<&Posting>> {
        let prefix: &[u8] = match pattern {
            Pattern::Exact(term) => return work.spend(TERM_STEPS).map(|()| self.get(term).into_iter().collect()),
            Pattern::Prefix(prefix) => prefix,
            Pattern::Suffix(_) | Pattern::Infix(_) | Pattern::Fuzzy(..) => &[],
        };
        let mut found = Vec::new();
        let from_prefix = self.postings.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        for (term, posting) in from_prefix.take_while(|(term, _)| term.starts_with(prefix)) {
            if pattern.matches(term, work)? {
                found.push(posting);
            }
        }
        Ok(found)
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes
    }
}
