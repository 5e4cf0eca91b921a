//! The commands that read and change when the fields of a hash expire, and their keyspace events.

use ringkv_base::value::Hash;
use ringkv_cluster::handler::UpdateContext;

use super::expiry_arguments::{Access, AccessOptions, Expire, NewExpiry, TimeForm, only_fields};
use super::{edit, open, store, store_as_it_is};
use crate::catalog::spec::{EventList, KeyEvent};
use crate::data::collections::arguments::integer;
use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::integer::saturating_i64;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The replies for a single field.
const MISSING: i64 = -2;
const NO_EXPIRY: i64 = -1;
const CONDITION_UNMET: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// HEXPIRE key time \[NX | XX | GT | LT\] FIELDS numfields field \[field ...\], and its three variants.
pub(super) fn hexpire(context: &mut UpdateContext<'_>, form: TimeForm) -> Result<(), CommandError> {
    let mut hash = edit(context)?;
    let Expire { at, condition, fields } = Expire::parse(context, form)?;
    let (expiry, mut has_changed) = (NewExpiry::at(at, context.now), false);
    context.array(fields.len());
    for field in fields {
        if hash.get(field).is_none() {
            context.integer(MISSING);
        } else if condition.is_some_and(|condition| !condition.allows(hash.expiry(field), saturating_i64(at.0))) {
            context.integer(CONDITION_UNMET);
        } else {
            has_changed |= apply(&mut hash, field, expiry);
            context.integer(if expiry == NewExpiry::Passed { DELETED } else { CHANGED });
        }
    }
    if has_changed {
        store(context, hash);
    }
    Ok(())
}

/// HPERSIST key FIELDS numfields field \[field ...\].
pub(super) fn hpersist(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut hash, fields, mut has_changed) = (edit(context)?, only_fields(context.args)?, false);
    context.array(fields.len());
    for field in fields {
        let reply = match hash.get(field).is_some() {
            false => MISSING,
            true if apply(&mut hash, field, NewExpiry::Persist) => CHANGED,
            true => NO_EXPIRY,
        };
        has_changed |= reply == CHANGED;
        context.integer(reply);
    }
    if has_changed {
        store(context, hash);
    }
    Ok(())
}

/// HTTL key FIELDS numfields field \[field ...\], and HPTTL, HEXPIRETIME and HPEXPIRETIME.
pub(super) fn httl(context: &mut UpdateContext<'_>, form: TimeForm) -> Result<(), CommandError> {
    let (hash, fields, now) = (open(context)?, only_fields(context.args)?, context.now);
    context.array(fields.len());
    for field in fields {
        let expiry = hash.get(field).map(|_| hash.expiry(field));
        context.integer(expiry.map_or(MISSING, |expiry| expiry.map_or(NO_EXPIRY, |at| form.number(at, now))));
    }
    Ok(())
}

/// HGETEX key \[EX | PX | EXAT | PXAT time | PERSIST\] FIELDS numfields field \[field ...\].
pub(super) fn hgetex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut hash, options) = (open(context)?, AccessOptions::parse(context, Access::Get)?);
    let (reply_at, mut has_changed) = (context.out.len(), false);
    context.array(options.fields.len());
    for field in options.fields {
        check_size(context, reply_at)?;
        let value = hash.get(field);
        context.optional_bulk(value);
        has_changed |= value.is_some() && apply(&mut hash, field, options.expiry);
    }
    if has_changed {
        store(context, hash);
    }
    Ok(())
}

/// HSETEX key \[NX | XX\] \[FNX | FXX\] \[EX | PX | EXAT | PXAT time | KEEPTTL\] FIELDS numfields field value \[field value ...\].
pub(super) fn hsetex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (options, mut hash) = (AccessOptions::parse(context, Access::Set)?, edit(context)?);
    let (pairs, _) = options.fields.as_chunks();
    let is_allowed = options.key_exists.is_none_or(|exists| exists != hash.is_empty())
        && options.fields_exist.is_none_or(|exist| pairs.iter().all(|[field, _]| hash.get(field).is_some() == exist));
    context.integer(is_allowed.into());
    if is_allowed {
        for [field, value] in pairs {
            hash.update(field, value);
            apply(&mut hash, field, options.expiry);
        }
        store(context, hash);
        if context.changes.is_empty() {
            // The key was created and is gone again, which has its events.
            context.delete(0);
        }
    }
    Ok(())
}

/// RHEXPIRE key count: removes up to so many expired fields, and replies with the number of those that are left.
pub(super) fn remove_expired(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let count = usize::try_from(integer(context.args[2])?).map_err(|_| CommandError::Syntax)?;
    Work::Elements(count).announce(context)?;
    let mut hash = open(context)?;
    let expired = hash.expired_len();
    context.length(expired.saturating_sub(count));
    if expired > 0 {
        hash.remove_expired(count);
        store_as_it_is(context, hash);
    }
    Ok(())
}

/// Changes the expiry of a field that exists. Returns whether that is a write.
fn apply(hash: &mut Hash<'_>, field: &[u8], expiry: NewExpiry) -> bool {
    match expiry {
        NewExpiry::Keep => false,
        NewExpiry::Persist => hash.set_expiry(field, None).is_some(),
        NewExpiry::At(at) => {
            hash.set_expiry(field, Some(at));
            true
        }
        NewExpiry::Passed => hash.remove(field),
    }
}

/// The events of [`hexpire`].
pub(super) fn hexpire_events(events: &mut EventList<'_, '_>, form: TimeForm) {
    if let Ok(Expire { at, .. }) = Expire::parse(events.context, form) {
        add_event(events, NewExpiry::at(at, events.context.now));
    }
}

/// The events of [`hgetex`].
pub(super) fn hgetex_events(events: &mut EventList<'_, '_>) {
    if let Ok(options) = AccessOptions::parse(events.context, Access::Get) {
        add_event(events, options.expiry);
    }
}

/// The events of [`hsetex`].
pub(super) fn hsetex_events(events: &mut EventList<'_, '_>) {
    events.write(0, KeyEvent('h', "hset"));
    if let Ok(options) = AccessOptions::parse(events.context, Access::Set)
        && options.expiry != NewExpiry::Persist
    {
        add_event(events, options.expiry);
    }
}

fn add_event(events: &mut EventList<'_, '_>, expiry: NewExpiry) {
    let name = match expiry {
        NewExpiry::Keep => return,
        NewExpiry::Persist => "hpersist",
        NewExpiry::At(_) => "hexpire",
        NewExpiry::Passed => "hdel",
    };
    events.push(0, KeyEvent('h', name));
    events.delete_if_empty(0);
}
