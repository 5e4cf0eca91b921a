//! RENAME, RENAMENX and COPY as one update, and the steps that they consist of where one is not enough.
//!
//! Each step is an update of one key that clients cannot send. RHOLD reads the source, RPLACE writes its value to the
//! destination, RTAKE deletes the source if it is unchanged, and RSETTLE gives the destination its true expiry or
//! deletes it. Until then the destination has a temporary expiry that no other value has (the argument `mark`), by
//! which the steps recognise it.

use bytes::Bytes;
use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::database::{Database, name_of};
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Value, ValueRef};
use ringkv_cluster::handler::{CurrentValue, UpdateContext};

use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::key::qualify::{parse_database, parse_qualified_copy};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The word for no expiry.
const NEVER: Bytes = Bytes::from_static(b"-");
/// Length of the expiry that precedes the value in the reply to RHOLD.
pub(crate) const EXPIRY_BYTES: usize = size_of::<u64>();

/// Set in that expiry if the value is an encoded collection. No key expires so late.
pub(crate) const COLLECTION_BIT: u64 = 1 << 63;
/// Says the same before the expiry that follows the value in RPLACE and RTAKE.
const COLLECTION_PREFIX: &[u8] = b"c";

/// RENAME key newkey.
pub(crate) fn rename(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let current = context.current[0].ok_or(CommandError::NoSuchKey)?;
    move_unless_same(context, current)?;
    context.ok();
    Ok(())
}

/// RENAMENX key newkey.
pub(crate) fn rename_nx(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let current = context.current[0].ok_or(CommandError::NoSuchKey)?;
    let is_free = context.current[1].is_none();
    if is_free {
        move_unless_same(context, current)?;
    }
    context.integer(i64::from(is_free));
    Ok(())
}

fn move_unless_same(context: &mut UpdateContext<'_>, current: CurrentValue<'_>) -> Result<(), CommandError> {
    if context.args[1] != context.args[2] {
        put_copy(context, current, 0)?;
        context.delete(0);
    }
    Ok(())
}

/// Gives the second key this value, by which the keys grow by so many bytes.
fn put_copy(context: &mut UpdateContext<'_>, source: CurrentValue<'_>, growth: usize) -> Result<(), CommandError> {
    let bytes = source.value.byte_len();
    if bytes >= LARGE_BULK_BYTES
        && let Some(value) = source.shared()
    {
        reserve::shared_value(context, bytes, growth)?;
        note_shared(context, growth);
        context.put(1, value, source.expires_at);
        return Ok(());
    }
    if !matches!(source.value, ValueRef::Tree(_)) {
        Work::Pass(bytes).announce(context)?;
        reserve::building(context, || bytes)?;
    }
    reserve::write(context, bytes, growth)?;
    if matches!(source.value, ValueRef::Tree(_)) {
        note_shared(context, growth);
    }
    context.put(1, source.value.to_value(), source.expires_at);
    Ok(())
}

/// Notes that the keys grow by so many bytes without taking further memory.
fn note_shared(context: &UpdateContext<'_>, growth: usize) {
    if let Some(memory) = context.memory {
        memory.growth().note_shared(growth);
    }
}

/// COPY source destination [DB destination-db] [REPLACE].
pub(crate) fn copy(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let replace = parse_qualified_copy(context.args[2], context.args[3..].iter().copied())?;
    if context.args[1] == context.args[2] {
        return Err(CommandError::SameObject);
    }
    let current = context.current[0].filter(|_| replace || context.current[1].is_none());
    if let Some(current) = current {
        put_copy(context, current, reserve::growth(context, 1, current.value.memory_len()))?;
    }
    context.integer(i64::from(current.is_some()));
    Ok(())
}

/// A value to move or copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MovedValue {
    pub(crate) value: Bytes,
    pub(crate) is_collection: bool,
    pub(crate) expires_at: Option<UnixMs>,
}

impl MovedValue {
    pub(crate) fn into_words(self) -> [Bytes; 2] {
        let prefix = if self.is_collection { COLLECTION_PREFIX } else { b"" };
        [self.value, [prefix, &format_expiry(self.expires_at)].concat().into()]
    }
}

/// Reads the words of a [`MovedValue`] behind the key.
fn parse_moved(context: &mut UpdateContext<'_>) -> Result<(Value, Option<UnixMs>), CommandError> {
    let (value, expiry) = (context.args[2], context.args[3]);
    if expiry.starts_with(COLLECTION_PREFIX) {
        Work::Bytes(value.len()).announce(context)?;
    }
    let value = Bytes::copy_from_slice(value);
    match expiry.strip_prefix(COLLECTION_PREFIX) {
        Some(expiry) => Ok((Value::decode_collection(value).map_err(|_| CommandError::Syntax)?, parse_expiry(expiry)?)),
        None => Ok((value.into(), parse_expiry(expiry)?)),
    }
}

