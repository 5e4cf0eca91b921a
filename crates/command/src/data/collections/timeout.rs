//! The timeout of a blocking command.

use std::time::Duration;

use crate::errors::CommandError;

/// Redis counts milliseconds in 64 bits.
const SECONDS_MAX: f64 = 9.223_372e15;

/// Parses a number of seconds, with or without a fraction. `None` stands for 0, which waits for ever.
///
/// # Errors
/// It is no number, a negative one, or too large.
pub(crate) fn parse_timeout(word: &[u8]) -> Result<Option<Duration>, CommandError> {
    let seconds = std::str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    let seconds = seconds
        .filter(|seconds| !seconds.is_nan())
        .ok_or_else(|| CommandError::text("ERR timeout is not a float or out of range"))?;
    if seconds <= -0.001 {
        return Err(CommandError::TimeoutNegative);
    } else if seconds > SECONDS_MAX {
        return Err(CommandError::text("ERR timeout is out of range"));
    }
    Ok((seconds > 0.0).then(|| Duration::from_secs_f64(seconds)))
}

/// The timeout of a command that has it as its first argument.
pub(super) fn leading_timeout(args: &[&[u8]]) -> Result<Option<Duration>, CommandError> {
    parse_timeout(args[1])
}

/// The timeout of a command that has it as its last argument.
pub(super) fn trailing_timeout(args: &[&[u8]]) -> Result<Option<Duration>, CommandError> {
    parse_timeout(args[args.len() - 1])
}
