//! Arguments that commands of several types have in common, with the errors that Redis gives for them.

use std::ops::Range;

use super::double;
use crate::errors::CommandError;
use crate::integer::parse_i64;

/// Whether an argument is this keyword, in any case.
pub(crate) fn is(arg: &[u8], keyword: &str) -> bool {
    arg.eq_ignore_ascii_case(keyword.as_bytes())
}

/// Parses a 64-bit integer.
pub(crate) fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    parse_i64(arg).ok_or(CommandError::NotAnInteger)
}

/// Parses a double, which may be infinite.
pub(crate) fn double(arg: &[u8]) -> Result<f64, CommandError> {
    double::parse(arg).ok_or(CommandError::NotAFloat)
}

/// Parses an integer of at least `minimum`. Anything else is refused with the text `error`.
pub(crate) fn at_least(arg: &[u8], minimum: usize, error: &'static str) -> Result<usize, CommandError> {
    let number = parse_i64(arg).and_then(|number| usize::try_from(number).ok());
    number.filter(|&number| number >= minimum).ok_or_else(|| CommandError::text(error))
}

/// Parses the number of elements to pop, which may be 0.
pub(crate) fn count(arg: &[u8]) -> Result<usize, CommandError> {
    at_least(arg, 0, "ERR value is out of range, must be positive")
}

/// The indices from `start` to `stop`, both included, that exist among `len` elements; `0..0` if there are none.
/// Negative indices count from the end.
pub(crate) fn index_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let signed_len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_start = |index: i64| if index < 0 { index + signed_len } else { index };
    let clamped = |index: i64| usize::try_from(index).unwrap_or(0).min(len);
    let range = clamped(from_start(start))..clamped(from_start(stop).saturating_add(1));
    if range.is_empty() { 0..0 } else { range }
}

/// The arguments of LMPOP, ZMPOP and their blocking forms, other than keys and timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MultiPop {
    /// Whether the first of the two ends was named: LEFT or MIN.
    pub(crate) is_first_end: bool,
    /// The maximum number of elements to pop; at least 1.
    pub(crate) count: usize,
}

impl MultiPop {
    /// Parses `numkeys key [key ...] end [COUNT count]`, where `end` is one of `ends`.
    pub(crate) fn parse(args: &[&[u8]], ends: [&str; 2]) -> Result<Self, CommandError> {
        let keys = at_least(args[0], 1, "ERR numkeys should be greater than 0")?;
        let Some([end, options @ ..]) = args[1..].get(keys..) else { return Err(CommandError::Syntax) };
        let end = ends.iter().position(|name| is(end, name)).ok_or(CommandError::Syntax)?;
        let (count, rest) = match options {
            [word, count, rest @ ..] if is(word, "COUNT") => {
                (at_least(count, 1, "ERR count should be greater than 0")?, rest)
            }
            rest => (1, rest),
        };
        if rest.is_empty() { Ok(Self { is_first_end: end == 0, count }) } else { Err(CommandError::Syntax) }
    }
}

/// Parses an integer whose sign gives a direction, so that its negation has to be an integer too.
pub(crate) fn negatable(arg: &[u8]) -> Result<i64, CommandError> {
    match integer(arg)? {
        i64::MIN => {
            Err(CommandError::text(format!("ERR value is out of range, value must between -{0} and {0}", i64::MAX)))
        }
        number => Ok(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_ranges_are_cut_to_the_elements_that_exist() {
        assert_eq!(index_range(0, -1, 3), 0..3);
        assert_eq!(index_range(-2, 1, 3), 1..2);
        assert_eq!(index_range(i64::MIN, i64::MAX, 3), 0..3);
        for (start, stop, len) in [(2, 1, 3), (3, 9, 3), (0, -4, 3), (0, -1, 0), (i64::MAX, i64::MIN, 3)] {
            assert_eq!(index_range(start, stop, len), 0..0, "{start} {stop} {len}");
        }
    }
}
