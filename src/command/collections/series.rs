//! Consecutive updates of one collection in a pipeline, carried out as one update.
//!
//! They would share a round anyway. As a *series* they are also forwarded, queued and answered once, and all but the
//! first change the trees [in place](super::in_place). A series travels as `RSERIES key commands`:
//!
//! ```text
//! commands = (count word:bytes...)*          the words of each command, without its key
//! reply    = "@" (length:u32le reply)*       or one error for all commands
//! ```

use std::sync::Arc;

use bytes::{Buf, Bytes};
use smallvec::{SmallVec, smallvec};

use super::in_place;
use crate::codec::{Protocol, reply};
use crate::command::catalog::spec::CommandSpec;
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::updates::apply_update;
use crate::coordinator::{ConsistentHashingKvStore, RunScope, UpdateCommand};
use crate::handler::{Change, CurrentValue, UpdateContext};
use crate::peer::Release;
use crate::ring::Slot;
use crate::value::wire::{Reader, put_bytes, put_number};
use crate::value::{Value, ValueRef};

/// The first word of a series.
pub(in crate::command) const NAME: &[u8] = b"RSERIES";
/// What the reply of a series that was carried out begins with. No other reply does.
const REPLIES_MARK: u8 = b'@';
/// The most bytes that the words of a series have, which bounds its time and its delta.
const BYTES_MAX: usize = 8 << 10;

type Words<'a> = SmallVec<[&'a [u8]; 8]>;

/// Carries out the updates of a batch and returns their replies, as [`ConsistentHashingKvStore::update`] does.
pub async fn update_in_series(coordinator: &Arc<ConsistentHashingKvStore>, updates: Vec<UpdateCommand>) -> Vec<Bytes> {
    if !updates.windows(2).any(|pair| are_alike(&pair[0], &pair[1])) || !coordinator.replica.all_have(Release::Second) {
        return coordinator.update(updates).await;
    }
    let mut replies = Vec::with_capacity(updates.len());
    let (updates, lengths) = combine(updates);
    for (reply, length) in coordinator.update(updates).await.into_iter().zip(lengths) {
        split_reply(reply, length, &mut replies);
    }
    replies
}

fn are_alike(one: &UpdateCommand, next: &UpdateCommand) -> bool {
    one.slot == next.slot && one.protocol == next.protocol && one.keys == next.keys
}

/// The command of these words, if it may be part of a series. It has one key, and no reply that holds many elements.
fn command_of<'a>(words: impl ExactSizeIterator<Item = &'a [u8]>) -> Option<&'static CommandSpec> {
    let len = words.len();
    table::resolve(words).ok().filter(|spec| spec.fits_series(len))
}

/// How many of the first updates form a series, and about how many bytes their words take.
fn measure(updates: &[UpdateCommand]) -> (usize, usize) {
    let (mut count, mut total) = (0, 0);
    for update in updates.iter().take_while(|update| are_alike(&updates[0], update)) {
        let bytes: usize = update.args.iter().map(|word| 1 + word.len()).sum();
        if total + bytes > BYTES_MAX || command_of(update.args.iter().map(|word| &**word)).is_none() {
            break;
        }
        (count, total) = (count + 1, total + bytes);
    }
    (count, total)
}

/// Replaces updates by series where that is possible. Also returns how many commands each of the results has.
fn combine(updates: Vec<UpdateCommand>) -> (Vec<UpdateCommand>, Vec<usize>) {
    let (mut combined, mut lengths, mut rest) = (Vec::new(), Vec::new(), updates.into_iter());
    while let [first, ..] = rest.as_slice() {
        let (count, bytes) = measure(rest.as_slice());
        lengths.push(count.max(1));
        if count < 2 {
            combined.extend(rest.next());
            continue;
        }
        let (slot, key, protocol) = (first.slot, first.keys[0].clone(), first.protocol);
        let mut commands = Vec::with_capacity(bytes);
        for UpdateCommand { args, .. } in rest.by_ref().take(count) {
            put_number(&mut commands, args.len() - 1);
            args[..1].iter().chain(&args[2..]).for_each(|word| put_bytes(&mut commands, word));
        }
        combined.push(series(slot, vec![Bytes::from_static(NAME), key, commands.into()], protocol));
    }
    (combined, lengths)
}

fn series(slot: Slot, args: Vec<Bytes>, protocol: Protocol) -> UpdateCommand {
    UpdateCommand { slot, keys: smallvec![args[1].clone()], args, protocol, update_fn: apply, propose_locally: false }
}

/// Parses a series that another node has forwarded. Its commands are checked when they run.
pub(in crate::command) fn parse_update(args: Vec<Bytes>, protocol: Protocol) -> Result<UpdateCommand, CommandError> {
    let [_, key, _] = &args[..] else { return Err(CommandError::Syntax) };
    Ok(series(Slot::of_key(key), args, protocol))
}

/// Adds the replies of the `count` commands that `reply` answers.
fn split_reply(reply: Bytes, count: usize, replies: &mut Vec<Bytes>) {
    if count == 1 || reply.first() != Some(&REPLIES_MARK) {
        return replies.extend(std::iter::repeat_n(reply, count));
    }
    let mut rest = &reply[1..];
    let mut next = || {
        let length = rest.try_get_u32_le().ok()? as usize;
        rest.split_off(..length).map(|own| reply.slice_ref(own))
    };
    let malformed = || Bytes::from_static(b"-INDETERMINATE the reply of another node is malformed\r\n");
    replies.extend((0..count).map(|_| next().unwrap_or_else(malformed)));
}

