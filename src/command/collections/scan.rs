//! The arguments and the reply that HSCAN, SSCAN and ZSCAN have in common.

use crate::codec::reply;
use crate::command::errors::CommandError;
use crate::command::key::cursor::{COUNT_DEFAULT, parse_cursor};
use crate::glob::{self, Case};

use super::arguments::{integer, is};

/// Parses a cursor.
pub(crate) fn cursor(arg: &[u8]) -> Result<u64, CommandError> {
    parse_cursor(arg).ok_or(CommandError::InvalidCursor)
}

/// The options behind the cursor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanOptions<'a> {
    /// About how many elements one call looks at.
    pub(crate) count: usize,
    pattern: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    /// Parses `[MATCH pattern] [COUNT count]`.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        Self::parse_with_flags(args, |_| false)
    }

    /// As [`Self::parse`], with further options of one word, which `take_flag` recognises.
    pub(crate) fn parse_with_flags(
        mut args: &[&'a [u8]],
        mut take_flag: impl FnMut(&[u8]) -> bool,
    ) -> Result<Self, CommandError> {
        let mut options = Self { count: COUNT_DEFAULT, pattern: None };
        loop {
            args = match *args {
                [] => return Ok(options),
                [word, count, ref rest @ ..] if is(word, "COUNT") => {
                    let count = usize::try_from(integer(count)?).ok();
                    options.count = count.filter(|&count| count > 0).ok_or(CommandError::Syntax)?;
                    rest
                }
                [word, pattern, ref rest @ ..] if is(word, "MATCH") => {
                    options.pattern = (pattern != b"*").then_some(pattern);
                    rest
                }
                [word, ref rest @ ..] if take_flag(word) => rest,
                _ => return Err(CommandError::Syntax),
            };
        }
    }

    /// Whether a field or member belongs in the reply.
    pub(crate) fn matches(&self, member: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, member, Case::Sensitive))
    }
}

/// Begins a reply, which the caller completes with `elements` bulk strings.
pub(crate) fn reply_header(out: &mut Vec<u8>, next_cursor: u64, elements: usize) {
    reply::array(out, 2);
    reply::bulk(out, itoa::Buffer::new().format(next_cursor).as_bytes());
    reply::array(out, elements);
}
