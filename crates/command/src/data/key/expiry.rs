//! The options of SET, MSETEX and GETEX: when the key expires, and under which condition it is written.
//!
//! As in Redis, all options are parsed before the number is checked, so an unknown option is reported rather than an
//! invalid number. An option may be repeated, and the last one counts; options that contradict each other are a syntax
//! error. An expiry in the past is legal: the key is written and expires immediately. As in Valkey, which had it
//! first, IFEQ cannot be repeated.

use ringkv_base::time::UnixMs;

use crate::errors::CommandError;
use crate::integer::parse_i64;

/// The options of SET.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SetOptions<'a> {
    /// When the key expires.
    pub(crate) expiry: Expiry,
    /// The condition under which the key is written.
    pub(crate) condition: Option<SetCondition<'a>>,
    /// GET: the reply is the previous value.
    pub(crate) returns_old: bool,
}

/// The expiry of a key that is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Expiry {
    /// Never.
    #[default]
    Never,
    /// KEEPTTL: when it expired before.
    Kept,
    /// At this time: at most `i64::MAX`, possibly in the past.
    At(UnixMs),
}

/// The condition on a key's value under which SET writes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SetCondition<'a> {
    /// NX: nothing.
    Absent,
    /// XX: anything.
    Present,
    /// A string that compares with this operand in this way.
    Compared(Comparison, &'a [u8]),
}

/// The options of SET and DELEX that compare a key's string with their operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    /// IFEQ
    Equal,
    /// IFNE
    NotEqual,
    /// IFDEQ: the operand is a digest.
    DigestEqual,
    /// IFDNE: the operand is a digest.
    DigestNotEqual,
}

/// The change that GETEX makes to a key's expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GetExOptions<'a>(Option<ExpiryOption<'a>>);

/// An option about a key's expiry. Its number is still the text that the client sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpiryOption<'a> {
    At(ExpiryUnit, &'a [u8]),
    KeepTtl,
    Persist,
}

/// The options that set an expiry: relative or absolute, in seconds or milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExpiryUnit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

/// Parses the arguments of SET after key and value, at the time `now`.
///
/// # Errors
/// As in Redis: a syntax error, not an integer, or an invalid expire time.
pub(crate) fn parse_set_options<'a>(
    args: impl IntoIterator<Item = &'a [u8]>,
    now: UnixMs,
) -> Result<SetOptions<'a>, CommandError> {
    parse_write_options::<true>(args, now, "set")
}

/// Parses the arguments of MSETEX after its keys and values: those of SET without GET and the comparisons.
///
/// # Errors
/// As [`parse_set_options`].
pub(crate) fn parse_mset_options<'a>(args: &[&'a [u8]], now: UnixMs) -> Result<SetOptions<'a>, CommandError> {
    parse_write_options::<false>(args.iter().copied(), now, "msetex")
}

#[inline]
fn parse_write_options<'a, const HAS_ONE_KEY: bool>(
    args: impl IntoIterator<Item = &'a [u8]>,
    now: UnixMs,
    command: &'static str,
) -> Result<SetOptions<'a>, CommandError> {
    let mut args = args.into_iter();
    let (mut condition, mut expiry_option, mut returns_old) = (None, None, false);
    while let Some(option) = args.next() {
        if HAS_ONE_KEY && option.eq_ignore_ascii_case(b"GET") {
            returns_old = true;
        } else if let Some(next) = SetCondition::parse(option, &mut args)? {
            let is_allowed = HAS_ONE_KEY || !matches!(next, SetCondition::Compared(..));
            if !is_allowed || condition.is_some_and(|earlier| !next.may_follow(earlier)) {
                return Err(CommandError::Syntax);
            }
            condition = Some(next);
        } else {
            let next = ExpiryOption::parse(option, &mut args)?.filter(|next| *next != ExpiryOption::Persist);
            expiry_option = Some(next.ok_or(CommandError::Syntax)?.unless_conflicting(expiry_option)?);
        }
    }
    let expiry = match expiry_option {
        None | Some(ExpiryOption::Persist) => Expiry::Never,
        Some(ExpiryOption::KeepTtl) => Expiry::Kept,
        Some(ExpiryOption::At(unit, text)) => Expiry::At(unit.expiry(text, now, command)?),
    };
    Ok(SetOptions { expiry, condition, returns_old })
}