/// The next command of a series, with its key.
fn take_command<'a>(reader: &mut Reader<'a>, key: &'a [u8]) -> Option<(&'static CommandSpec, Words<'a>)> {
    let count = reader.number().ok()?;
    let mut words = Words::new();
    words.extend([reader.bytes().ok()?, key]);
    for _ in 1..count {
        words.push(reader.bytes().ok()?);
    }
    Some((command_of(words.iter().copied())?, words))
}

/// The `update_fn` of a series.
fn apply(context: &mut UpdateContext<'_>, _: Option<RunScope<'_>>) {
    let (mut reader, reply_at, mut last_change) = (Reader(context.args[2]), context.out.len(), None);
    context.out.push(REPLIES_MARK);
    while !reader.0.is_empty() && context.interruption.is_none() {
        let Some((spec, words)) = take_command(&mut reader, context.args[1]) else {
            context.messages.clear();
            context.out.truncate(reply_at);
            return reply::error(context.out, &CommandError::Syntax.to_string());
        };
        context.out.extend_from_slice(&[0; size_of::<u32>()]);
        let start = context.out.len();
        apply_command(spec, &words, &mut last_change, context);
        let length = u32::try_from(context.out.len() - start).expect("a reply has one element at most");
        context.out[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
    }
    context.changes.extend(last_change.filter(|_| context.interruption.is_none()).map(|change| (0, change)));
}

/// Runs one command on what the `last_change` of the series has left, and replaces that if it writes.
fn apply_command(
    spec: &CommandSpec,
    words: &[&[u8]],
    last_change: &mut Option<Change>,
    series: &mut UpdateContext<'_>,
) {
    let version = series.current[0].map(|current| current.version).unwrap_or_default();
    // Keyspace events are made by comparing with the old value.
    let has_events = series.events.is_some();
    let (current, trees) = match last_change {
        Some(Change::Put { value: Value::Tree(trees), expires_at }) => {
            match spec.in_place
                && !has_events
                && ValueRef::Tree(trees).byte_len() < in_place::collection_bytes_max(BYTES_MAX)
            {
                true => (Some((ValueRef::String(b""), *expires_at)), Some(trees)),
                false => (Some((ValueRef::Tree(trees), *expires_at)), None),
            }
        }
        Some(Change::Put { value, expires_at }) => (Some((Value::as_ref(value), *expires_at)), None),
        Some(Change::Delete) => (None, None),
        Some(Change::Expire(_)) => unreachable!("no command of a series sets an expiry"),
        None => (series.current[0].map(|current| (current.value, current.expires_at)), None),
    };
    let current = [current.map(|(value, expires_at)| CurrentValue { value, expires_at, version })];
    let mut context = UpdateContext::new(words, series.keys, &current, series.now, series.protocol, series.out);
    (context.in_place, context.events, context.is_interruptible) = (trees, series.events, series.is_interruptible);
    apply_update(&mut context, None);
    let UpdateContext { mut changes, mut messages, interruption, .. } = context;
    series.messages.append(&mut messages);
    series.interruption = interruption;
    if let Some((_, change)) = changes.pop() {
        *last_change = Some(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::updates::parse_update;
    use crate::time::UnixMs;

    fn update(line: &str) -> UpdateCommand {
        parse_update(line.split(' ').map(|word| word.to_owned().into()).collect(), Protocol::Resp2).unwrap()
    }

    #[test]
    fn only_short_neighbours_of_one_key_are_combined() {
        let long = format!("RPUSH a {}", "e".repeat(BYTES_MAX));
        let lines = ["RPUSH a e", "LPOP a", "LPOP a 2", "RPUSH a e", "RPUSH b e", "INCR b", &long, "LPOP a", "RPOP a"];
        assert_eq!(combine(lines.map(update).into()).1, [2, 1, 1, 1, 1, 1, 2]);
        assert_eq!(combine(vec![update("RPUSH a 1234567"); 1000]).1, [512, 488]);
    }

    #[test]
    fn an_error_of_the_series_is_the_reply_to_each_command() {
        let mut replies = Vec::new();
        split_reply(Bytes::from_static(b"-NOQUORUM\r\n"), 2, &mut replies);
        split_reply(Bytes::from_static(b"@\x04\0\0\0:1\r\n\x04\0\0\0:2"), 2, &mut replies);
        assert_eq!(replies[..3], ["-NOQUORUM\r\n", "-NOQUORUM\r\n", ":1\r\n"]);
        assert!(replies[3].starts_with(b"-INDETERMINATE "));
    }

    #[test]
    fn a_series_that_is_cut_or_has_another_command_changes_nothing() {
        for commands in ["\x02\x05RPUSH\x01e\x02\x05RPUSH", "\x02\x05RPUSH\x01e\x01\x04INCR"] {
            let (args, mut out): ([&[u8]; 3], _) = ([NAME, b"k", commands.as_bytes()], Vec::new());
            let mut context = UpdateContext::new(&args, &args[1..2], &[None], UnixMs(0), Protocol::Resp2, &mut out);
            apply(&mut context, None);
            assert!(context.changes.is_empty());
            assert_eq!(context.out, b"-ERR syntax error\r\n");
        }
    }
}
