//! SETBIT and BITOP.

use ringkv_base::value::StringRef;
use ringkv_cluster::handler::UpdateContext;

use crate::data::string::bits;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::{CurrentString, UpdateContextExt};
use crate::request::work::Work;

use super::edit;

/// SETBIT key offset value.
pub(crate) fn set_bit(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let offset = bits::parse_offset(context.args[2])?;
    let on = match parse_i64(context.args[3]) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(CommandError::BitValue),
    };
    let mut string = edit::open(context)?;
    let was_on = bits::is_set(string.get(), offset);
    if was_on != on || offset / 8 >= string.get().len() {
        edit::announce(context, &string, offset / 8 + 1)?;
        bits::set(&mut string, offset, on);
        context.store(0, Some(string.into_value()));
    }
    context.integer(i64::from(was_on));
    Ok(())
}

/// BITOP AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE destination source [source ...]. Shorter sources are padded with zero bytes.
pub(crate) fn bit_op(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let operation = BitOp::parse(context.args[1]).ok_or(CommandError::Syntax)?;
    let (destination, sources) = context.current.split_first().ok_or(CommandError::Syntax)?;
    if operation == BitOp::Not && sources.len() > 1 {
        return Err(CommandError::BitOpNot);
    } else if operation.combines_first_with_others() && sources.len() < 2 {
        let name = operation.name();
        return Err(CommandError::text(format!("ERR BITOP {name} must be called with at least two source keys.")));
    }
    let sources = sources.iter().copied().map(CurrentString::of).collect::<Result<Vec<_>, _>>()?;
    let sources = sources.iter().map(|current| current.map_or(StringRef::EMPTY, |held| held.value));
    let length = sources.clone().map(StringRef::len).max().unwrap_or(0);
    if length == 0 {
        if destination.is_some() {
            context.delete(0);
        }
    } else {
        Work::Pass(length.saturating_mul(sources.len())).announce(context)?;
        reserve::building(context, || if operation == BitOp::One { length } else { 0 })?;
        reserve::value(context, 0, length)?;
        context.put(0, operation.combine(sources, length), None);
    }
    context.length(length);
    Ok(())
}

/// An operation of BITOP.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BitOp {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that no other has.
    Diff,
    /// The bits of the others that the first lacks.
    Diff1,
    /// The bits of the first that another has, too.
    AndOr,
    /// The bits that exactly one source has.
    One,
}

impl BitOp {
    fn parse(word: &[u8]) -> Option<Self> {
        let all = [Self::And, Self::Or, Self::Xor, Self::Not, Self::Diff, Self::Diff1, Self::AndOr, Self::One];
        all.into_iter().find(|operation| word.eq_ignore_ascii_case(operation.name().as_bytes()))
    }

    fn name(self) -> &'static str {
        match self {
            Self::And => "AND",
            Self::Or => "OR",
            Self::Xor => "XOR",
            Self::Not => "NOT",
            Self::Diff => "DIFF",
            Self::Diff1 => "DIFF1",
            Self::AndOr => "ANDOR",
            Self::One => "ONE",
        }
    }

    fn combines_first_with_others(self) -> bool {
        matches!(self, Self::Diff | Self::Diff1 | Self::AndOr)
    }

    /// Combines all sources, padded with zeros to `length` bytes.
    fn combine<'a>(self, mut sources: impl Iterator<Item = StringRef<'a>>, length: usize) -> Vec<u8> {
        let first = sources.next().unwrap_or(StringRef::EMPTY);
        let mut result = vec![0; length];
        if !self.combines_first_with_others() {
            merge(&mut result, first, |_, byte| byte);
        }
        // The bits that more than one source has.
        let mut repeated = vec![0; if self == Self::One { length } else { 0 }];
        for source in sources {
            match self {
                Self::And => merge(&mut result, source, |one, other| one & other),
                Self::Xor => merge(&mut result, source, |one, other| one ^ other),
                _ => {
                    let bytes = source.parts(0..repeated.len()).flatten().zip(&result);
                    repeated.iter_mut().zip(bytes).for_each(|(repeated, (byte, seen))| *repeated |= byte & seen);
                    merge(&mut result, source, |one, other| one | other);
                }
            }
        }
        match self {
            Self::And | Self::Or | Self::Xor => {}
            Self::Not => merge(&mut result, StringRef::EMPTY, |byte, _| !byte),
            Self::Diff => merge(&mut result, first, |others, first| first & !others),
            Self::Diff1 => merge(&mut result, first, |others, first| others & !first),
            Self::AndOr => merge(&mut result, first, |others, first| first & others),
            Self::One => merge(&mut result, StringRef::Block(&repeated), |any, repeated| any & !repeated),
        }
        result
    }
}

