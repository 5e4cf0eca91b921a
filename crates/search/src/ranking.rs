//! The scores of documents by their words. The default is Okapi BM25 (Robertson and Zaragoza, "The Probabilistic Relevance Framework", 2009).
//!
//! A score depends on how common each word is in the whole index. The [`Statistics`] of several shards add up, so that it is
//! the same on any number of nodes. All forms of a word, all words of a pattern, and a phrase count as one term each.

use std::ops::Range;

use foldhash::HashMap;
use roaring::RoaringBitmap;

use super::arguments::keyword;
use super::definition::{Definition, FieldKind};
use super::error::{Result, not_offered, quoted};
use super::ids::DocumentId;
use super::matching::Matcher;
use super::query::{Condition, Words};
use super::tokens::Tokens;
use super::work::Work;

/// The steps for the share of a term in a score.
const SCORE_STEPS: usize = 4;

/// The parameters of BM25.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bm25 {
    /// How soon further occurrences of a term count less.
    pub(super) k1: f64,
    /// How much the length of a document matters, from 0 to 1.
    pub(super) b: f64,
}

impl Default for Bm25 {
    fn default() -> Self {
        Self { k1: 1.2, b: 0.75 }
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) enum Scorer {
    #[default]
    Bm25,
    /// As a share of the best score of all matches.
    Bm25Normalized,
    /// The hyperbolic tangent of the score divided by this.
    Bm25Tanh(f64),
    /// Frequencies are shares of that of the document's most frequent word.
    TfIdf,
    /// They are shares of its length.
    TfIdfByLength,
    /// The sum of the frequencies, and of alternatives the highest.
    DisMax,
    /// The factor of the index alone.
    DocumentScore,
}

impl Scorer {
    pub(super) fn parse(name: &[u8], tanh_factor: f64) -> Result<Self> {
        Ok(match &*keyword(name) {
            "BM25" | "BM25STD" => Self::Bm25,
            "BM25STD.NORM" => Self::Bm25Normalized,
            "BM25STD.TANH" => Self::Bm25Tanh(tanh_factor),
            "TFIDF" => Self::TfIdf,
            "TFIDF.DOCNORM" => Self::TfIdfByLength,
            "DISMAX" => Self::DisMax,
            "DOCSCORE" => Self::DocumentScore,
            _ => return not_offered(format_args!("the scorer {}", quoted(name))),
        })
    }
}

/// What scores need to know of all documents.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Statistics {
    /// How many documents are indexed.
    pub documents: u64,
    /// The total length of their texts, in words.
    pub words: u64,
    /// For each term of the query, how many documents have it.
    pub holders: Vec<u64>,
    /// The best score by BM25, if the scorer needs that.
    pub best: Option<f64>,
}

impl Statistics {
    /// The statistics of these terms in a set of documents that have so many `words`.
    pub(super) fn of(
        matcher: &mut Matcher<'_, '_>,
        terms: &[&Words],
        (scope, words): (&RoaringBitmap, u64),
    ) -> Result<Self> {
        let holders = terms.iter().map(|term| matcher.count_holders(term, scope)).collect::<Result<_>>()?;
        Ok(Self { documents: scope.len(), words, holders, best: None })
    }

    /// Adds those of other shards.
    pub fn add(&mut self, other: &Self) {
        self.documents += other.documents;
        self.words += other.words;
        self.holders.resize(self.holders.len().max(other.holders.len()), 0);
        self.holders.iter_mut().zip(&other.holders).for_each(|(sum, holders)| *sum += holders);
    }

    /// The scores of some documents that meet a condition with these terms.
    pub(super) fn scores(
        &self,
        matcher: &mut Matcher<'_, '_>,
        (scorer, bm25, condition, terms): (Scorer, Bm25, &Condition, &[&Words]),
        set: &RoaringBitmap,
    ) -> Result<Vec<f64>> {
        if let Scorer::TfIdf | Scorer::TfIdfByLength | Scorer::DisMax = scorer {
            let definition = &matcher.index.definition;
            let score = |tokens: &Tokens<'_>, work: &mut Work<'_>| match scorer {
                Scorer::DisMax => dis_max((definition, tokens), condition, work),
                _ => self.tf_idf((definition, tokens), scorer, terms, work),
            };
            return set.iter().map(|id| matcher.with_tokens(id, score)).collect();
        }
        let scale = |score: f64| match scorer {
            Scorer::Bm25Tanh(factor) => (score / factor).tanh(),
            // A better document may have been written since the best one was found.
            Scorer::Bm25Normalized if score > 0.0 => self.best.map_or(score, |best| score / best.max(score)),
            _ => score,
        };
        Ok(self.bm25(matcher, (bm25, terms), (set, &Vec::from_iter(set)))?.into_iter().map(scale).collect())
    }

