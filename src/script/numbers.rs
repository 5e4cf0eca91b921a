//! Numbers as text: as C's `printf` writes them with `%.14g` (Lua) and `%.17g` (replies), and as the arguments of commands.

/// The digits with which Lua's `tostring` writes a number.
pub(super) const LUA_DIGITS: usize = 14;
/// The digits with which any double reads back as the same.
pub(crate) const EXACT_DIGITS: usize = 17;

/// The number as `%.<digits>g` writes it.
pub(crate) fn general(number: f64, digits: usize) -> String {
    if let Some(integer) = as_plain_integer(number, digits) {
        return itoa::Buffer::new().format(integer).to_owned();
    }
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

/// The fewest digits that read back as the same number, with an exponent where Redis 7.2 has one.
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
