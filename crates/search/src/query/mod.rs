//! Queries: what they say, and how their text is parsed. Parameters are put in as data, and are never parsed as a query.

mod brackets;
mod conditions;
pub(super) mod filters;
mod parser;
mod text;

use std::ops::RangeInclusive;

use bytes::Bytes;

pub(super) use self::parser::{DEPTH_MAX, Settings};
use ringkv_base::util::earth::Point;

use super::error::Result;
use super::fields::terms::Pattern;
use super::vector::Nearest;

/// A parsed query. Fields are known by their positions in the schema.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) condition: Condition,
    /// The vectors whose distances the query asks for.
    pub(super) vectors: Vec<WantedVector>,
    /// If only the nearest of the matching documents are wanted: to which of the vectors, and how many.
    pub(super) nearest: Option<(usize, Nearest)>,
}

/// What a document has to meet.
#[derive(Debug)]
pub(super) enum Condition {
    /// Every document meets it if the list is empty.
    And(Vec<Self>),
    /// As `And`, and the words of its parts stand close together.
    Close(Vec<Self>, Proximity),
    /// No document meets it if the list is empty.
    Or(Vec<Self>),
    Not(Box<Self>),
    /// Every document meets it, but those that meet the inner one have higher scores.
    Optional(Box<Self>),
    Words(Words),
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    Range {
        field: usize,
        range: RangeInclusive<f64>,
    },
    Radius {
        field: usize,
        center: Point,
        meters: f64,
    },
    Missing {
        field: usize,
    },
    /// Its vector is within a distance of one of the query's.
    Near {
        vector: usize,
        distance: f64,
    },
}

/// How close words have to stand. The default asks for nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Proximity {
    /// How many other words may stand among them, in all.
    pub(super) slop: Option<usize>,
    pub(super) is_ordered: bool,
}

/// Something to be found in text.
#[derive(Debug)]
pub(super) struct Words {
    pub(super) fields: Vec<usize>,
    pub(super) wanted: WantedWords,
    /// The factor of its share in the score.
    pub(super) weight: f64,
    /// Stop words alone have no share, since counting their documents would mean reading all.
    pub(super) is_scored: bool,
}

#[derive(Debug)]
pub(super) enum WantedWords {
    /// A word, or any other with this stem.
    Word {
        word: Vec<u8>,
        stem: Option<Vec<u8>>,
    },
    Pattern(Pattern),
    /// Words in a row. The stop words of a text count only if these have one. No document has a phrase without words.
    Phrase(Vec<Vec<u8>>),
}

#[derive(Debug)]
pub(super) struct WantedVector {
    pub(super) field: usize,
    pub(super) bytes: Bytes,
    /// The name under which rows have their distances from it, if they do.
    pub(super) name: Option<Bytes>,
}

impl Query {
    pub(super) fn parse(text: &[u8], settings: Settings<'_>) -> Result<Self> {
        conditions::parse(parser::Parser::new(text, settings)?)
    }

    /// The query that finds all documents.
    pub(super) fn all() -> Self {
        Self { condition: Condition::And(Vec::new()), vectors: Vec::new(), nearest: None }
    }

    /// Adds conditions that each document has to meet, too.
    pub(super) fn restrict(&mut self, mut conditions: Vec<Condition>) {
        if !conditions.is_empty() {
            conditions.push(std::mem::replace(&mut self.condition, Condition::And(Vec::new())));
            self.condition = Condition::And(conditions);
        }
    }
}

impl Condition {
    /// A range in which each document that meets it has a number of `field`.
    pub(super) fn required_range(&self, field: usize) -> Option<&RangeInclusive<f64>> {
        if let Self::And(conditions) = self {
            return conditions.iter().find_map(|condition| condition.required_range(field));
        }
        let Self::Range { field: own, range } = self else { return None };
        (*own == field).then_some(range)
    }

    /// The words that count toward scores, in the order of the query.
    pub(super) fn scored_words<'a>(&'a self, found: &mut Vec<&'a Words>) {
        match self {
            Self::And(conditions) | Self::Close(conditions, _) | Self::Or(conditions) => {
                for one in conditions {
                    one.scored_words(found);
                }
            }
            Self::Optional(condition) => condition.scored_words(found),
            Self::Words(words) if words.is_scored => found.push(words),
            _ => {}
        }
    }

    /// Whether it names only the first so many fields of the schema, apart from vectors.
    pub(super) fn keeps_to(&self, fields: usize) -> bool {
        match self {
            Self::And(conditions) | Self::Close(conditions, _) | Self::Or(conditions) => {
                conditions.iter().all(|one| one.keeps_to(fields))
            }
            Self::Not(condition) | Self::Optional(condition) => condition.keeps_to(fields),
            Self::Words(words) => words.fields.iter().all(|&field| field < fields),
            Self::Tags { field, .. }
            | Self::Range { field, .. }
            | Self::Radius { field, .. }
            | Self::Missing { field } => *field < fields,
            Self::Near { .. } => true,
        }
    }

    /// Whether each document that meets it does so by words in certain places.
    pub(super) fn has_places(&self) -> bool {
        match self {
            Self::And(parts) | Self::Close(parts, _) => parts.iter().any(Self::has_places),
            Self::Or(parts) => !parts.is_empty() && parts.iter().all(Self::has_places),
            Self::Words(Words { wanted: WantedWords::Word { word, .. }, .. }) => !word.is_empty(),
            Self::Words(_) => true,
            _ => false,
        }
    }

    /// Requires all words that have to occur together to be so close, unless they have a proximity of their own.
    pub(super) fn require_proximity(&mut self, proximity: Proximity) {
        match self {
            _ if proximity == Proximity::default() => {}
            Self::And(nested) => {
                let mut parts = Vec::new();
                while let Some(part) = nested.pop() {
                    if let Self::And(inner) = part {
                        nested.extend(inner);
                    } else {
                        parts.push(part);
                    }
                }
                parts.reverse();
                for part in &mut parts {
                    part.require_proximity(proximity);
                }
                let has_several = parts.iter().filter(|part| part.has_places()).count() > 1;
                *self = if has_several { Self::Close(parts, proximity) } else { Self::And(parts) };
            }
            Self::Or(parts) => parts.iter_mut().for_each(|part| part.require_proximity(proximity)),
            Self::Not(inner) | Self::Optional(inner) => inner.require_proximity(proximity),
            _ => {}
        }
    }

    /// Multiplies the weights of its words.
    fn weigh(&mut self, factor: f64) {
        match self {
            Self::And(conditions) | Self::Close(conditions, _) | Self::Or(conditions) => {
                for one in conditions {
                    one.weigh(factor);
                }
            }
            Self::Optional(condition) => condition.weigh(factor),
            Self::Words(words) => words.weight = (words.weight * factor).min(super::definition::WEIGHT_MAX),
            _ => {}
        }
    }
}
