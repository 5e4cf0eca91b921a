//! Commands that read a part of a value: GETRANGE, GETBIT, BITCOUNT, BITPOS, and BITFIELD with a single GET.

use ringkv_base::codec::reply;
use ringkv_base::value::StringRef;

use crate::errors::CommandError;
use crate::integer::parse_i64;

use super::bits::{self, Span, SpanUnit};

/// The part of a value that a command reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueQuery {
    /// GETRANGE, SUBSTR: these bytes.
    Range(Span),
    /// GETBIT: the bit at this offset.
    Bit(usize),
    /// BITCOUNT: the number of set bits in this range.
    Count(Span),
    /// BITPOS: the offset of the first bit with the given value.
    Position {
        /// The value: set or clear.
        on: bool,
        /// The range to search.
        span: Span,
        /// Whether the client gave no end of the range.
        open_ended: bool,
    },
}

/// GETRANGE key start end, SUBSTR key start end.
pub(crate) fn range(args: &[&[u8]]) -> Result<ValueQuery, CommandError> {
    let (start, end) = (integer(args, 2)?, integer(args, 3)?);
    Ok(ValueQuery::Range(span(start, end, SpanUnit::Byte)))
}

/// GETBIT key offset.
pub(crate) fn bit(args: &[&[u8]]) -> Result<ValueQuery, CommandError> {
    bits::parse_offset(args[2]).map(ValueQuery::Bit)
}

/// BITCOUNT key [start [end [BYTE | BIT]]].
pub(crate) fn count(args: &[&[u8]]) -> Result<ValueQuery, CommandError> {
    let span = match args.len() {
        2 => Span::WHOLE,
        // Valkey takes a start without an end, and Redis does not.
        3 => span(integer(args, 2)?, -1, SpanUnit::Byte),
        4 => span(integer(args, 2)?, integer(args, 3)?, SpanUnit::Byte),
        5 => span(integer(args, 2)?, integer(args, 3)?, unit(args[4])?),
        _ => return Err(CommandError::Syntax),
    };
    Ok(ValueQuery::Count(span))
}

/// BITPOS key bit [start [end [BYTE | BIT]]].
pub(crate) fn position(args: &[&[u8]]) -> Result<ValueQuery, CommandError> {
    let on = match integer(args, 2)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::BitArgument),
    };
    Ok(ValueQuery::Position { on, span: position_span(args)?, open_ended: args.len() < 5 })
}

fn position_span(args: &[&[u8]]) -> Result<Span, CommandError> {
    let length = args.len();
    if length > 6 {
        return Err(CommandError::Syntax);
    }
    let start = if length > 3 { integer(args, 3)? } else { 0 };
    let unit = if length == 6 { unit(args[5])? } else { SpanUnit::Byte };
    let end = if length > 4 { integer(args, 4)? } else { -1 };
    Ok(Span { start, end, unit })
}

/// The range from `start` to `end`. It is empty for any value if both count from the end and `start` is behind `end`.
/// BITPOS does not have this special case.
fn span(start: i64, end: i64, unit: SpanUnit) -> Span {
    if start < 0 && end < 0 && start > end { Span::EMPTY } else { Span { start, end, unit } }
}

fn integer(args: &[&[u8]], argument: usize) -> Result<i64, CommandError> {
    parse_i64(args[argument]).ok_or(CommandError::NotAnInteger)
}

fn unit(word: &[u8]) -> Result<SpanUnit, CommandError> {
    if word.eq_ignore_ascii_case(b"BIT") {
        Ok(SpanUnit::Bit)
    } else if word.eq_ignore_ascii_case(b"BYTE") {
        Ok(SpanUnit::Byte)
    } else {
        Err(CommandError::Syntax)
    }
}

impl ValueQuery {
    /// How many bytes of `value` it goes through at most, if these may be many.
    pub(crate) fn byte_count(self, value: StringRef<'_>) -> usize {
        match self {
            Self::Range(span) | Self::Count(span) | Self::Position { span, .. } => span.byte_count(value),
            Self::Bit(_) => 0,
        }
    }

    /// Replies from the live value, if there is one.
    pub(crate) fn write_reply(self, value: Option<StringRef<'_>>, out: &mut Vec<u8>) {
        match (self, value) {
            (Self::Range(span), value) => {
                let value = value.unwrap_or(StringRef::EMPTY);
                reply::substring(
                    out,
                    value,
                    span.clip(value.len()).map_or(0..0, |bytes| *bytes.start()..bytes.end() + 1),
                );
            }
            (Self::Bit(offset), value) => {
                reply::integer(out, i64::from(bits::is_set(value.unwrap_or(StringRef::EMPTY), offset)));
            }
            (Self::Count(_), None) => reply::integer(out, 0),
            (Self::Count(span), Some(value)) => write_position(out, Some(bits::count(value, span))),
            (Self::Position { on, .. }, None) => reply::integer(out, -i64::from(on)),
            (Self::Position { on, span, open_ended }, Some(value)) => {
                write_position(out, bits::position(value, on, span, open_ended));
            }
        }
    }
}

/// Replies with a number of bits or an offset; -1 for `None`.
fn write_position(out: &mut Vec<u8>, number: Option<usize>) {
    reply::integer(out, number.and_then(|place| i64::try_from(place).ok()).unwrap_or(-1));
}