/// Parses the arguments of GETEX after the key. The number is checked later, and only if the key exists.
///
/// # Errors
/// A syntax error.
pub(crate) fn parse_get_ex_options<'a>(
    args: impl IntoIterator<Item = &'a [u8]>,
) -> Result<GetExOptions<'a>, CommandError> {
    let mut args = args.into_iter();
    let mut expiry_option = None;
    while let Some(option) = args.next() {
        let next = ExpiryOption::parse(option, &mut args)?.filter(|next| *next != ExpiryOption::KeepTtl);
        expiry_option = Some(next.ok_or(CommandError::Syntax)?.unless_conflicting(expiry_option)?);
    }
    Ok(GetExOptions(expiry_option))
}

impl SetOptions<'_> {
    /// Whether this SET needs to know what the key holds.
    pub(crate) fn needs_current_value(&self) -> bool {
        self.condition.is_some() || self.returns_old || self.expiry == Expiry::Kept
    }
}

impl Expiry {
    /// The new expiry of a key whose expiry was `before`.
    pub(crate) fn resolve(self, before: Option<UnixMs>) -> Option<UnixMs> {
        match self {
            Self::Never => None,
            Self::Kept => before,
            Self::At(at) => Some(at),
        }
    }
}

impl GetExOptions<'_> {
    /// The new expiry of the key.
    ///
    /// # Errors
    /// Not an integer, or an invalid expire time.
    pub(crate) fn expiry(self, now: UnixMs) -> Result<Expiry, CommandError> {
        match self.0 {
            None | Some(ExpiryOption::KeepTtl) => Ok(Expiry::Kept),
            Some(ExpiryOption::Persist) => Ok(Expiry::Never),
            Some(ExpiryOption::At(unit, text)) => unit.expiry(text, now, "getex").map(Expiry::At),
        }
    }
}

impl<'a> SetCondition<'a> {
    /// Parses the condition that begins with `option`; `None` if `option` is not a condition.
    fn parse(option: &[u8], args: &mut impl Iterator<Item = &'a [u8]>) -> Result<Option<Self>, CommandError> {
        Ok(if option.eq_ignore_ascii_case(b"NX") {
            Some(Self::Absent)
        } else if option.eq_ignore_ascii_case(b"XX") {
            Some(Self::Present)
        } else if let Some(comparison) = Comparison::parse(option) {
            Some(Self::Compared(comparison, args.next().ok_or(CommandError::Syntax)?))
        } else {
            None
        })
    }

    /// Whether this condition may take the place of an earlier one of the same request.
    fn may_follow(self, earlier: Self) -> bool {
        match (earlier, self) {
            (Self::Compared(earlier, _), Self::Compared(next, _)) => earlier == next && next != Comparison::Equal,
            _ => earlier == self,
        }
    }
}

impl Comparison {
    /// The option with this name, in any case.
    pub(crate) fn parse(option: &[u8]) -> Option<Self> {
        let all = [Self::Equal, Self::NotEqual, Self::DigestEqual, Self::DigestNotEqual];
        all.into_iter().find(|comparison| option.eq_ignore_ascii_case(comparison.name().as_bytes()))
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Equal => "IFEQ",
            Self::NotEqual => "IFNE",
            Self::DigestEqual => "IFDEQ",
            Self::DigestNotEqual => "IFDNE",
        }
    }
}

impl<'a> ExpiryOption<'a> {
    /// Parses the expiry option that begins with `option`; `None` if `option` is something else.
    fn parse(option: &[u8], args: &mut impl Iterator<Item = &'a [u8]>) -> Result<Option<Self>, CommandError> {
        Ok(if let Some(unit) = ExpiryUnit::parse(option) {
            Some(Self::At(unit, args.next().ok_or(CommandError::Syntax)?))
        } else if option.eq_ignore_ascii_case(b"KEEPTTL") {
            Some(Self::KeepTtl)
        } else if option.eq_ignore_ascii_case(b"PERSIST") {
            Some(Self::Persist)
        } else {
            None
        })
    }

