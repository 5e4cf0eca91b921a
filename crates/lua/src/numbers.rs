//! Numbers as text: as C's `printf` writes them with `%.14g` for Lua, and as Redis writes them in replies and arguments.

use smallvec::SmallVec;

/// The digits with which Lua's `tostring` writes a number.
pub(super) const LUA_DIGITS: usize = 14;
/// The digits with which any double reads back as the same.
const EXACT_DIGITS: usize = 17;

/// The number as `%.<digits>g` writes it.
pub(crate) fn general(number: f64, digits: usize) -> String {
    with_general(number, digits, |text| String::from_utf8_lossy(text).into_owned())
}

/// Calls `use_text` with that text. A number that is written without an exponent needs no allocation.
#[inline]
pub(super) fn with_general<T>(number: f64, digits: usize, use_text: impl FnOnce(&[u8]) -> T) -> T {
    if let Some(integer) = as_plain_integer(number, digits) {
        use_text(itoa::Buffer::new().format(integer).as_bytes())
    } else if let Some(text) = plain_fraction(number, digits) {
        use_text(&text)
    } else {
        use_text(any_general(number, digits).as_bytes())
    }
}

/// Calls `use_text` with the text of a double in a reply, which has the fewest digits that read back as that number.
#[inline]
pub fn with_reply_text<T>(number: f64, use_text: impl FnOnce(&[u8]) -> T) -> T {
    if number == 0.0 {
        use_text(if number.is_sign_negative() { b"-0" } else { b"0" })
    } else if let Some(integer) = as_integer_argument(number) {
        use_text(itoa::Buffer::new().format(integer).as_bytes())
    } else if let Some(text) = shortest_plain_fraction(number, &mut zmij::Buffer::new()) {
        use_text(text.as_bytes())
    } else {
        use_text(shortest(if number.is_nan() { number.abs() } else { number }).as_bytes())
    }
}

/// The [`shortest`] text of a fraction of a usual size, such as a price or a time. It needs no allocation.
fn shortest_plain_fraction(number: f64, buffer: &mut zmij::Buffer) -> Option<&str> {
    if !(1e-3..1e15).contains(&number.abs()) {
        return None;
    }
    let text = buffer.format_finite(number);
    let (_, decimals) = text.split_once('.')?;
    // Redis gives a larger number with more decimals an exponent.
    (number.abs() < 1e4 || decimals.len() <= 6).then_some(text)
}

/// The text of a number from 0.0001 on that keeps some decimals. It is rounded in integers, which is exact and quick.
fn plain_fraction(number: f64, digits: usize) -> Option<SmallVec<[u8; 24]>> {
    const MANTISSA_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    if !(1e-4..1e15).contains(&number.abs()) || !(1..=EXACT_DIGITS).contains(&digits) {
        return None;
    }
    // Its size is `mantissa / 2^shift`.
    let bits = number.abs().to_bits();
    let mantissa = u128::from(bits & ((1 << MANTISSA_BITS) - 1) | 1 << MANTISSA_BITS);
    let shift = 1023 + MANTISSA_BITS - u32::try_from(bits >> MANTISSA_BITS).ok()?;
    let first_digit = u64::try_from((mantissa * 10_000) >> shift).ok()?.checked_ilog10()?;
    let decimals = (u32::try_from(digits).ok()? + 3).checked_sub(first_digit).filter(|&decimals| decimals > 0)?;
    let scaled = mantissa * 10_u128.pow(decimals);
    // A half is rounded to the even number.
    let rounded = (scaled + (1 << (shift - 1)) - 1 + ((scaled >> shift) & 1)) >> shift;
    let mut buffer = itoa::Buffer::new();
    let (all, decimals) = (buffer.format(u64::try_from(rounded).ok()?).as_bytes(), decimals as usize);
    let (whole, fraction) = all.split_at(all.len().saturating_sub(decimals));
    let mut text = SmallVec::new();
    text.extend((number < 0.0).then_some(b'-'));
    text.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    if let Some(last) = fraction.iter().rposition(|&digit| digit != b'0') {
        text.extend_from_slice(&b".000"[..=decimals - fraction.len()]);
        text.extend_from_slice(&fraction[..=last]);
    }
    Some(text)
}

