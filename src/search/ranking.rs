//! The scores of documents by their words: Okapi BM25 (Robertson and Zaragoza, "The Probabilistic Relevance Framework", 2009).
//!
//! A score depends on how common each word is in the whole index. The [`Statistics`] of several shards add up, so that it is
//! the same on any number of nodes. All forms of a word, all words of a pattern, and a phrase count as one term each.

use roaring::RoaringBitmap;

use super::definition::FieldKind;
use super::error::Result;
use super::ids::DocumentId;
use super::matching::Matcher;
use super::query::Words;

/// How soon further occurrences of a term count less, and how much the length of a document matters.
const K1: f64 = 1.2;
const B: f64 = 0.75;
/// The steps for the share of a term in a score.
const SCORE_STEPS: usize = 4;

/// What scores need to know of all documents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) documents: u64,
    pub(crate) words: u64,
    /// For each term of the query, how many documents have it.
    pub(crate) holders: Vec<u64>,
}

impl Statistics {
    /// The statistics of these terms in a set of documents that have so many `words`.
    pub(super) fn of(
        matcher: &mut Matcher<'_, '_>,
        terms: &[&Words],
        (scope, words): (&RoaringBitmap, u64),
    ) -> Result<Self> {
        let holders = terms.iter().map(|term| matcher.count_holders(term, scope)).collect::<Result<_>>()?;
        Ok(Self { documents: scope.len(), words, holders })
    }

    /// Adds those of other shards.
    pub(crate) fn add(&mut self, other: &Self) {
        self.documents += other.documents;
        self.words += other.words;
        self.holders.resize(self.holders.len().max(other.holders.len()), 0);
        self.holders.iter_mut().zip(&other.holders).for_each(|(sum, holders)| *sum += holders);
    }

    /// The scores of some documents, given as a set and in order.
    #[expect(clippy::cast_precision_loss, reason = "counts of documents are far below 2^52")]
    pub(super) fn scores(
        &self,
        matcher: &mut Matcher<'_, '_>,
        terms: &[&Words],
        (set, ids): (&RoaringBitmap, &[DocumentId]),
    ) -> Result<Vec<f64>> {
        let index = matcher.index;
        let mean_length = self.words.max(1) as f64 / self.documents.max(1) as f64;
        let (mut scores, mut frequencies) = (vec![0.0; ids.len()], vec![0.0; ids.len()]);
        for (term, &holders) in terms.iter().zip(&self.holders) {
            for &field in &term.fields {
                let FieldKind::Text { weight } = index.definition.fields[field].kind else { continue };
                matcher.count_words((field, &term.wanted), set, |id, count| {
                    frequencies[ids.partition_point(|&other| other < id)] += weight * f64::from(count);
                })?;
            }
            matcher.work.spend(SCORE_STEPS * ids.len())?;
            let rarity = ((self.documents.saturating_sub(holders) as f64 + 0.5) / (holders as f64 + 0.5)).ln_1p();
            let factor = index.definition.score * term.weight * rarity * (K1 + 1.0);
            for ((score, frequency), &id) in scores.iter_mut().zip(&mut frequencies).zip(ids) {
                if *frequency > 0.0 {
                    let length = f64::from(index.entry(id).length) / mean_length;
                    *score += factor * *frequency / (*frequency + K1 * (1.0 - B + B * length));
                    *frequency = 0.0;
                }
            }
        }
        Ok(scores)
    }
}