    /// Returns this option, or a syntax error if it contradicts an earlier one.
    fn unless_conflicting(self, earlier: Option<Self>) -> Result<Self, CommandError> {
        let agrees = match (earlier, self) {
            (None, _) => true,
            (Some(Self::At(earlier, _)), Self::At(unit, _)) => earlier == unit,
            (Some(earlier), _) => earlier == self,
        };
        if agrees { Ok(self) } else { Err(CommandError::Syntax) }
    }
}

impl ExpiryUnit {
    /// The option with this name, in any case.
    pub(crate) fn parse(option: &[u8]) -> Option<Self> {
        let names: [(&[u8], Self); 4] =
            [(b"EX", Self::Ex), (b"PX", Self::Px), (b"EXAT", Self::ExAt), (b"PXAT", Self::PxAt)];
        names.into_iter().find(|(name, _)| option.eq_ignore_ascii_case(name)).map(|(_, unit)| unit)
    }

    /// The expiry that `text` stands for in this unit. An error names `command`.
    pub(crate) fn expiry(self, text: &[u8], now: UnixMs, command: &'static str) -> Result<UnixMs, CommandError> {
        let number = parse_i64(text).ok_or(CommandError::NotAnInteger)?;
        self.unix_ms(number, now).ok_or(CommandError::InvalidExpireTime(command))
    }

    /// `number` in this unit as an absolute time; `None` unless both are within 1 to `i64::MAX`.
    fn unix_ms(self, number: i64, now: UnixMs) -> Option<UnixMs> {
        let scaled = match self {
            Self::Ex | Self::ExAt => number.checked_mul(1000)?,
            Self::Px | Self::PxAt => number,
        };
        let base = match self {
            Self::Ex | Self::Px => i64::try_from(now.0).ok()?,
            Self::ExAt | Self::PxAt => 0,
        };
        if number <= 0 {
            return None;
        }
        u64::try_from(base.checked_add(scaled)?).ok().map(UnixMs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_700_000_000_123);

    fn parse(options: &str) -> Result<SetOptions<'_>, CommandError> {
        parse_set_options(options.split_whitespace().map(str::as_bytes), NOW)
    }

    fn expiry(options: &str) -> Option<u64> {
        let options = parse(options).unwrap();
        assert!(!options.needs_current_value());
        options.expiry.resolve(None).map(|at| at.0)
    }

    #[test]
    fn no_option_means_no_expiry() {
        assert_eq!(parse(""), Ok(SetOptions::default()));
        assert_eq!(expiry(""), None);
    }

    #[test]
    fn each_option_names_its_point_in_time_in_any_case() {
        assert_eq!(expiry("EX 5"), Some(NOW.0 + 5000));
        assert_eq!(expiry("pX 5"), Some(NOW.0 + 5));
        assert_eq!(expiry("exat 1700000001"), Some(1_700_000_001_000));
        assert_eq!(expiry("PxAt 1700000000124"), Some(1_700_000_000_124));
    }

    // The expectations from here on were recorded from redis-server 7.0.15.

    #[test]
    fn a_time_that_has_passed_is_legal() {
        assert_eq!(expiry("exat 1"), Some(1000));
        assert_eq!(expiry("pxat 1"), Some(1));
    }

    #[test]
    fn the_last_of_a_repeated_option_counts() {
        assert_eq!(expiry("EX 5 ex 6"), Some(NOW.0 + 6000));
        assert_eq!(expiry("EX abc ex 6"), Some(NOW.0 + 6000));
    }

    #[test]
    fn conflicting_unknown_and_unfinished_options_are_syntax_errors() {
        for options in ["ex", "ex 5 px 6", "ex 5 px", "px 5 pxat 6", "foo", "ex 5 foo", "ex abc foo", "ex 0 foo", "5"] {
            assert_eq!(parse(options), Err(CommandError::Syntax), "{options}");
        }
        assert_eq!(parse_set_options([b"ex".as_slice(), b"5", b""], NOW), Err(CommandError::Syntax));
    }

