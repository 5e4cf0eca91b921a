//! The numbers of a document: integers of 64 bits, which stay exact, and doubles.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use serde_json::ser::{CompactFormatter, Formatter};

use super::JsonError;

const INTEGERS: RangeInclusive<i128> = i64::MIN as i128..=u64::MAX as i128;

/// A number. The text of a double always has a fraction or an exponent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    /// An integer that 64 bits can hold, with a sign or without.
    Integer(i128),
    /// A finite double.
    Double(f64),
}

impl Number {
    /// The number that canonical text spells, if it is one.
    pub(super) fn of(text: &[u8]) -> Option<Self> {
        text.first().filter(|first| first.is_ascii_digit() || **first == b'-')?;
        let text = str::from_utf8(text).ok()?;
        text.parse().map(Self::Integer).or_else(|_| text.parse().map(Self::Double)).ok()
    }

    /// Appends its text.
    #[expect(clippy::missing_panics_doc, reason = "writing to a vector cannot fail")]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Integer(number) => out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()),
            Self::Double(number) => CompactFormatter.write_f64(out, number).expect("a vector takes all bytes"),
        }
    }

    /// The sum, which is an integer if both numbers are.
    ///
    /// # Errors
    /// If it overflows.
    pub fn checked_add(self, other: Self) -> Result<Self, JsonError> {
        self.combine(other, i128::checked_add, |one, other| one + other)
    }

    /// The product, which is an integer if both numbers are.
    ///
    /// # Errors
    /// If it overflows.
    pub fn checked_mul(self, other: Self) -> Result<Self, JsonError> {
        self.combine(other, i128::checked_mul, |one, other| one * other)
    }

    fn combine(
        self,
        other: Self,
        integers: fn(i128, i128) -> Option<i128>,
        doubles: fn(f64, f64) -> f64,
    ) -> Result<Self, JsonError> {
        let result = match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => {
                integers(one, other).filter(|result| INTEGERS.contains(result)).map(Self::Integer)
            }
            _ => Some(doubles(self.to_f64(), other.to_f64())).filter(|result| result.is_finite()).map(Self::Double),
        };
        result.ok_or(JsonError::Overflow)
    }

    /// The nearest double.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "that is its purpose")]
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Integer(number) => number as f64,
            Self::Double(number) => number,
        }
    }

    /// The exact order of two numbers, whatever their types are.
    #[expect(clippy::cast_possible_truncation, reason = "the integer parts only decide between equal doubles")]
    pub(super) fn compare(self, other: Self) -> Ordering {
        let whole = |number| match number {
            Self::Integer(number) => number,
            Self::Double(number) => number as i128,
        };
        self.to_f64().partial_cmp(&other.to_f64()).unwrap_or(Ordering::Equal).then(whole(self).cmp(&whole(other)))
    }
}
