//! Doubles as text: those of replies, and the forms that C's `strtod` reads, as Redis does for scores.

pub(crate) use ringkv_lua::numbers::with_reply_text as with_text;

/// Parses a score: nothing may surround the number, and it must not overflow or vanish.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    read_digits(text).or_else(|| read(text).filter(|&number| !is_out_of_range(text, number)))
}

/// Reads up to 15 decimal digits, which most scores are and a double holds exactly.
fn read_digits(text: &[u8]) -> Option<f64> {
    let add = |sum: u64, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + u64::from(digit - b'0'));
    let number = (1..=f64::DIGITS as usize).contains(&text.len()).then(|| text.iter().try_fold(0, add))??;
    #[expect(clippy::cast_precision_loss, reason = "it is below 2 to the power of 53")]
    Some(number as f64)
}

/// Parses the bound of a range: the text may be empty or begin with spaces, and the number is rounded however far.
pub(crate) fn parse_bound(text: &[u8]) -> Option<f64> {
    read(significant_part(text))
}

/// Parses what SORT compares: like a bound, but the number has to be within the range of normal doubles.
pub(crate) fn parse_weight(text: &[u8]) -> Option<f64> {
    let text = significant_part(text);
    parse(text).filter(|number| !number.is_subnormal())
}

/// The part of a text that `strtod` looks at: behind leading white space and before a NUL. An empty text is zero.
fn significant_part(text: &[u8]) -> &[u8] {
    let text = &text[..memchr::memchr(0, text).unwrap_or(text.len())];
    let spaces = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    if text.is_empty() { b"0" } else { &text[spaces..] }
}

/// Reads a decimal or hexadecimal number, or an infinity.
fn read(text: &[u8]) -> Option<f64> {
    let number: f64 = match behind_hexadecimal_prefix(text) {
        Some(digits) => read_hexadecimal(digits).map(|size| if text[0] == b'-' { -size } else { size })?,
        None => std::str::from_utf8(text).ok()?.parse().ok()?,
    };
    (!number.is_nan()).then_some(number)
}

fn behind_hexadecimal_prefix(text: &[u8]) -> Option<&[u8]> {
    match text {
        [b'+' | b'-', b'0', b'x' | b'X', digits @ ..] | [b'0', b'x' | b'X', digits @ ..] => Some(digits),
        _ => None,
    }
}

/// Whether `text` has digits other than zero, but was rounded to zero or to an infinity.
fn is_out_of_range(text: &[u8], number: f64) -> bool {
    if number != 0.0 && number.is_finite() {
        return false;
    }
    let (digits, radix, mark) = behind_hexadecimal_prefix(text).map_or((text, 10, b'e'), |digits| (digits, 16, b'p'));
    let mut mantissa = digits.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&mark));
    mantissa.any(|&byte| byte != b'0' && char::from(byte).is_digit(radix))
}

/// Reads `digits[.digits][p exponent]`.
#[expect(clippy::cast_precision_loss, reason = "the conversion is what rounds the mantissa")]
fn read_hexadecimal(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?;
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut exponent = i64::from(exponent.parse::<i32>().ok()?) - 4 * i64::try_from(fraction.len()).ok()?;
    let mut mantissa = 0_u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa.leading_zeros() >= 4 {
            mantissa = mantissa << 4 | digit;
        } else {
            // Digits that do not fit only decide a tie in rounding.
            mantissa |= u64::from(digit != 0);
            exponent += 4;
        }
    }
    // The power is applied in halves, because as a whole it may overflow where the product does not.
    let exponent = i32::try_from(exponent.clamp(-2000, 2000)).ok()?;
    Some(mantissa as f64 * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_double_is_read_back_from_its_text() {
        let mut rng = fastrand::Rng::with_seed(1);
        let random = std::iter::repeat_with(|| f64::from_bits(rng.u64(..))).filter(|number| !number.is_nan());
        for number in random.take(1000).chain([0.0, -0.0, -7.0, 1e16, 1e17, 5e-324, f64::MAX, f64::NEG_INFINITY]) {
            assert_eq!(with_text(number, parse).map(f64::to_bits), Some(number.to_bits()), "{number}");
        }
    }

    #[test]
    fn bounds_are_read_more_leniently_than_scores() {
        for (text, bound) in [("", 0.0), (" 1", 1.0), ("1\0x", 1.0), ("1e999", f64::INFINITY), ("0xep-9999", 0.0)] {
            assert_eq!((parse(text.as_bytes()), parse_bound(text.as_bytes())), (None, Some(bound)), "{text}");
        }
        for text in [" ", "1 ", "nan", "0x", "0x.", "0x1p", "1e", "--1"] {
            assert_eq!((parse(text.as_bytes()), parse_bound(text.as_bytes())), (None, None), "{text}");
        }
        assert_eq!(parse(b"-0x1.8p1"), Some(-3.0));
    }
}
