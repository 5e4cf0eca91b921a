//! The arguments of the commands for the expiry of fields, with the errors of Redis 8.
//!
//! Options may stand before or behind `FIELDS numfields field ...`.

use ringkv_base::rdb::FIELD_EXPIRY_MAX;
use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::UpdateContext;

use crate::data::collections::arguments::{integer, is};
use crate::data::key::read_query::TimeUnit;
use crate::data::key::updates::expire::{ExpireCondition, unix_ms};
use crate::errors::{CommandError, sanitize};
use crate::integer::{parse_i64, saturating_i64};

type Words<'a> = &'a [&'a [u8]];

/// How a number states a time.
#[derive(Clone, Copy)]
pub(super) enum TimeForm {
    /// It counts from now.
    Relative(TimeUnit),
    /// It is a Unix time.
    Absolute(TimeUnit),
}

impl TimeForm {
    fn of_option(word: &[u8]) -> Option<Self> {
        [
            ("EX", Self::Relative(TimeUnit::Seconds)),
            ("PX", Self::Relative(TimeUnit::Milliseconds)),
            ("EXAT", Self::Absolute(TimeUnit::Seconds)),
            ("PXAT", Self::Absolute(TimeUnit::Milliseconds)),
        ]
        .into_iter()
        .find_map(|(name, form)| is(word, name).then_some(form))
    }

    /// The unit, and the time from which the number counts.
    fn scale(self, now: UnixMs) -> (TimeUnit, UnixMs) {
        match self {
            Self::Relative(unit) => (unit, now),
            Self::Absolute(unit) => (unit, UnixMs(0)),
        }
    }

    fn parse(self, word: &[u8], context: &UpdateContext<'_>) -> Result<UnixMs, CommandError> {
        let (number, (unit, base)) = (integer(word)?, self.scale(context.now));
        if number < 0 {
            return Err(CommandError::text("ERR invalid expire time, must be >= 0"));
        }
        let at = unix_ms(number, unit, saturating_i64(base.0)).map(|at| UnixMs(at.unsigned_abs()));
        at.filter(|&at| at <= FIELD_EXPIRY_MAX).ok_or_else(|| {
            let command = String::from_utf8_lossy(context.args[0]).to_lowercase();
            CommandError::text(format!("ERR invalid expire time in '{command}' command"))
        })
    }

    /// The number for a time that has not passed. Seconds are rounded up.
    pub(super) fn number(self, at: UnixMs, now: UnixMs) -> i64 {
        let (unit, base) = self.scale(now);
        saturating_i64((at.0 - base.0).div_ceil(if unit == TimeUnit::Seconds { 1000 } else { 1 }))
    }
}

/// What a command does to the expiry of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewExpiry {
    Keep,
    Persist,
    At(UnixMs),
    /// The time has passed, so the field is deleted.
    Passed,
}

impl NewExpiry {
    pub(super) fn at(at: UnixMs, now: UnixMs) -> Self {
        if at > now { Self::At(at) } else { Self::Passed }
    }
}

/// The arguments of HEXPIRE and its variants.
pub(super) struct Expire<'a> {
    pub(super) at: UnixMs,
    pub(super) condition: Option<ExpireCondition>,
    pub(super) fields: Words<'a>,
}

impl<'a> Expire<'a> {
    pub(super) fn parse(context: &UpdateContext<'a>, form: TimeForm) -> Result<Self, CommandError> {
        let at = form.parse(context.args[2], context)?;
        let (mut words, mut fields, mut condition, mut has_several) = (&context.args[3..], None, None, false);
        while let Some(&word) = words.split_off_first() {
            if is(word, "FIELDS") {
                check_first_block(fields)?;
                if words.len() < 2 {
                    return Err(CommandError::text("ERR FIELDS requires at least numfields and one field argument"));
                }
                fields = Some(take_fields(&mut words, 1, "ERR Parameter `numFields` should be greater than 0")?);
            } else {
                let named = ExpireCondition::named(word).ok_or_else(|| unknown_argument(word))?;
                has_several |= condition.replace(named).is_some_and(|other| other != named);
            }
        }
        let fields = fields.ok_or_else(missing_fields)?;
        if has_several {
            return Err(CommandError::text("ERR Multiple condition flags specified"));
        }
        Ok(Self { at, condition, fields })
    }
}

/// The two commands that read or write fields and change their expiries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Get,
    Set,
}

