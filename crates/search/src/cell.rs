//! The values in rows: how they compare, and their text.

use std::cmp::Ordering;

use bytes::Bytes;

use super::arguments::parse_number;

/// A value in a row.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Cell {
    /// No value, as for a field that the document lacks.
    #[default]
    Missing,
    /// A numeric field, or a computed number such as a score.
    Number(f64),
    /// A string, which need not be UTF-8.
    Text(Bytes),
    /// Several values, such as the result of `TOLIST` or `split`.
    List(Vec<Self>),
}

impl Cell {
    pub(super) fn text(text: &[u8]) -> Self {
        Self::Text(Bytes::copy_from_slice(text))
    }

    /// The number that it is, or that its text spells.
    pub(super) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Text(text) => parse_number(text),
            Self::Missing | Self::List(_) => None,
        }
    }

    /// Its text, or that of its number.
    pub(crate) fn to_text(&self) -> Option<Bytes> {
        match self {
            Self::Number(number) => Some(number_text(*number).into()),
            Self::Text(text) => Some(text.clone()),
            Self::Missing | Self::List(_) => None,
        }
    }

    /// The order of sorted rows: numbers, texts, lists. A missing value is last in both directions.
    pub(super) fn order(&self, other: &Self, is_descending: bool) -> Ordering {
        let rank = |cell: &Self| match cell {
            Self::Number(_) => 0,
            Self::Text(_) => 1,
            Self::List(_) => 2,
            Self::Missing => 3,
        };
        let ascending = match (self, other) {
            (Self::Number(one), Self::Number(other)) => (one + 0.0).total_cmp(&(other + 0.0)),
            (Self::Text(one), Self::Text(other)) => one.cmp(other),
            _ => return rank(self).cmp(&rank(other)),
        };
        if is_descending { ascending.reverse() } else { ascending }
    }

    /// Appends bytes that only equal cells share.
    pub(super) fn write_identity(&self, out: &mut Vec<u8>) {
        match self {
            Self::Missing => out.push(0),
            Self::Number(number) => {
                out.push(1);
                out.extend((number + 0.0).to_be_bytes());
            }
            Self::Text(text) => {
                out.push(2);
                out.extend(text.len().to_be_bytes());
                out.extend_from_slice(text);
            }
            Self::List(cells) => {
                out.push(3);
                out.extend(cells.len().to_be_bytes());
                for cell in cells {
                    cell.write_identity(out);
                }
            }
        }
    }

    /// About its memory, and its size in a reply.
    pub(super) fn byte_len(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Missing | Self::Number(_) => 0,
                Self::Text(text) => text.len(),
                Self::List(cells) => cells.iter().map(Self::byte_len).sum(),
            }
    }
}

impl From<Option<f64>> for Cell {
    fn from(number: Option<f64>) -> Self {
        number.map_or(Self::Missing, Self::Number)
    }
}

/// A whole number with all its digits, and any other with twelve, as in Redis.
#[must_use]
pub fn number_text(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    } else if number.fract() == 0.0 && number.abs() < 1e19 {
        return format!("{:.0}", number + 0.0);
    }
    let rounded: f64 = format!("{number:.11e}").parse().unwrap_or(number);
    if (1e-4..1e19).contains(&rounded.abs()) { rounded.to_string() } else { format!("{rounded:e}") }
}
