//! Commands on single members of a sorted set, which are named, chosen at random or scanned.

use std::ops::RangeInclusive;

use ringkv_cluster::handler::UpdateContext;

use super::bounds::Direction;
use super::{edit, open, reply_entries, reply_score};
use crate::data::collections::arguments::is;
use crate::data::collections::double;
use crate::data::collections::replies::Replies;
use crate::data::collections::sample::{Sample, select};
use crate::data::collections::scan::{self, ScanOptions};
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// Scores up to 2^62 that have an exponent in other replies, but all their digits in Redis' ZSCAN of a small sorted set.
const LONG_INTEGERS: RangeInclusive<f64> = 1e17..=4_611_686_018_427_387_904.0;

/// `ZCARD key`
pub(super) fn zcard(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(open(context, 0)?.len());
    Ok(())
}

/// `ZSCORE key member`
pub(super) fn zscore(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_score(context, open(context, 0)?.score(context.args[2]));
    Ok(())
}

/// `ZMSCORE key member [member ...]`
pub(super) fn zmscore(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (set, members) = (open(context, 0)?, &context.args[2..]);
    context.array(members.len());
    for member in members {
        reply_score(context, set.score(member));
    }
    Ok(())
}

/// `ZRANK key member [WITHSCORE]` and ZREVRANK. The option is that of Redis 7.2.
pub(super) fn zrank(context: &mut UpdateContext<'_>, direction: Direction) -> Result<(), CommandError> {
    let with_score = match (&context.args[3..], direction) {
        ([], _) => false,
        ([word], _) if is(word, "WITHSCORE") => true,
        ([_], _) => return Err(CommandError::Syntax),
        (_, Direction::Ascending) => return Err(CommandError::WrongArity("zrank")),
        (_, Direction::Descending) => return Err(CommandError::WrongArity("zrevrank")),
    };
    let (set, member) = (open(context, 0)?, context.args[2]);
    let rank = set.rank(member).map(|rank| match direction {
        Direction::Ascending => rank,
        Direction::Descending => set.len() - 1 - rank,
    });
    match (rank, with_score) {
        (Some(rank), false) => context.length(rank),
        (Some(rank), true) => {
            context.array(2);
            context.length(rank);
            reply_score(context, set.score(member));
        }
        (None, false) => context.null(),
        (None, true) => context.null_array(),
    }
    Ok(())
}

/// `ZREM key member [member ...]`
pub(super) fn zrem(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut set = edit(context, 0)?;
    let len_before = set.len();
    for member in &context.args[2..] {
        set.remove(member);
    }
    context.length(len_before - set.len());
    if set.len() < len_before {
        context.store(0, set.into_value());
    }
    Ok(())
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(super) fn zrandmember(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    if context.args.len() == 2 {
        let set = open(context, 0)?;
        let entry = fastrand::choice(0..set.len()).and_then(|rank| set.get_at(rank));
        context.optional_bulk(entry.map(|(member, _)| member));
        return Ok(());
    }
    let (sample, with_scores) = Sample::parse_with(&context.args[2..], "WITHSCORES")?;
    let set = open(context, 0)?;
    sample.announce(context, set.len())?;
    let ranks = sample.indices(set.len())?;
    let entries = select(&ranks, set.iter(), |rank| set.get_at(rank));
    // Redis returns a whole sorted set from its highest score down.
    reply_entries(context, entries.len(), entries.iter().copied().rev(), with_scores)
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]`
pub(super) fn zscan(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let cursor = scan::cursor(context.args[2])?;
    let set = open(context, 0)?;
    if set.is_empty() {
        scan::reply_header(context.out, 0, 0);
        return Ok(());
    }
    let (options, has_scores) = scan_options(context.args)?;
    let (next_cursor, entries) = set.scan(cursor, options.count);
    let entries = options.select(context, entries, |(member, _)| member)?;
    Work::Bytes(entries.iter().map(|(member, _)| member.len()).sum()).announce(context)?;
    if !has_scores {
        scan::reply_header(context.out, next_cursor, entries.len());
        return context.bulks(entries.iter().map(|&(member, _)| member));
    }
    let is_small = context.current().is_some_and(|current| current.value.encoding() == Some("listpack"));
    scan::reply_header(context.out, next_cursor, 2 * entries.len());
    for (member, score) in entries {
        context.bulk(member);
        if is_small && LONG_INTEGERS.contains(&score.abs()) {
            context.bulk(format!("{score:.0}").as_bytes());
        } else {
            double::with_text(score, |text| context.bulk(text));
        }
    }
    Ok(())
}

/// The options of a ZSCAN, and whether it asks for scores.
fn scan_options(args: &[&[u8]]) -> Result<(ScanOptions, bool), CommandError> {
    let mut has_scores = true;
    let take_flag = |word: &[u8]| is(word, "NOSCORES").then(|| has_scores = false).is_some();
    Ok((ScanOptions::parse_with_flags(&args[3..], take_flag)?, has_scores))
}
