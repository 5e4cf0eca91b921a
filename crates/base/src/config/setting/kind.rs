//! The kinds of values that settings have: which texts are legal, and how each source words a mistake.

use crate::config::numeric_setting::{NAME_BYTES_MAX, NumericSetting, SECRET_BYTES_MAX};
use crate::config::{Secret, check_name, parse_bytes, parse_memory, parse_permissions};

const NOT_MEMORY: &str = "argument must be a memory value";
const NOT_AN_INTEGER: &str = "argument couldn't be parsed into an integer";

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// cluster.toml.
    File,
    /// A flag or an environment variable.
    Flag,
    /// A line of a redis.conf.
    Directive,
    /// CONFIG SET.
    Command,
}

impl Source {
    /// An operator is told what to write, whereas a client gets the text that Redis has for the mistake.
    pub(super) fn error(self, advice: &str, of_redis: &str) -> String {
        if self == Self::Command { of_redis } else { advice }.to_owned()
    }

    /// Whether an empty path or password stands for none, as it does in Redis.
    fn allows_empty(self) -> bool {
        matches!(self, Self::Directive | Self::Command)
    }
}

/// What the values of a setting are.
#[derive(Clone, Copy)]
pub enum Kind {
    /// A whole number in a range.
    Number(Number),
    /// From 1 to the number of nodes.
    Replicas,
    /// From 1 to the replication factor.
    Quorum,
    /// Any amount of memory.
    Memory,
    /// From 0.0 to 1.0.
    Share,
    /// Yes or no. cluster.toml may also say true or false, and on or off.
    Switch,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// The path of a file or a directory, without zero bytes.
    Path,
    /// A secret of limited length.
    Password,
    /// A name that can stand in messages.
    Name,
    /// Those of a file, in octal.
    Permissions,
    /// Pairs of seconds and changes, as in Redis' `save`.
    SaveRules,
    /// Groups of client class, hard limit, soft limit and seconds, as in Redis' `client-output-buffer-limit`.
    OutputLimits,
    /// Text with a parser of its own.
    Text(Text),
}

/// A whole number in a range.
#[derive(Clone, Copy)]
pub struct Number {
    min: i64,
    max: i64,
    units: Units,
    is_clamped: bool,
}

/// Whether a number may end in a unit such as `kb`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Units {
    Refused,
    Allowed,
    /// It may, and errors speak of an amount of memory.
    Expected,
}

/// A value with a parser of its own, whose errors are the same for all sources.
#[derive(Clone, Copy)]
pub struct Text {
    /// What stands for the value in `--help`.
    placeholder: &'static str,
    legal_values: &'static str,
    /// Makes the text that the field takes.
    check: fn(&str) -> Result<String, String>,
}

impl Kind {
    pub(in crate::config) const SHARE_ADVICE: &str = "write a share from 0.0 to 1.0 instead";
    const BOOLEAN_ADVICE: &str = "write true or false instead";

    /// Checks a value, and returns it in the form that its field takes.
    pub(super) fn check(self, value: &[u8], source: Source) -> Result<Vec<u8>, String> {
        let text = &*String::from_utf8_lossy(value);
        let checked = match self {
            Self::Path | Self::Password if value.is_empty() && source.allows_empty() => String::new(),
            Self::Path if value.is_empty() || value.contains(&0) => {
                let place = if source == Source::Flag { "flag" } else { "line" };
                return Err(format!("write a path, or leave the {place} out, instead"));
            }
            // The ranges of N, W and R depend on the rest of the file, whose reader checks them.
            Self::Path | Self::Replicas | Self::Quorum | Self::SaveRules | Self::OutputLimits => {
                return Ok(value.to_vec());
            }
            Self::Number(number) => number.parse(text, source)?.to_string(),
            Self::Memory => memory(text, source)?.to_string(),
            Self::Share => share(text)?.to_string(),
            Self::Switch => switch(text, source)?.to_string(),
            Self::Choice(words) => choice(words, text, source)?.to_owned(),
            Self::Password => password(value, source)?.reveal().to_owned(),
            Self::Name => check_name(text).map(|()| text.to_owned())?,
            Self::Permissions => parse_permissions(text)?.to_string(),
            Self::Text(Text { check, .. }) => check(text)?,
        };
        Ok(checked.into_bytes())
    }