/// The arguments of HGETEX and HSETEX.
pub(super) struct AccessOptions<'a> {
    pub(super) expiry: NewExpiry,
    /// FXX or FNX: whether all fields have to exist, or none.
    pub(super) fields_exist: Option<bool>,
    /// XX or NX of Valkey: whether the key has to exist or not.
    pub(super) key_exists: Option<bool>,
    /// The fields, each followed by its value for HSETEX.
    pub(super) fields: Words<'a>,
}

impl<'a> AccessOptions<'a> {
    pub(super) fn parse(context: &UpdateContext<'a>, access: Access) -> Result<Self, CommandError> {
        let (command, words_per_field, (timeless, its_expiry), default) = match access {
            Access::Get => ("hgetex", 1, ("PERSIST", NewExpiry::Persist), NewExpiry::Keep),
            Access::Set => ("hsetex", 2, ("KEEPTTL", NewExpiry::Keep), NewExpiry::Persist),
        };
        let (mut words, mut fields, mut expiry) = (&context.args[2..], None, None);
        let (mut fields_exist, mut key_exists) = (None, None);
        while let Some(&word) = words.split_off_first() {
            let form = TimeForm::of_option(word);
            if is(word, "FIELDS") {
                check_first_block(fields)?;
                if words.is_empty() {
                    return Err(CommandError::WrongArity(command));
                }
                fields = Some(take_fields(&mut words, words_per_field, "ERR invalid number of fields")?);
            } else if form.is_some() || is(word, timeless) {
                if expiry.is_some() {
                    let text = format!("ERR Only one of EX, PX, EXAT, PXAT or {timeless} arguments can be specified");
                    return Err(CommandError::text(text));
                }
                expiry = Some(form.map_or(Ok(its_expiry), |form| take_time(&mut words, form, context))?);
            } else if access == Access::Set && (is(word, "FXX") || is(word, "FNX")) {
                if fields_exist.replace(is(word, "FXX")).is_some() {
                    return Err(CommandError::text("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else if access == Access::Set && (is(word, "XX") || is(word, "NX")) {
                if key_exists.replace(is(word, "XX")) == Some(is(word, "NX")) {
                    return Err(CommandError::Syntax);
                }
            } else {
                return Err(unknown_argument(word));
            }
        }
        Ok(Self {
            expiry: expiry.unwrap_or(default),
            fields_exist,
            key_exists,
            fields: fields.ok_or_else(missing_fields)?,
        })
    }
}

/// The fields of a command without options: `FIELDS numfields field ...` behind the key.
pub(super) fn only_fields(args: Words<'_>) -> Result<Words<'_>, CommandError> {
    if !is(args[2], "FIELDS") {
        return Err(CommandError::text("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    let count =
        positive(args[3]).ok_or_else(|| CommandError::text("ERR Number of fields must be a positive integer"))?;
    if count != args.len() - 4 {
        return Err(CommandError::text("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(&args[4..])
}

/// Takes a count, which has to be there, and that many fields.
fn take_fields<'a>(
    words: &mut Words<'a>,
    words_per_field: usize,
    invalid_count: &'static str,
) -> Result<Words<'a>, CommandError> {
    let count = positive(words[0]).filter(|&count| i32::try_from(count).is_ok());
    let len = count.ok_or_else(|| CommandError::text(invalid_count))? * words_per_field;
    let (fields, rest) =
        words[1..].split_at_checked(len).ok_or_else(|| CommandError::text("ERR wrong number of arguments"))?;
    *words = rest;
    Ok(fields)
}

fn take_time(words: &mut Words<'_>, form: TimeForm, context: &UpdateContext<'_>) -> Result<NewExpiry, CommandError> {
    let word = words.split_off_first().ok_or_else(|| CommandError::text("ERR missing expire time"))?;
    Ok(NewExpiry::at(form.parse(word, context)?, context.now))
}

fn positive(word: &[u8]) -> Option<usize> {
    usize::try_from(parse_i64(word)?).ok().filter(|&number| number > 0)
}

fn check_first_block(earlier: Option<Words<'_>>) -> Result<(), CommandError> {
    earlier.map_or(Ok(()), |_| Err(CommandError::text("ERR FIELDS keyword specified multiple times")))
}

fn missing_fields() -> CommandError {
    CommandError::text("ERR missing FIELDS argument")
}

fn unknown_argument(word: &[u8]) -> CommandError {
    CommandError::text(format!("ERR unknown argument: {}", sanitize(word)))
}