#[cfg(test)]
mod tests {
    use crate::testing::assert_replies;

    const SYNTAX: &str = "-ERR syntax error\r\n";
    const NOT_AN_INTEGER: &str = "-ERR value is not an integer or out of range\r\n";

    #[test]
    fn ranges_are_clipped_to_the_value() {
        assert_replies(&[
            (r#"SET k "aXXd\x00\x00z""#, "+OK\r\n"),
            ("GETRANGE k 0 -1", "$7\r\naXXd\0\0z\r\n"),
            ("GETRANGE k 1 2", "$2\r\nXX\r\n"),
            ("GETRANGE k -3 -1", "$3\r\n\0\0z\r\n"),
            ("GETRANGE k -1 -3", "$0\r\n\r\n"),
            ("GETRANGE k -50 -100", "$0\r\n\r\n"),
            ("GETRANGE k 5 2", "$0\r\n\r\n"),
            ("GETRANGE k -1000 1", "$2\r\naX\r\n"),
            ("GETRANGE k 20 30", "$0\r\n\r\n"),
            ("GETRANGE k -30 -20", "$1\r\na\r\n"),
            ("GETRANGE none 0 1", "$0\r\n\r\n"),
            ("GETRANGE none x 1", NOT_AN_INTEGER),
            ("SUBSTR k 0 1", "$2\r\naX\r\n"),
        ]);
    }

    #[test]
    fn single_bits_are_read() {
        assert_replies(&[
            (r#"SET k "\x01""#, "+OK\r\n"),
            ("GETBIT k 7", ":1\r\n"),
            ("GETBIT k 6", ":0\r\n"),
            ("GETBIT k 4294967295", ":0\r\n"),
            ("GETBIT none 1", ":0\r\n"),
            ("GETBIT none x", "-ERR bit offset is not an integer or out of range\r\n"),
            ("GETBIT k 4294967296", "-ERR bit offset is not an integer or out of range\r\n"),
        ]);
    }

    #[test]
    fn bits_are_counted_in_a_part_given_in_bytes_or_bits() {
        assert_replies(&[
            ("SET b foobar", "+OK\r\n"),
            ("BITCOUNT b", ":26\r\n"),
            ("BITCOUNT b 0 0", ":4\r\n"),
            ("BITCOUNT b 1 1 byte", ":6\r\n"),
            ("BITCOUNT b 5 30 BIT", ":17\r\n"),
            ("BITCOUNT b -10 -3 bit", ":4\r\n"),
            ("BITCOUNT b -100 -50", ":4\r\n"),
            ("BITCOUNT b 5 -100", ":0\r\n"),
            ("BITCOUNT b -9223372036854775808 9223372036854775807 BIT", ":26\r\n"),
            ("BITCOUNT none a", NOT_AN_INTEGER),
            ("BITCOUNT b 1", ":22\r\n"),
            ("BITCOUNT b 5 30 bit x", SYNTAX),
            ("BITCOUNT b 5 30 foo", SYNTAX),
            ("BITCOUNT b -3 -5 foo", SYNTAX),
            ("BITCOUNT b 1 0 foo", SYNTAX),
            ("BITCOUNT b -5 -3 foo", SYNTAX),
            ("BITCOUNT b 3 a", NOT_AN_INTEGER),
        ]);
    }

    #[test]
    fn the_first_bit_of_a_kind_is_found() {
        assert_replies(&[
            // This value can hardly be written as text, so BITFIELD sets its bits.
            ("BITFIELD z SET u12 0 4095 SET u12 12 0", "*2\r\n:0\r\n:0\r\n"),
            ("BITPOS z 0", ":12\r\n"),
            ("BITPOS z 1", ":0\r\n"),
            ("BITPOS z 0 0 0", ":-1\r\n"),
            ("BITPOS z 0 9 15 BIT", ":12\r\n"),
            ("BITPOS z 1 12 15 BIT", ":-1\r\n"),
            ("BITPOS z 0 8 11 BIT", ":-1\r\n"),
            ("BITPOS z 0 3 2", ":-1\r\n"),
            ("BITPOS z 0 -1 -1", ":16\r\n"),
            ("BITPOS none 0 x", NOT_AN_INTEGER),
            ("BITPOS none 1 0 1 FOO", SYNTAX),
            ("BITPOS z 2", "-ERR The bit argument must be 1 or 0.\r\n"),
            ("BITPOS none x", NOT_AN_INTEGER),
            ("BITPOS z 0 8 x FOO", SYNTAX),
            ("BITPOS z 0 x 3 FOO", NOT_AN_INTEGER),
            ("BITPOS z 0 1 2 3 4", SYNTAX),
            ("BITFIELD f SET u16 0 65535", "*1\r\n:0\r\n"),
            ("BITPOS f 0", ":16\r\n"),
            ("BITPOS f 0 -1", ":16\r\n"),
            ("BITPOS f 0 0 -1", ":-1\r\n"),
            ("BITPOS f 0 5", ":-1\r\n"),
            ("BITPOS f 1 3 5 BIT", ":3\r\n"),
            ("SET e ''", "+OK\r\n"),
            ("BITPOS e 0", ":-1\r\n"),
        ]);
    }
}
