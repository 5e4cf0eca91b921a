//! Commands on hashes.

mod expiry;
mod expiry_arguments;
mod expiry_specs;
mod read;
mod specs;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use self::expiry_specs::EXPIRY_COMMANDS;
pub(crate) use self::specs::COMMANDS;
use ringkv_base::config::EventClasses;
use ringkv_base::value::{Hash, Value};
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::spec::KeyEvent;
use crate::errors::CommandError;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The hash of the command's key, which is empty if the key is missing.
#[inline]
fn open<'a>(context: &UpdateContext<'a>) -> Result<Hash<'a>, CommandError> {
    Ok(Hash::open(context.current[0].map(|current| current.value))?.at(context.now))
}

/// As [`open`], for the commands that go through all fields. The expired ones are removed from this copy.
fn open_whole<'a>(context: &mut UpdateContext<'a>) -> Result<Hash<'a>, CommandError> {
    let mut hash = open(context)?;
    if let expired @ 1.. = hash.expired_len() {
        Work::Elements(2 * expired).announce(context)?;
        hash.remove_expired(expired);
    }
    Ok(hash)
}

/// As [`open`], for the commands that may change it [in place](super::in_place).
#[inline]
fn edit<'a>(context: &mut UpdateContext<'a>) -> Result<Hash<'a>, CommandError> {
    context.in_place.take().map_or_else(|| open(context), |trees| Ok(Hash::in_place(trees)?.at(context.now)))
}

/// Stores a changed hash. A write removes more expired fields than it can add fields, so that these cannot pile up under any load.
#[inline]
fn store(context: &mut UpdateContext<'_>, mut hash: Hash<'_>) {
    hash.remove_expired(context.args.len());
    store_as_it_is(context, hash);
}

/// Stores a changed hash, and tells subscribers if it lacks expired fields that the old one had.
#[inline]
fn store_as_it_is(context: &mut UpdateContext<'_>, hash: Hash<'_>) {
    let value = hash.into_value();
    if let Some(classes) = context.events {
        tell_of_expired_fields(context, value.as_ref(), classes);
    }
    context.store(0, value);
}

#[cold]
fn tell_of_expired_fields(context: &mut UpdateContext<'_>, new: Option<&Value>, classes: EventClasses) {
    let expired_in = |value| Hash::open(value).map_or(0, |hash| hash.at(context.now).expired_len());
    if expired_in(new.map(Value::as_ref)) < expired_in(context.current[0].map(|current| current.value)) {
        KeyEvent::FIELDS_EXPIRED.add_messages(context.keys[0], classes, &mut context.messages);
    }
}
