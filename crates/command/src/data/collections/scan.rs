//! The arguments and the reply that HSCAN, SSCAN and ZSCAN have in common.

use ringkv_base::codec::reply;
use ringkv_base::util::glob::Glob;
use ringkv_cluster::handler::UpdateContext;

use crate::data::key::cursor::{COUNT_DEFAULT, parse_cursor};
use crate::errors::CommandError;
use crate::pattern;
use crate::request::work::Work;

use super::arguments::{integer, is};

/// Parses a cursor.
pub(crate) fn cursor(arg: &[u8]) -> Result<u64, CommandError> {
    parse_cursor(arg).ok_or(CommandError::InvalidCursor)
}

/// The options behind the cursor.
#[derive(Clone, Debug)]
pub(crate) struct ScanOptions {
    /// About how many elements one call looks at.
    pub(crate) count: usize,
    pattern: Option<Glob>,
}

impl ScanOptions {
    /// Parses `[MATCH pattern] [COUNT count]`.
    pub(crate) fn parse(args: &[&[u8]]) -> Result<Self, CommandError> {
        Self::parse_with_flags(args, |_| false)
    }

    /// As [`Self::parse`], with further options of one word, which `take_flag` recognises.
    pub(crate) fn parse_with_flags(
        mut args: &[&[u8]],
        mut take_flag: impl FnMut(&[u8]) -> bool,
    ) -> Result<Self, CommandError> {
        let (mut count, mut text) = (COUNT_DEFAULT, None);
        loop {
            args = match *args {
                [] => return Ok(Self { count, pattern: text.map(pattern::compile).transpose()? }),
                [word, number, ref rest @ ..] if is(word, "COUNT") => {
                    let number = usize::try_from(integer(number)?).ok();
                    count = number.filter(|&number| number > 0).ok_or(CommandError::Syntax)?;
                    rest
                }
                [word, pattern, ref rest @ ..] if is(word, "MATCH") => {
                    text = (pattern != b"*").then_some(pattern);
                    rest
                }
                [word, ref rest @ ..] if take_flag(word) => rest,
                [word, ..] if is(word, "NOVALUES") => {
                    return Err(CommandError::text("ERR NOVALUES option can only be used in HSCAN"));
                }
                _ => return Err(CommandError::Syntax),
            };
        }
    }

    /// The entries of a page whose field or member, which `name_of` returns, belongs in the reply.
    pub(crate) fn select<T>(
        &self,
        context: &mut UpdateContext<'_>,
        page: impl ExactSizeIterator<Item = T>,
        name_of: impl Fn(&T) -> &[u8],
    ) -> Result<Vec<T>, CommandError> {
        Work::Elements(page.len()).announce(context)?;
        let mut entries: Vec<T> = page.collect();
        if let Some(glob) = &self.pattern {
            pattern::work(glob, entries.iter().map(|entry| name_of(entry).len()))?.announce(context)?;
            entries.retain(|entry| glob.matches(name_of(entry)));
        }
        Ok(entries)
    }
}

/// Begins a reply, which the caller completes with `elements` bulk strings.
pub(crate) fn reply_header(out: &mut Vec<u8>, next_cursor: u64, elements: usize) {
    reply::array(out, 2);
    reply::bulk(out, itoa::Buffer::new().format(next_cursor).as_bytes());
    reply::array(out, elements);
}
