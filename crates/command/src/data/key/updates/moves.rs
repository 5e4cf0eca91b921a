//! The handlers of the updates that give a value another key: RENAME, RENAMENX, COPY, MOVE and RCOPYTAG.

use ringkv_base::codec::LARGE_BULK_BYTES;
use ringkv_base::database::{Database, name_of};
use ringkv_base::value::ValueRef;
use ringkv_cluster::handler::{CurrentValue, UpdateContext};

use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::key::qualify::{parse_database, parse_qualified_copy};
use crate::errors::CommandError;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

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