/// As [`general`], by the formatting of the standard library.
fn any_general(number: f64, digits: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() { "-nan" } else { "nan" }.to_owned();
    }
    if number.is_infinite() {
        return if number < 0.0 { "-inf" } else { "inf" }.to_owned();
    }
    let digits = digits.max(1);
    // Rounds to the wanted digits, which may raise the exponent: 9.99 becomes 1.00e1.
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let digits_i32 = i32::try_from(digits).unwrap_or(i32::MAX);
    if exponent < -4 || exponent >= digits_i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_trailing_zeros(mantissa), exponent.abs());
    }
    let decimals = usize::try_from(digits_i32 - 1 - exponent).unwrap_or_default();
    without_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
}

/// The integer that `%.<digits>g` writes for the number, if it writes one without rounding.
pub(super) fn as_plain_integer(number: f64, digits: usize) -> Option<i64> {
    let integer = to_integer(number);
    let length = integer.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
    (from_integer(integer).to_bits() == number.to_bits() && length <= digits).then_some(integer)
}

/// The integer that a command gets for the number, if it is whole and at most 2^62 in size. Zero loses its sign.
#[expect(clippy::float_cmp, reason = "only an exact integer counts")]
pub(super) fn as_integer_argument(number: f64) -> Option<i64> {
    let integer = to_integer(number);
    (integer.unsigned_abs() <= 1 << 62 && from_integer(integer) == number).then_some(integer)
}

/// The fewest digits that read back as the same number, with an exponent where Redis has one.
pub(super) fn shortest(number: f64) -> String {
    let scientific = format!("{number:e}");
    let parts = scientific.split_once('e').and_then(|(mantissa, power)| Some((mantissa, power.parse::<isize>().ok()?)));
    // Only infinities and NaN have no exponent.
    let Some((mantissa, first_power)) = parts else { return general(number, EXACT_DIGITS) };
    let last_power = first_power - mantissa.split_once('.').map_or(0, |(_, decimals)| decimals.len()).cast_signed();
    // These are the powers of ten of its first and its last digit.
    match (first_power, last_power) {
        (-3..=3, _) | (_, -6..=7) => number.to_string(),
        _ => format!("{mantissa}e{first_power:+}"),
    }
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// The number as a C program on x86-64 converts it to a 64-bit integer: towards zero, and the smallest one for all that have none.
#[allow(clippy::cast_possible_truncation, reason = "the range is checked")]
pub(super) fn to_integer(number: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}

/// The lowest 32 bits of that, as Lua's libraries read an `int`.
#[allow(clippy::cast_possible_truncation, reason = "that is what C does")]
pub(super) fn to_c_int(number: f64) -> i32 {
    to_integer(number) as i32
}

/// An integer as Lua has it: exact up to 2^53.
#[allow(clippy::cast_precision_loss, reason = "Lua 5.1 has no other numbers")]
pub(super) fn from_integer(number: i64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_ways_write_what_the_slow_one_does() {
        let mut random = fastrand::Rng::with_seed(1);
        let edges = [1e-4, 0.001, 0.1, 0.125, 0.5, 1.0, 2.5, 9.5, 10.0, 99.95, 1e4, 1e14, 1e15];
        let edges = edges.into_iter().flat_map(|edge: f64| [edge.next_down(), edge, edge.next_up()]);
        let mut any = |turn| match turn % 2 {
            0 => random.f64() * 10_f64.powi(random.i32(-5..17)),
            _ => f64::from(random.i32(..)) / 2_f64.powi(random.i32(0..30)),
        };
        for number in edges.chain((0..10_000).map(&mut any)) {
            for (number, digits) in [(number, 1), (-number, 3), (number, LUA_DIGITS), (-number, EXACT_DIGITS)] {
                assert_eq!(general(number, digits), any_general(number, digits), "{number:e} with {digits} digits");
            }
            if number.fract() != 0.0 {
                // Two texts may be equally short and equally near, so their last digit may differ.
                let reply = with_reply_text(number, |text| String::from_utf8_lossy(text).into_owned());
                assert_eq!(reply.len(), shortest(number).len(), "{reply}");
                assert_eq!(reply.parse().map(f64::to_bits), Ok(number.to_bits()), "{reply}");
            }
        }
    }
}
