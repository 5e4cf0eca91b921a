//! The commands that change a hash.

use crate::command::collections::arguments::integer;
use crate::command::errors::CommandError;
use crate::command::integer::parse_i64;
use crate::command::string::long_double::LongDouble;
use crate::command::updates::UpdateContextExt;
use crate::handler::UpdateContext;

use super::edit;

/// HSET key field value \[field value ...\].
pub(super) fn hset(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_fields(context, "hset").map(|added| context.length(added))
}

/// HMSET key field value \[field value ...\].
pub(super) fn hmset(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    set_fields(context, "hmset").map(|_| context.ok())
}

/// Returns the number of new fields. As in Redis, setting a field to the value that it has is a write for WATCH.
fn set_fields(context: &mut UpdateContext<'_>, command: &'static str) -> Result<usize, CommandError> {
    let (pairs, []) = context.args[2..].as_chunks() else { return Err(CommandError::WrongArity(command)) };
    let mut hash = edit(context)?;
    let added = pairs.iter().filter(|[field, value]| hash.insert(field, value)).count();
    context.store(0, hash.into_value());
    Ok(added)
}

/// HSETNX key field value.
pub(super) fn hsetnx(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut hash, field) = (edit(context)?, context.args[2]);
    let is_new = hash.get(field).is_none();
    if is_new {
        hash.insert(field, context.args[3]);
        context.store(0, hash.into_value());
    }
    context.integer(is_new.into());
    Ok(())
}

/// HDEL key field \[field ...\].
pub(super) fn hdel(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut hash = edit(context)?;
    let removed = context.args[2..].iter().filter(|field| hash.remove(field)).count();
    if removed > 0 {
        context.store(0, hash.into_value());
    }
    context.length(removed);
    Ok(())
}

/// HINCRBY key field increment.
pub(super) fn hincrby(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (field, increment) = (context.args[2], integer(context.args[3])?);
    let mut hash = edit(context)?;
    let number = hash.get(field).map_or(Some(0), parse_i64);
    let number = number.ok_or_else(|| CommandError::text("ERR hash value is not an integer"))?;
    let sum = number.checked_add(increment).ok_or(CommandError::IncrementWouldOverflow)?;
    hash.insert(field, itoa::Buffer::new().format(sum).as_bytes());
    context.store(0, hash.into_value());
    context.integer(sum);
    Ok(())
}

/// HINCRBYFLOAT key field increment.
pub(super) fn hincrbyfloat(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (field, increment) = (context.args[2], LongDouble::parse(context.args[3]).ok_or(CommandError::NotAFloat)?);
    if increment.is_infinite() {
        return Err(CommandError::text("ERR value is NaN or Infinity"));
    }
    let mut hash = edit(context)?;
    let number = LongDouble::parse(hash.get(field).unwrap_or(b"0"));
    let number = number.ok_or_else(|| CommandError::text("ERR hash value is not a float"))?;
    let sum = number.checked_add(increment).ok_or(CommandError::InfiniteSum)?.text();
    hash.insert(field, sum.as_bytes());
    context.store(0, hash.into_value());
    context.bulk(sum.as_bytes());
    Ok(())
}
