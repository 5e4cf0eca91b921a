//! The forms that IDs take in arguments.

use ringkv_base::time::UnixMs;
use ringkv_base::value::stream::StreamId;

use crate::errors::CommandError;

/// Leading zeros are allowed up to this length of the whole ID.
const TEXT_BYTES_MAX: usize = 127;

/// The ID that XADD is asked to give its entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NewId {
    /// `*`
    Automatic,
    /// `ms-*`
    InMillisecond(u64),
    Exact(StreamId),
}

impl NewId {
    pub(super) fn parse(arg: &[u8]) -> Result<Self, CommandError> {
        match arg {
            b"*" => Ok(Self::Automatic),
            [ms @ .., b'-', b'*'] if arg.len() <= TEXT_BYTES_MAX => number(ms).map(Self::InMillisecond),
            _ => exact(arg).map(Self::Exact),
        }
    }

    /// The ID in a stream whose lowest free ID is `next`. It is below `next` if the request cannot be met.
    pub(super) fn resolve(self, next: StreamId, now: UnixMs) -> StreamId {
        match self {
            Self::Automatic => next.max(StreamId::new(now.0, 0)),
            Self::InMillisecond(ms) if ms == next.ms => next,
            Self::InMillisecond(ms) => StreamId::new(ms, 0),
            Self::Exact(id) => id,
        }
    }
}

/// Parses `ms-sequence`, or `ms` for `ms-0`.
pub(super) fn exact(arg: &[u8]) -> Result<StreamId, CommandError> {
    parse(arg, 0)
}

/// Parses an ID, or `-` or `+` for the lowest or highest one.
pub(super) fn bound(arg: &[u8], default_sequence: u64) -> Result<StreamId, CommandError> {
    match arg {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => parse(arg, default_sequence),
    }
}

/// Parses the start of a range, which `(` excludes, and returns the first ID in the range.
pub(super) fn start(arg: &[u8]) -> Result<StreamId, CommandError> {
    let [b'(', id @ ..] = arg else { return bound(arg, 0) };
    parse(id, 0)?.successor().ok_or_else(|| CommandError::text("ERR invalid start ID for the interval"))
}

/// Parses the end of a range, which `(` excludes, and returns the last ID in the range.
pub(super) fn end(arg: &[u8]) -> Result<StreamId, CommandError> {
    let [b'(', id @ ..] = arg else { return bound(arg, u64::MAX) };
    parse(id, u64::MAX)?.predecessor().ok_or_else(|| CommandError::text("ERR invalid end ID for the interval"))
}

fn parse(arg: &[u8], default_sequence: u64) -> Result<StreamId, CommandError> {
    if arg.len() > TEXT_BYTES_MAX {
        return Err(invalid());
    }
    Ok(match memchr::memchr(b'-', arg) {
        Some(dash) => StreamId::new(number(&arg[..dash])?, number(&arg[dash + 1..])?),
        None => StreamId::new(number(arg)?, default_sequence),
    })
}

/// Unlike other integers, a part of an ID may begin with spaces, a plus sign and zeros.
fn number(text: &[u8]) -> Result<u64, CommandError> {
    str::from_utf8(text.trim_ascii_start()).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
}

fn invalid() -> CommandError {
    CommandError::text("ERR Invalid stream ID specified as stream command argument")
}
