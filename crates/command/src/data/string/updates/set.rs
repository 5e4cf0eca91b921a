//! SET with options, and the older commands that it replaces: what they write depends on the current value, or they
//! return it.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::spec::{Access, EventList, KeyEvent};
use crate::data::key::expiry::{
    Comparison, ExpiryUnit, SetCondition, parse_get_ex_options, parse_mset_options, parse_set_options,
};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;

use super::compare;

const SET: KeyEvent = KeyEvent('$', "set");

/// SET key value [NX | XX | IFEQ | IFNE | IFDEQ | IFDNE] [GET] [EX | PX | EXAT | PXAT | KEEPTTL].
pub(crate) fn set(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let options = parse_set_options(context.args[3..].iter().copied(), context.now)?;
    let current = context.current();
    let met = is_met(options.condition, context)?;
    if options.returns_old {
        reply_value(context)?;
    } else if met {
        context.ok();
    } else {
        context.null();
    }
    if met {
        let expires_at = options.expiry.resolve(current.and_then(|held| held.expires_at));
        context.put(0, Bytes::copy_from_slice(context.args[2]), expires_at);
    }
    Ok(())
}

/// The events of SET.
pub(crate) fn set_events(events: &mut EventList<'_, '_>) {
    add_events(events, &events.context.args[3..]);
}

/// The events of MSETEX.
pub(crate) fn mset_ex_events(events: &mut EventList<'_, '_>) {
    let UpdateContext { args, keys, .. } = events.context;
    add_events(events, &args[2 + 2 * keys.len()..]);
}

/// Adds the events of keys that were written with these options. An expiry that is kept has none.
fn add_events(events: &mut EventList<'_, '_>, options: &[&[u8]]) {
    let keeps_expiry = has_option(options, b"KEEPTTL");
    for (position, change) in &events.context.changes {
        events.write(*position, SET);
        if EventList::expiry(change).is_some() && !keeps_expiry {
            events.push(*position, EventList::EXPIRE);
        }
    }
}

/// The events of SETEX and PSETEX.
pub(crate) fn expiring_events(events: &mut EventList<'_, '_>) {
    events.write(0, SET);
    events.push(0, EventList::EXPIRE);
}

/// What a SET needs of its key: it reads only with the option GET.
pub(crate) fn key_access(args: &[&[u8]]) -> Access {
    Access { read: has_option(&args[3..], b"GET"), write: true }
}

/// The flags of the key of a SET. As in Valkey, IFEQ leaves them as they are.
pub(crate) fn key_flags(args: &[&[u8]]) -> &'static [&'static str] {
    match (key_access(args).read, has_other_comparison(args)) {
        (true, _) => &["RW", "access", "update"],
        (false, true) => &["RW", "update"],
        (false, false) => &["OW", "update"],
    }
}

/// Whether a SET has a comparison other than IFEQ.
fn has_other_comparison(args: &[&[u8]]) -> bool {
    let condition = parse_set_options(args[3..].iter().copied(), UnixMs(0)).map(|options| options.condition);
    matches!(condition, Ok(Some(SetCondition::Compared(comparison, _))) if comparison != Comparison::Equal)
}

fn has_option(options: &[&[u8]], option: &[u8]) -> bool {
    options.iter().any(|word| word.eq_ignore_ascii_case(option))
}

/// SETEX key seconds value.
pub(crate) fn set_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    put_expiring(context, ExpiryUnit::Ex, "setex")
}

/// PSETEX key milliseconds value.
pub(crate) fn pset_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    put_expiring(context, ExpiryUnit::Px, "psetex")
}

fn put_expiring(context: &mut UpdateContext<'_>, unit: ExpiryUnit, command: &'static str) -> Result<(), CommandError> {
    let expires_at = unit.expiry(context.args[2], context.now, command)?;
    context.put(0, Bytes::copy_from_slice(context.args[3]), Some(expires_at));
    context.ok();
    Ok(())
}

/// SETNX key value.
#[expect(clippy::unnecessary_wraps, reason = "all rules have one signature, whether they can fail or not")]
pub(crate) fn set_nx(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let is_absent = context.current().is_none();
    if is_absent {
        context.put(0, Bytes::copy_from_slice(context.args[2]), None);
    }
    context.integer(i64::from(is_absent));
    Ok(())
}

