//! The options of SORT.

use super::pattern::Pattern;
use crate::data::collections::arguments::integer;
use crate::errors::CommandError;

/// Everything behind the key.
#[derive(Debug)]
pub(super) struct SortOptions<'a> {
    /// What is compared in the place of each element; `None` if the elements stay in their order.
    pub(super) by: Option<Pattern<'a>>,
    /// What is returned for each element; at least one pattern.
    pub(super) get: Vec<Pattern<'a>>,
    pub(super) skip: usize,
    pub(super) take: usize,
    pub(super) is_descending: bool,
    /// Whether bytes are compared instead of numbers.
    pub(super) is_alphabetic: bool,
    pub(super) destination: Option<&'a [u8]>,
}

impl<'a> SortOptions<'a> {
    /// Parses `[BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]`.
    pub(super) fn parse(mut args: &[&'a [u8]], may_store: bool) -> Result<Self, CommandError> {
        let mut options = Self {
            by: Some(Pattern::Element),
            get: Vec::new(),
            skip: 0,
            take: usize::MAX,
            is_descending: false,
            is_alphabetic: false,
            destination: None,
        };
        while let Some(word) = args.split_off_first() {
            let mut value = || args.split_off_first().copied().ok_or(CommandError::Syntax);
            match word.to_ascii_uppercase().as_slice() {
                b"ASC" => options.is_descending = false,
                b"DESC" => options.is_descending = true,
                b"ALPHA" => options.is_alphabetic = true,
                b"LIMIT" => {
                    let (offset, count) = (value()?, value()?);
                    options.skip = usize::try_from(integer(offset)?).unwrap_or(0);
                    options.take = usize::try_from(integer(count)?).unwrap_or(usize::MAX);
                }
                // A pattern without `*` turns sorting off, whatever other patterns follow.
                b"BY" => options.by = options.by.and(Some(Pattern::parse(value()?)).filter(Pattern::names_keys)),
                b"GET" => options.get.push(Pattern::parse(value()?)),
                b"STORE" if may_store => options.destination = Some(value()?),
                _ => return Err(CommandError::Syntax),
            }
        }
        if options.get.is_empty() {
            options.get.push(Pattern::Element);
        }
        Ok(options)
    }
}