/// Replaces each byte of `result` by what `combine` makes of it and that of `source`, which is padded with zeros.
fn merge(mut result: &mut [u8], source: StringRef<'_>, combine: impl Fn(u8, u8) -> u8) {
    for part in source.parts(0..result.len()) {
        let (common, rest) = result.split_at_mut(part.len());
        common.iter_mut().zip(part).for_each(|(byte, other)| *byte = combine(*byte, *other));
        result = rest;
    }
    for byte in result {
        *byte = combine(*byte, 0);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::assert_replies;

    // The expected replies are those of redis-server 7.0.15.

    #[test]
    fn a_bit_is_changed_and_the_value_grows_to_hold_it() {
        let not_a_bit = "-ERR bit is not an integer or out of range\r\n";
        let bad_offset = "-ERR bit offset is not an integer or out of range\r\n";
        assert_replies(&[
            ("SETBIT k 7 1", ":0\r\n"),
            ("GET k", "$1\r\n\x01\r\n"),
            ("SETBIT k 7 0", ":1\r\n"),
            ("SETBIT k 100 0", ":0\r\n"),
            ("STRLEN k", ":13\r\n"),
            ("SETBIT k 7 2", not_a_bit),
            ("SETBIT k 7 x", not_a_bit),
            ("SETBIT k 4294967295 2", not_a_bit),
            ("SETBIT k 4294967296 1", bad_offset),
            ("SETBIT k -1 1", bad_offset),
            ("SETBIT none x y", bad_offset),
            ("SET k a EX 100", "+OK\r\n"),
            ("SETBIT k 6 1", ":0\r\n"),
            ("GET k", "$1\r\nc\r\n"),
            ("TTL k", ":100\r\n"),
        ]);
    }

    #[test]
    fn values_are_combined_bit_by_bit() {
        assert_replies(&[
            (r#"MSET {t}a "\x0f\x3f" {t}c "\x33""#, "+OK\r\n"),
            ("BITOP AND {t}d {t}a {t}c", ":2\r\n"),
            ("GET {t}d", "$2\r\n\x03\0\r\n"),
            ("BITOP or {t}d {t}a {t}c", ":2\r\n"),
            ("GET {t}d", "$2\r\n\x3f\x3f\r\n"),
            ("BITOP XOR {t}d {t}c {t}a", ":2\r\n"),
            ("GET {t}d", "$2\r\n\x3c\x3f\r\n"),
            ("BITOP AND {t}d {t}a {t}none {t}c", ":2\r\n"),
            ("GET {t}d", "$2\r\n\0\0\r\n"),
            ("BITOP NOT {t}a {t}a", ":2\r\n"),
            ("BITCOUNT {t}a", ":6\r\n"),
            ("BITOP NOT {t}d {t}a", ":2\r\n"),
            ("GET {t}d", "$2\r\n\x0f\x3f\r\n"),
        ]);
    }

    #[test]
    fn bitop_overwrites_the_destination_and_deletes_it_if_the_result_is_empty() {
        assert_replies(&[
            ("MSET {t}a x {t}e ''", "+OK\r\n"),
            ("SET {t}d x EX 100", "+OK\r\n"),
            ("BITOP OR {t}d {t}a", ":1\r\n"),
            ("TTL {t}d", ":-1\r\n"),
            ("BITOP AND {t}d {t}none", ":0\r\n"),
            ("EXISTS {t}d", ":0\r\n"),
            ("BITOP NOT {t}d {t}e", ":0\r\n"),
            ("EXISTS {t}d", ":0\r\n"),
            ("BITOP NOT {t}d {t}a {t}e", "-ERR BITOP NOT must be called with a single source key.\r\n"),
            ("BITOP FOO {t}d {t}a", "-ERR syntax error\r\n"),
            ("BITOP OR a b", ":0\r\n"),
        ]);
    }
}
