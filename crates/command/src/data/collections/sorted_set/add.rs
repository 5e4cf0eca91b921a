//! ZADD and ZINCRBY: adding members and changing their scores, under conditions.

use std::cmp::Ordering;

use ringkv_cluster::handler::UpdateContext;
use smallvec::SmallVec;

use super::{edit, reply_score};
use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::collections::arguments::{double, is};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;

/// The options of ZADD.
#[derive(Clone, Copy, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each stands for a keyword that may be given with any other")]
pub(crate) struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    increments: bool,
}

impl AddOptions {
    /// Takes NX, XX or CH, which GEOADD has too. Returns false for any other word.
    pub(crate) fn take_common(&mut self, word: &[u8]) -> bool {
        set_flag(word, [("NX", &mut self.only_new), ("XX", &mut self.only_existing), ("CH", &mut self.counts_changed)])
    }

    /// Takes any option of ZADD. Returns false for any other word.
    fn take(&mut self, word: &[u8]) -> bool {
        self.take_common(word)
            || set_flag(
                word,
                [("GT", &mut self.only_greater), ("LT", &mut self.only_less), ("INCR", &mut self.increments)],
            )
    }

    /// Fails if the options contradict each other or the number of entries.
    pub(crate) fn check(self, entries: usize) -> Result<(), CommandError> {
        let error = if self.only_new && self.only_existing {
            "ERR XX and NX options at the same time are not compatible"
        } else if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if self.increments && entries > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else {
            return Ok(());
        };
        Err(CommandError::text(error))
    }

    /// The score that a member gets, or `None` if a condition does not hold.
    fn new_score(self, old: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        if self.only_new {
            return Ok(None);
        }
        let new = if self.increments { old + given } else { given };
        let is_refused = match new.partial_cmp(&old) {
            Some(Ordering::Less) => self.only_greater,
            Some(Ordering::Equal) => self.only_greater || self.only_less,
            Some(Ordering::Greater) => self.only_less,
            None => return Err(CommandError::text("ERR resulting score is not a number (NaN)")),
        };
        Ok((!is_refused).then_some(new))
    }
}

/// Sets the flag that `word` names, and tells whether there is one.
fn set_flag(word: &[u8], flags: [(&str, &mut bool); 3]) -> bool {
    let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(word, name)) else { return false };
    *flag = true;
    true
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]`
pub(super) fn zadd(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    parse_and_add(context, AddOptions::default())
}

/// `ZINCRBY key increment member`
pub(super) fn zincrby(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    parse_and_add(context, AddOptions { increments: true, ..AddOptions::default() })
}

fn parse_and_add(context: &mut UpdateContext<'_>, mut options: AddOptions) -> Result<(), CommandError> {
    let args = &context.args[2..];
    let keywords =
        args.iter().take_while(|word| word.first().is_some_and(u8::is_ascii_alphabetic) && options.take(word)).count();
    let (pairs @ [_, ..], []) = args[keywords..].as_chunks() else { return Err(CommandError::Syntax) };
    options.check(pairs.len())?;
    let mut entries = SmallVec::<[_; 4]>::with_capacity(pairs.len());
    for &[score, member] in pairs {
        entries.push((member, double(score)?));
    }
    add(context, options, &entries)
}

/// Adds members to the first key, and replies as ZADD does.
pub(crate) fn add(
    context: &mut UpdateContext<'_>,
    options: AddOptions,
    entries: &[(&[u8], f64)],
) -> Result<(), CommandError> {
    let mut set = edit(context, 0)?;
    let (len_before, mut changed, mut last_score) = (set.len(), 0, None);
    for &(member, given) in entries {
        let mut new_score = Ok(None);
        let old = set.update(member, |old| {
            new_score = options.new_score(old, given);
            *new_score.as_ref().ok()?
        });
        last_score = new_score?;
        changed += usize::from(last_score.is_some() && last_score != old);
    }
    if options.increments {
        reply_score(context, last_score);
    } else {
        context.length(if options.counts_changed { changed } else { set.len() - len_before });
    }
    if changed > 0 {
        context.store(0, set.into_value());
    }
    Ok(())
}

/// The events of ZADD, which are those of ZINCRBY if it has the option INCR.
pub(super) fn zadd_events(events: &mut EventList<'_, '_>) {
    let mut options = AddOptions::default();
    for word in &events.context.args[2..] {
        if !options.take(word) {
            break;
        }
    }
    events.edit_all(KeyEvent('z', if options.increments { "zincr" } else { "zadd" }));
}