/// MSETNX key value [key value ...]: all or nothing. Of a key that is named twice the last value counts.
pub(crate) fn mset_nx(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    if context.args.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity("msetnx"));
    }
    let are_absent = context.current.iter().all(Option::is_none);
    if are_absent {
        for (position, pair) in context.args[1..].chunks_exact(2).enumerate() {
            context.put(position, Bytes::copy_from_slice(pair[1]), None);
        }
    }
    context.integer(i64::from(are_absent));
    Ok(())
}

/// MSETEX numkeys key value [key value ...] [NX | XX] [EX | PX | EXAT | PXAT | KEEPTTL]: all or nothing.
pub(crate) fn mset_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let count = parse_i64(context.args[1]).filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.ok_or_else(|| CommandError::text("ERR invalid numkeys value"))?;
    let Some((pairs, options)) = context.args[2..].split_at_checked(2 * count) else {
        return Err(CommandError::text("ERR wrong number of key-value pairs"));
    };
    let options = parse_mset_options(options, context.now)?;
    let met = is_met(options.condition, context)?;
    if met {
        for (position, pair) in pairs.chunks_exact(2).enumerate() {
            let expires_at = options.expiry.resolve(context.current[position].and_then(|held| held.expires_at));
            context.put(position, Bytes::copy_from_slice(pair[1]), expires_at);
        }
    }
    context.integer(met.into());
    Ok(())
}

/// GETSET key value.
pub(crate) fn get_set(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    reply_value(context)?;
    context.put(0, Bytes::copy_from_slice(context.args[2]), None);
    Ok(())
}

/// GETDEL key.
pub(crate) fn get_del(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let current = context.current();
    reply_value(context)?;
    if current.is_some() {
        context.delete(0);
    }
    Ok(())
}

/// GETEX key [EX | PX | EXAT | PXAT | PERSIST]. A number is checked only if the key exists, as in Redis.
pub(crate) fn get_ex(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let options = parse_get_ex_options(context.args[2..].iter().copied())?;
    let Some(current) = context.string()? else {
        context.null();
        return Ok(());
    };
    let expires_at = options.expiry(context.now)?.resolve(current.expires_at);
    reserve::reply(context, current.value.len())?;
    reply::string(context.out, current.value);
    if expires_at != current.expires_at {
        context.expire(0, expires_at);
    }
    Ok(())
}

/// Whether all keys meet the condition. A comparison comes with only one key.
fn is_met(condition: Option<SetCondition<'_>>, context: &mut UpdateContext<'_>) -> Result<bool, CommandError> {
    Ok(match condition {
        None => true,
        Some(SetCondition::Absent) => context.current.iter().all(Option::is_none),
        Some(SetCondition::Present) => context.current.iter().all(Option::is_some),
        Some(SetCondition::Compared(comparison, operand)) => compare::holds(context, comparison, operand)?,
    })
}