    /// The text of a field as an operator writes it.
    pub(super) fn shown(self, text: String) -> String {
        match (self, text.parse::<u32>()) {
            (Self::Permissions, Ok(mode)) => format!("{mode:o}"),
            _ => text,
        }
    }

    /// The number to use if `value` is one that Redis takes for the setting `name` and ringkv does not. That adds a warning:
    /// most such settings are generous rather than needed.
    pub fn clamped(self, name: &str, value: &str, warnings: &mut Vec<String>) -> Option<String> {
        let Self::Number(Number { max, is_clamped: true, .. }) = self else { return None };
        if parse_bytes(without_plus(value))? <= max.cast_unsigned() {
            return None;
        }
        warnings.push(format!("`{name}` is lowered to {max}, the most that ringkv supports"));
        Some(max.to_string())
    }

    /// Whether a directive may spread the value over several words.
    #[must_use]
    pub fn has_words(self) -> bool {
        matches!(self, Self::SaveRules | Self::OutputLimits)
    }

    /// Whether cluster.toml usually has the value in quotes.
    pub(in crate::config) fn is_quoted(self) -> bool {
        !matches!(self, Self::Number(_) | Self::Replicas | Self::Quorum | Self::Share | Self::Switch)
    }

    /// What stands for the value in `--help`.
    #[must_use]
    pub fn placeholder(self) -> &'static str {
        match self {
            Self::Memory | Self::Number(Number { units: Units::Expected, .. }) => "BYTES",
            Self::Number(_) | Self::Replicas | Self::Quorum => "N",
            Self::Share => "SHARE",
            Self::Switch => "yes|no",
            Self::Choice(_) => "WORD",
            Self::Path => "PATH",
            Self::Password => "PASSWORD",
            Self::Name => "NAME",
            Self::Permissions => "MODE",
            Self::SaveRules => "RULES",
            Self::OutputLimits => "LIMITS",
            Self::Text(text) => text.placeholder,
        }
    }

    pub(super) fn legal_values(self) -> String {
        match self {
            Self::Number(Number { min, max: i64::MAX, .. }) => format!("{min} or more"),
            Self::Number(Number { min, max, .. }) => format!("{min} to {max}"),
            Self::Replicas => "1 to the number of nodes".to_owned(),
            Self::Quorum => "1 to N".to_owned(),
            Self::Memory => "bytes, or such as \"4gb\"".to_owned(),
            Self::Share => "0.0 to 1.0".to_owned(),
            Self::Switch => "yes, no".to_owned(),
            Self::Choice(words) => words.join(", "),
            Self::Path => "a path".to_owned(),
            Self::Password => format!("1 to {SECRET_BYTES_MAX} bytes"),
            Self::Name => format!("1 to {NAME_BYTES_MAX} bytes"),
            Self::Permissions => "octal, such as \"770\"".to_owned(),
            Self::SaveRules => "pairs of seconds and changes".to_owned(),
            Self::OutputLimits => "class, hard bytes, soft bytes, seconds".to_owned(),
            Self::Text(text) => text.legal_values.to_owned(),
        }
    }
}

impl Number {
    pub(in crate::config) fn between(min: i64, max: i64) -> Self {
        Self { min, max, units: Units::Refused, is_clamped: false }
    }

    pub(in crate::config) fn at_least(min: i64) -> Self {
        Self::between(min, i64::MAX)
    }

    /// With a range that other code needs as well.
    pub(in crate::config) fn of(range: &NumericSetting) -> Self {
        Self::between(range.min.cast_signed(), range.max.cast_signed())
    }

    pub(in crate::config) fn with_units(self) -> Self {
        Self { units: Units::Allowed, ..self }
    }

    pub(in crate::config) fn of_bytes(self) -> Self {
        Self { units: Units::Expected, ..self }
    }

    /// See [`Kind::clamped`].
    pub(in crate::config) fn clamped(self) -> Self {
        Self { is_clamped: true, ..self }
    }

