//! The commands that read a hash.

use std::ops::Range;

use ringkv_base::value::Hash;
use ringkv_cluster::handler::UpdateContext;

use super::{open, open_whole};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::{Replies, check_size};
use crate::data::collections::sample::{Sample, select};
use crate::data::collections::scan::{self, ScanOptions};
use crate::errors::CommandError;
use crate::request::streaming::{self, put_bulk};
use crate::request::updates::UpdateContextExt;

/// How often HRANDFIELD draws among all stored fields.
const DRAWS_MAX: usize = 64;

/// HGET key field.
pub(super) fn hget(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_to_field(context, UpdateContext::optional_bulk)
}

/// Has `reply` answer with the value of the one field that the command names.
fn reply_to_field<'a>(
    context: &mut UpdateContext<'a>,
    reply: impl FnOnce(&mut UpdateContext<'a>, Option<&[u8]>),
) -> Result<(), CommandError> {
    let hash = context.current[0].map(|current| current.value);
    Ok(Hash::with_field(hash, context.args[2], context.now, |value| reply(context, value))?)
}

/// HMGET key field \[field ...\].
pub(super) fn hmget(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (hash, fields, reply_at) = (open(context)?, &context.args[2..], context.out.len());
    context.array(fields.len());
    for field in fields {
        check_size(context, reply_at)?;
        context.optional_bulk(hash.get(field));
    }
    Ok(())
}

/// HEXISTS key field.
pub(super) fn hexists(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_to_field(context, |context, value| context.integer(value.is_some().into()))
}

/// HSTRLEN key field.
pub(super) fn hstrlen(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_to_field(context, |context, value| context.length(value.map_or(0, <[u8]>::len)))
}

/// HLEN key.
pub(super) fn hlen(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    context.length(open(context)?.len());
    Ok(())
}

/// HGETALL key.
pub(super) fn hgetall(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let hash = open_whole(context)?;
    context.map(hash.len());
    if stream_words(context, &hash, 0..2) { Ok(()) } else { context.bulks(hash.iter().flat_map(<[_; 2]>::from)) }
}

/// HKEYS key.
pub(super) fn hkeys(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let hash = open_whole(context)?;
    context.array(hash.len());
    if stream_words(context, &hash, 0..1) { Ok(()) } else { context.bulks(hash.iter().map(|(field, _)| field)) }
}

/// HVALS key.
pub(super) fn hvals(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let hash = open_whole(context)?;
    context.array(hash.len());
    if stream_words(context, &hash, 1..2) { Ok(()) } else { context.bulks(hash.iter().map(|(_, value)| value)) }
}

/// Streams these `words` of each live entry of a large hash, where 0 is the field and 1 its value. Returns whether it does.
#[inline]
fn stream_words(context: &mut UpdateContext<'_>, live: &Hash<'_>, words: Range<usize>) -> bool {
    let now = context.now;
    streaming::elements(context, live.len(), move |value, rest| {
        let hash = Hash::open(Some(value)).expect(streaming::OPENS).at(now);
        let left = rest.ascending(&(0..hash.iter().len()));
        rest.append(hash.range(left), |piece, (field, value)| {
            if !hash.has_expired(field) {
                for word in &[field, value][words.clone()] {
                    put_bulk(piece, word);
                }
            }
        })
    })
}

/// HRANDFIELD key \[count \[WITHVALUES\]\].
pub(super) fn hrandfield(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    if context.args.len() == 2 {
        return random_field(context);
    }
    let (sample, with_values) = Sample::parse_with(&context.args[2..], "WITHVALUES")?;
    let hash = open_whole(context)?;
    sample.announce(context, hash.len())?;
    let entries = select(&sample.indices(hash.len())?, hash.iter(), |position| hash.get_at(position));
    if !with_values {
        context.array(entries.len());
        return context.bulks(entries.iter().map(|&(field, _)| field));
    }
    let reply_at = context.out.len();
    context.pairs(entries.len());
    for (field, value) in entries {
        check_size(context, reply_at)?;
        context.pair();
        context.bulk(field);
        context.bulk(value);
    }
    Ok(())
}

/// Replies with one field at random. Only if draws keep finding expired fields are these removed first.
fn random_field(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    fn draw<'a>(hash: &'a Hash<'_>) -> Option<&'a [u8]> {
        let (field, _) = hash.get_at(fastrand::choice(0..hash.iter().len())?)?;
        (!hash.has_expired(field)).then_some(field)
    }
    let hash = open(context)?;
    if let Some(field) = (0..DRAWS_MAX).take_while(|_| !hash.is_empty()).find_map(|_| draw(&hash)) {
        context.bulk(field);
    } else {
        let hash = open_whole(context)?;
        context.optional_bulk(draw(&hash));
    }
    Ok(())
}

/// HSCAN key cursor \[MATCH pattern\] \[COUNT count\] \[NOVALUES\]. The last option is that of Redis 7.4.
pub(super) fn hscan(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (cursor, hash) = (scan::cursor(context.args[2])?, open(context)?);
    if hash.is_empty() {
        scan::reply_header(context.out, 0, 0);
        return Ok(());
    }
    let mut words_per_entry = 2;
    let options = ScanOptions::parse_with_flags(&context.args[3..], |word| {
        is(word, "NOVALUES").then(|| words_per_entry = 1).is_some()
    })?;
    let (next, page) = hash.scan(cursor, options.count);
    let mut entries = options.select(context, page, |(field, _)| field)?;
    if hash.expired_len() > 0 {
        entries.retain(|(field, _)| !hash.has_expired(field));
    }
    scan::reply_header(context.out, next, words_per_entry * entries.len());
    context.bulks(entries.iter().flat_map(|&entry| <[_; 2]>::from(entry).into_iter().take(words_per_entry)))
}