    #[test]
    fn options_that_contradict_or_do_not_exist_are_syntax_errors() {
        for options in ["PERSIST", "NX XX", "XX nx", "KEEPTTL EX 5", "EX 5 KEEPTTL", "NX PERSIST", "IFGT a", "KEEP"] {
            assert_eq!(parse(options), Err(CommandError::Syntax), "{options}");
        }
    }

    #[test]
    fn conditions_and_get_are_read_in_any_order_and_case() {
        let (absent, present) = (Some(SetCondition::Absent), Some(SetCondition::Present));
        let options = |options| parse(options).unwrap();
        assert_eq!(options("nX"), SetOptions { condition: absent, ..SetOptions::default() });
        assert_eq!(options("XX xx keepttl KEEPTTL").condition, present);
        assert_eq!(options("XX keepttl").expiry, Expiry::Kept);
        assert_eq!(
            options("GET ex 1 nx get"),
            SetOptions { expiry: Expiry::At(UnixMs(NOW.0 + 1000)), condition: absent, returns_old: true }
        );
        for options in ["NX", "XX EX 5", "GET", "KEEPTTL", "IFEQ a"] {
            assert!(parse(options).unwrap().needs_current_value(), "{options}");
        }
    }

    #[test]
    fn ifeq_takes_any_value_and_no_other_condition() {
        assert_eq!(parse("IFEQ nx get").unwrap().condition, Some(SetCondition::Compared(Comparison::Equal, b"nx")));
        for options in ["ifeq", "IFEQ a NX", "XX IFEQ a", "IFEQ a IFEQ a", "IFEQ a XX"] {
            assert_eq!(parse(options), Err(CommandError::Syntax), "{options}");
        }
    }

    #[test]
    fn getex_takes_times_and_persist_and_checks_numbers_later() {
        let parse = |options: &'static str| parse_get_ex_options(options.split_whitespace().map(str::as_bytes));
        let expiry = |options| parse(options).unwrap().expiry(NOW);
        assert_eq!(expiry(""), Ok(Expiry::Kept));
        assert_eq!(expiry("persist PERSIST"), Ok(Expiry::Never));
        assert_eq!(expiry("ex 5"), Ok(Expiry::At(UnixMs(NOW.0 + 5000))));
        assert_eq!(expiry("PX abc"), Err(CommandError::NotAnInteger));
        assert_eq!(expiry("EXAT 0"), Err(CommandError::InvalidExpireTime("getex")));
        for options in ["EX", "FOO", "PX 5 EX 6", "PERSIST EX 5", "EX 5 PERSIST", "NX", "KEEPTTL", "GET", "IFEQ a"] {
            assert_eq!(parse(options), Err(CommandError::Syntax), "{options}");
        }
    }

    #[test]
    fn what_is_no_strict_integer_is_refused() {
        for text in ["abc", "ex", "+5", " 5", "5 ", "05", "", "1.5", "9223372036854775808"] {
            for option in ["EX", "PX", "EXAT", "PXAT"] {
                let parsed = parse_set_options([option.as_bytes(), text.as_bytes()], NOW);
                assert_eq!(parsed, Err(CommandError::NotAnInteger), "{option} {text:?}");
            }
        }
    }

    #[test]
    fn times_out_of_range_are_invalid() {
        for options in [
            "ex 0",
            "px 0",
            "exat 0",
            "pxat 0",
            "ex -1",
            "pxat -5",
            "exat -1",
            "px -9223372036854775808",
            "ex -9223372036854775808",
            "ex 9223372036854775807",
            "px 9223372036854775807",
            "ex 9223372036854775",
            "exat 9223372036854775807",
            "exat 9223372036854776",
        ] {
            assert_eq!(parse(options), Err(CommandError::InvalidExpireTime("set")), "{options}");
        }
    }

    #[test]
    fn the_largest_times_are_taken() {
        assert_eq!(expiry("exat 9223372036854775"), Some(9_223_372_036_854_775_000));
        assert_eq!(expiry("pxat 9223372036854775807"), Some(9_223_372_036_854_775_807));
    }
}