    fn parse(self, text: &str, source: Source) -> Result<i64, String> {
        let text = if source == Source::Command { text } else { without_plus(text) };
        let is_bounded = self.max < i64::MAX;
        let not_whole = |error| format!("{error}; write a whole number");
        let number: i128 = match (self.units, parse_bytes(text), source) {
            (Units::Allowed | Units::Expected, Some(number), Source::File) => number.into(),
            (_, _, Source::File) => text.parse().map_err(|_| self.range_error(source))?,
            (Units::Expected, ..) => memory(text, source)?.into(),
            (Units::Allowed, Some(number), _) if is_bounded || i64::try_from(number).is_ok() => number.into(),
            // Redis takes no plus sign and no leading zero.
            (_, _, Source::Command) => {
                text.parse::<i64>().ok().filter(|number| number.to_string() == text).ok_or(NOT_AN_INTEGER)?.into()
            }
            (Units::Allowed, ..) if !is_bounded => text.parse().map_err(|_| self.range_error(source))?,
            _ if self.min < 0 => text.parse().map_err(not_whole)?,
            _ => text.parse::<u64>().map_err(not_whole)?.into(),
        };
        let legal = i64::try_from(number).ok().filter(|number| (self.min..=self.max).contains(number));
        legal.ok_or_else(|| self.range_error(source))
    }

    pub(in crate::config) fn range_error(self, source: Source) -> String {
        let Self { min, max, .. } = self;
        match source {
            Source::File => format!("write a whole number from {min} to {max} instead"),
            Source::Flag | Source::Directive if max == i64::MAX => format!("write a number of at least {min}"),
            Source::Flag | Source::Directive => format!("write a number from {min} to {max}"),
            Source::Command => format!("argument must be between {min} and {max} inclusive"),
        }
    }
}

impl Text {
    /// A value that the type of its field checks.
    pub(in crate::config) fn new(placeholder: &'static str, legal_values: &'static str) -> Self {
        Self { placeholder, legal_values, check: |text| Ok(text.to_owned()) }
    }

    pub(in crate::config) fn checked_by(self, check: fn(&str) -> Result<String, String>) -> Self {
        Self { check, ..self }
    }
}

impl From<Number> for Kind {
    fn from(number: Number) -> Self {
        Self::Number(number)
    }
}

impl From<Text> for Kind {
    fn from(text: Text) -> Self {
        Self::Text(text)
    }
}

fn without_plus(number: &str) -> &str {
    number.strip_prefix('+').filter(|rest| rest.starts_with(|sign: char| sign.is_ascii_digit())).unwrap_or(number)
}

fn memory(text: &str, source: Source) -> Result<u64, String> {
    parse_memory(text).map_err(|advice| source.error(&advice, NOT_MEMORY))
}

fn share(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|share| (0.0..=1.0).contains(share)).ok_or(Kind::SHARE_ADVICE)
}

fn switch(text: &str, source: Source) -> Result<bool, String> {
    match (text.to_ascii_lowercase().as_str(), source) {
        ("yes", _) | ("true" | "on", Source::File) => Ok(true),
        ("no", _) | ("false" | "off", Source::File) => Ok(false),
        (_, Source::File) => Err(Kind::BOOLEAN_ADVICE.to_owned()),
        _ => Err(source.error("write yes or no", "argument must be 'yes' or 'no'")),
    }
}

fn choice(words: &[&'static str], text: &str, source: Source) -> Result<&'static str, String> {
    words.iter().copied().find(|word| word.eq_ignore_ascii_case(text)).ok_or_else(|| {
        let all = words.join(", ");
        source
            .error(&format!("write one of {all} instead"), &format!("argument(s) must be one of the following: {all}"))
    })
}

fn password(value: &[u8], source: Source) -> Result<Secret, String> {
    let secret = str::from_utf8(value).map_err(|_| "write it in UTF-8".to_owned()).and_then(Secret::parse);
    secret.map_err(|advice| {
        source.error(&advice, &format!("argument must be UTF-8 text of at most {SECRET_BYTES_MAX} bytes"))
    })
}
