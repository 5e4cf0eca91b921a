//! Reads the words of a command one after the other.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use bytes::Bytes;

use super::error::{Result, invalid, not_offered, quoted};

/// No keyword is longer.
const KEYWORD_BYTES_MAX: usize = 32;

/// The words that are left.
#[derive(Clone, Copy)]
pub(super) struct Arguments<'a>(pub(super) &'a [Bytes]);

impl<'a> Arguments<'a> {
    pub(super) fn next(&mut self) -> Option<&'a Bytes> {
        self.0.split_off_first()
    }

    /// Takes the next word if it is this keyword.
    pub(super) fn take(&mut self, keyword: &str) -> bool {
        self.0.first().is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes())) && self.next().is_some()
    }

    /// The value of an option.
    pub(super) fn value(&mut self, option: &str) -> Result<&'a Bytes> {
        self.next().map_or_else(|| invalid(format_args!("Bad arguments for {option}: a value is missing")), Ok)
    }

    /// The value of an option as `parse` reads it. The error says `what` it should be.
    pub(super) fn parsed<T>(
        &mut self,
        option: &str,
        what: impl Display,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T> {
        let word = self.value(option)?;
        parse(word)
            .map_or_else(|| invalid(format_args!("Bad arguments for {option}: {} is no {what}", quoted(word))), Ok)
    }

    /// The value of an option that takes a whole number.
    pub(super) fn count(&mut self, option: &str, range: RangeInclusive<usize>) -> Result<usize> {
        let (least, most) = (*range.start(), *range.end());
        self.parsed(option, format_args!("whole number from {least} to {most}"), move |word| {
            parse(word).filter(|count| range.contains(count))
        })
    }

    /// The value of an option that takes a number from 0 to `most`.
    pub(super) fn amount(&mut self, option: &str, most: f64) -> Result<f64> {
        self.parsed(option, format_args!("number from 0 to {most}"), |word| {
            parse(word).filter(|amount| (0.0..=most).contains(amount))
        })
    }

    /// The words of an option that begins with their number.
    pub(super) fn list(&mut self, option: &str) -> Result<Self> {
        let count = self.count(option, 0..=self.0.len().saturating_sub(1))?;
        Ok(Self(self.0.split_off(..count).expect("so many words are left")))
    }
}

/// A word in upper case, to be compared with keywords.
pub(super) fn keyword(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(KEYWORD_BYTES_MAX)]).to_ascii_uppercase()
}

pub(super) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// A number, which may be infinite.
pub(super) fn parse_number(word: &[u8]) -> Option<f64> {
    parse(word.trim_ascii()).filter(|number: &f64| !number.is_nan())
}

/// The error for a word that is no option here. Those in `left_out` are options in Redis.
pub(super) fn unknown<T>(word: &[u8], left_out: &[&str]) -> Result<T> {
    match keyword(word) {
        option if left_out.contains(&&*option) => not_offered(option),
        _ => invalid(format_args!("Unknown argument {}", quoted(word))),
    }
}