/// RHOLD key.
pub(crate) fn rhold(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    match context.current[0] {
        None => context.null(),
        Some(current) => {
            if current.value.as_string().is_none() {
                Work::Bytes(current.value.byte_len()).announce(context)?;
            }
            reserve::building(context, || current.value.byte_len())?;
            let expiry = current.expires_at.map_or(0, |at| at.0);
            let kind = if current.value.as_string().is_some() { 0 } else { COLLECTION_BIT };
            let mut held = (expiry | kind).to_be_bytes().to_vec();
            current.value.encode(&mut held);
            context.bulk(&held);
        }
    }
    Ok(())
}

/// RPLACE key value expiry earlier-mark [NX]: 1 if it has written the value, 2 if over an equal one of another writer,
/// 0 if the present value has to stay.
pub(crate) fn rplace(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let ((value, expires_at), before) = (parse_moved(context)?, parse_expiry(context.args[4])?);
    let theirs = context.current[0].filter(|current| before.is_none() || current.expires_at != before);
    let result = match theirs {
        Some(_) if context.args.len() > 5 => 0,
        Some(current) if current.value == value.as_ref() => 2,
        Some(_) | None => 1,
    };
    if result > 0 {
        context.put(0, value, expires_at);
    }
    context.integer(result);
    Ok(())
}

/// RTAKE key value expiry: 1 if the key had both and is deleted, 0 if it does not exist, -1 if it has others.
pub(crate) fn rtake(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (value, expires_at) = parse_moved(context)?;
    let result = match context.current[0] {
        None => 0,
        Some(current) if current.value == value.as_ref() && current.expires_at == expires_at => {
            context.delete(0);
            1
        }
        Some(_) => -1,
    };
    context.integer(result);
    Ok(())
}

/// RSETTLE key mark [expiry]: sets the true expiry, or deletes the key if none is given; 0 if nothing has this mark.
pub(crate) fn rsettle(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let temp_expiry = parse_expiry(context.args[2])?;
    let expiry = context.args.get(3).map(|word| parse_expiry(word)).transpose()?;
    let moved = context.current[0].filter(|current| current.expires_at == temp_expiry);
    match (moved, expiry) {
        (None, _) => {}
        (Some(_), None) => context.delete(0),
        (Some(_), Some(expires_at)) => context.expire(0, expires_at),
    }
    context.integer(i64::from(moved.is_some()));
    Ok(())
}

pub(crate) fn format_expiry(expires_at: Option<UnixMs>) -> Bytes {
    expires_at.map_or(NEVER, |at| Bytes::from(at.0.to_string()))
}

fn parse_expiry(word: &[u8]) -> Result<Option<UnixMs>, CommandError> {
    if word == NEVER {
        return Ok(None);
    }
    let at = parse_i64(word).and_then(|at| u64::try_from(at).ok()).ok_or(CommandError::NotAnInteger)?;
    Ok(Some(UnixMs(at)))
}

/// MOVE key db. A name has the same slot in every database, so this is one update in any cluster.
pub(crate) fn move_key(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let destination = parse_database(context.args[2])?.qualify(name_of(context.keys[0]));
    match *context.current {
        _ if Database::of(&destination) == Database::of(context.keys[0]) => return Err(CommandError::SameObject),
        [Some(_)] => context.more_keys.push(destination),
        [Some(source), None] => {
            put_copy(context, source, 0)?;
            context.delete(0);
            context.integer(1);
        }
        _ => context.integer(0),
    }
    Ok(())
}

/// RCOPYTAG former-key key [former-key key ...]: copies each value that still has its former key, unless its name has got a later one.
/// Clients wait for it, so it is not refused for lack of memory. That was checked before the rules changed.
pub(crate) fn copy_to_tag(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    Work::Pass(context.current.iter().flatten().map(|current| current.value.byte_len()).sum()).announce(context)?;
    for (pair, keys) in context.current.as_chunks().0.iter().enumerate() {
        if let [Some(former), None] = keys {
            context.put(2 * pair + 1, former.value.to_value(), former.expires_at);
        }
    }
    context.ok();
    Ok(())
}

/// The events of RENAME and RENAMENX.
pub(crate) fn rename_events(events: &mut EventList<'_, '_>) {
    add_events(events, "rename_from", "rename_to");
}

/// The events of MOVE.
pub(crate) fn move_events(events: &mut EventList<'_, '_>) {
    add_events(events, "move_from", "move_to");
}

/// As in Redis, the destination is new even if it had a value.
fn add_events(events: &mut EventList<'_, '_>, from: &'static str, to: &'static str) {
    events.push(1, EventList::NEW);
    events.push(0, KeyEvent('g', from));
    events.push(1, KeyEvent('g', to));
}