    /// It is divided by the root of the squared distances between each term and the one before.
    #[expect(clippy::cast_precision_loss, reason = "counts of documents and words are far below 2^52")]
    fn tf_idf(&self, text: Text<'_>, scorer: Scorer, terms: &[&Words], work: &mut Work<'_>) -> Result<f64> {
        let (definition, tokens) = text;
        let (mut sum, mut squares, mut before) = (0.0, 0.0, Vec::<usize>::new());
        for (term, &holders) in terms.iter().zip(&self.holders) {
            let found = tokens.occurrences(term, work)?;
            if found.is_empty() {
                continue;
            }
            sum += term.weight * frequency(text, &found) * (1.0 + self.documents as f64 / holders.max(1) as f64).log2();
            let positions: Vec<usize> = found.iter().map(|found| tokens.positions(found).start).collect();
            let distance = |&position: &usize| {
                let last_before = before.partition_point(|&other| other < position).saturating_sub(1);
                before[last_before..].iter().take(2).map(|other| other.abs_diff(position)).min()
            };
            squares += (positions.iter().filter_map(distance).min().unwrap_or(0) as f64).powi(2);
            before = positions;
        }
        let (mut frequencies, mut whole) = (HashMap::<&[u8], f64>::default(), f64::MIN_POSITIVE);
        for token in tokens.all.iter().filter(|token| !token.is_stop_word) {
            // For the length, all words count as one.
            let frequency = frequencies.entry(if scorer == Scorer::TfIdf { &token.word } else { &[] }).or_default();
            *frequency += weight_of(definition, token.field);
            whole = whole.max(*frequency);
        }
        Ok(definition.score * sum / whole / f64::max(squares, 1.0).sqrt())
    }

    /// The documents are given as a set and in order.
    #[expect(clippy::cast_precision_loss, reason = "counts of documents are far below 2^52")]
    fn bm25(
        &self,
        matcher: &mut Matcher<'_, '_>,
        (Bm25 { k1, b }, terms): (Bm25, &[&Words]),
        (set, ids): (&RoaringBitmap, &[DocumentId]),
    ) -> Result<Vec<f64>> {
        let index = matcher.index;
        let mean_length = self.words.max(1) as f64 / self.documents.max(1) as f64;
        let (mut scores, mut frequencies) = (vec![0.0; ids.len()], vec![0.0; ids.len()]);
        for (term, &holders) in terms.iter().zip(&self.holders) {
            for &field in &term.fields {
                let weight = weight_of(&index.definition, field);
                matcher.count_words((field, &term.wanted), set, |id, count| {
                    frequencies[ids.partition_point(|&other| other < id)] += weight * f64::from(count);
                })?;
            }
            matcher.work.spend(SCORE_STEPS * ids.len())?;
            let rarity = ((self.documents.saturating_sub(holders) as f64 + 0.5) / (holders as f64 + 0.5)).ln_1p();
            let factor = index.definition.score * term.weight * rarity * (k1 + 1.0);
            for ((score, frequency), &id) in scores.iter_mut().zip(&mut frequencies).zip(ids) {
                if *frequency > 0.0 {
                    let length = f64::from(index.entry(id).length) / mean_length;
                    *score += factor * *frequency / (*frequency + k1 * (1.0 - b + b * length));
                    *frequency = 0.0;
                }
            }
        }
        Ok(scores)
    }
}

/// The words of a document of an index.
type Text<'a> = (&'a Definition, &'a Tokens<'a>);

fn weight_of(definition: &Definition, field: usize) -> f64 {
    if let FieldKind::Text { weight } = definition.fields[field].kind { weight } else { 0.0 }
}

/// The number of these occurrences, each with the weight of its field.
fn frequency((definition, tokens): Text<'_>, found: &[Range<usize>]) -> f64 {
    found.iter().fold(0.0, |sum, found| sum + weight_of(definition, tokens.all[found.start].field))
}

fn dis_max(text: Text<'_>, condition: &Condition, work: &mut Work<'_>) -> Result<f64> {
    match condition {
        Condition::And(parts) | Condition::Close(parts, _) => {
            parts.iter().try_fold(0.0, |sum, part| Ok(sum + dis_max(text, part, work)?))
        }
        Condition::Or(parts) => parts.iter().try_fold(0.0, |best, part| Ok(dis_max(text, part, work)?.max(best))),
        Condition::Optional(inner) => dis_max(text, inner, work),
        Condition::Words(term) => Ok(term.weight * frequency(text, &text.1.occurrences(term, work)?)),
        _ => work.spend(SCORE_STEPS).map(|()| 0.0),
    }
}