/// Replies with the key's string, or nil.
fn reply_value(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    match context.string()? {
        Some(current) => {
            reserve::reply(context, current.value.len())?;
            reply::string(context.out, current.value);
        }
        None => context.null(),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::assert_replies;

    const NIL: &str = "$-1\r\n";
    const OK: &str = "+OK\r\n";
    const SYNTAX: &str = "-ERR syntax error\r\n";

    // The expected replies are those of redis-server 7.0.15; those of IFEQ are Valkey 8.1's.

    #[test]
    fn set_writes_only_where_its_condition_is_met() {
        assert_replies(&[
            ("SET k v NX", OK),
            ("SET k w NX", NIL),
            ("GET k", "$1\r\nv\r\n"),
            ("SET k w XX", OK),
            ("SET none w XX", NIL),
            ("SET k w NX XX", SYNTAX),
            ("SET k x IFEQ v", NIL),
            ("SET k x IFEQ w", OK),
            ("SET none x IFEQ w", NIL),
            ("EXISTS none", ":0\r\n"),
        ]);
    }

    #[test]
    fn set_with_get_returns_the_old_value_whether_it_wrote_or_not() {
        assert_replies(&[
            ("SET k x GET", NIL),
            ("SET k y NX GET", "$1\r\nx\r\n"),
            ("SET none y XX GET", NIL),
            ("SET new y NX GET", NIL),
            ("GET new", "$1\r\ny\r\n"),
            ("SET k z IFEQ y GET", "$1\r\nx\r\n"),
            ("SET k z IFEQ x GET", "$1\r\nx\r\n"),
            ("SET k 2 GET GET NX NX", "$1\r\nz\r\n"),
            ("SET k 2 XX EXAT 1 GET", "$1\r\nz\r\n"),
            ("EXISTS k", ":0\r\n"),
        ]);
    }

    #[test]
    fn set_drops_the_expiry_unless_told_to_keep_it() {
        assert_replies(&[
            ("SET k 1 EX 100", OK),
            ("SET k 2 KEEPTTL", OK),
            ("TTL k", ":100\r\n"),
            ("SET k 2 KEEPTTL EX 5", SYNTAX),
            ("SET k 3 XX PX 50", OK),
            ("PTTL k", ":50\r\n"),
            ("SET k 3 XX", OK),
            ("TTL k", ":-1\r\n"),
            ("SET new 3 KEEPTTL", OK),
            ("TTL new", ":-1\r\n"),
            ("SET k 2 NX EX abc", "-ERR value is not an integer or out of range\r\n"),
            ("SET k 2 NX EX 0", "-ERR invalid expire time in 'set' command\r\n"),
        ]);
    }

    #[test]
    fn commands_that_set_replaces_still_work() {
        assert_replies(&[
            ("SETNX k 1", ":1\r\n"),
            ("SETNX k 2", ":0\r\n"),
            ("SETEX k 10 v", OK),
            ("TTL k", ":10\r\n"),
            ("SETEX k 0 v", "-ERR invalid expire time in 'setex' command\r\n"),
            ("SETEX k x v", "-ERR value is not an integer or out of range\r\n"),
            ("SETEX k 9223372036854775807 v", "-ERR invalid expire time in 'setex' command\r\n"),
            ("PSETEX k 1500 v", OK),
            ("PTTL k", ":1500\r\n"),
            ("PSETEX k -1 v", "-ERR invalid expire time in 'psetex' command\r\n"),
            ("GETSET k new", "$1\r\nv\r\n"),
            ("TTL k", ":-1\r\n"),
            ("GETSET other new", NIL),
            ("GETDEL other", "$3\r\nnew\r\n"),
            ("GETDEL other", NIL),
        ]);
    }

    #[test]
    fn getex_changes_the_expiry_alone() {
        assert_replies(&[
            ("GETEX k EX abc", NIL),
            ("GETEX k EX", SYNTAX),
            ("SET k new", OK),
            ("GETEX k", "$3\r\nnew\r\n"),
            ("GETEX k EX 10", "$3\r\nnew\r\n"),
            ("TTL k", ":10\r\n"),
            ("GETEX k PERSIST", "$3\r\nnew\r\n"),
            ("TTL k", ":-1\r\n"),
            ("GETEX k EX 0", "-ERR invalid expire time in 'getex' command\r\n"),
            ("GETEX k EX abc", "-ERR value is not an integer or out of range\r\n"),
            ("GETEX k PX 5 EX 6", SYNTAX),
            ("GETEX k EXAT 1", "$3\r\nnew\r\n"),
            ("EXISTS k", ":0\r\n"),
        ]);
    }

    #[test]
    fn msetnx_writes_all_or_nothing_within_one_slot() {
        assert_replies(&[
            ("MSETNX {t}a 1 {t}b 2", ":1\r\n"),
            ("MSETNX {t}a 1 {t}c 2", ":0\r\n"),
            ("EXISTS {t}c", ":0\r\n"),
            ("MSETNX a 1 c", "-ERR wrong number of arguments for 'msetnx' command\r\n"),
            ("MSETNX q 1 q 2", ":1\r\n"),
            ("GET q", "$1\r\n2\r\n"),
        ]);
    }
}
