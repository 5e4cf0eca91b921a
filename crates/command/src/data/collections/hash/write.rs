//! The commands that change a hash.

use ringkv_cluster::handler::UpdateContext;

use crate::data::collections::arguments::integer;
use crate::data::collections::replies::{Replies, check_size};
use crate::data::string::long_double::LongDouble;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;

use super::expiry_arguments::only_fields;
use super::{edit, open, store};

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
    store(context, hash);
    Ok(added)
}

/// HSETNX key field value.
pub(super) fn hsetnx(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (mut hash, field) = (edit(context)?, context.args[2]);
    let is_new = hash.get(field).is_none();
    if is_new {
        hash.insert(field, context.args[3]);
        store(context, hash);
    }
    context.integer(is_new.into());
    Ok(())
}

/// HDEL key field \[field ...\].
pub(super) fn hdel(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut hash = edit(context)?;
    let removed = context.args[2..].iter().filter(|field| hash.remove(field)).count();
    if removed > 0 {
        store(context, hash);
    }
    context.length(removed);
    Ok(())
}

/// HGETDEL key FIELDS numfields field \[field ...\].
pub(super) fn hgetdel(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut hash = open(context)?;
    let fields = only_fields(context.args)?;
    let (reply_at, mut has_removed) = (context.out.len(), false);
    context.array(fields.len());
    for field in fields {
        check_size(context, reply_at)?;
        context.optional_bulk(hash.get(field));
        has_removed |= hash.remove(field);
    }
    if has_removed {
        store(context, hash);
    }
    Ok(())
}

/// HINCRBY key field increment.
pub(super) fn hincrby(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (field, increment) = (context.args[2], integer(context.args[3])?);
    let mut hash = edit(context)?;
    let number = hash.get(field).map_or(Some(0), parse_i64);
    let number = number.ok_or_else(|| CommandError::text("ERR hash value is not an integer"))?;
    let sum = number.checked_add(increment).ok_or(CommandError::IncrementWouldOverflow)?;
    hash.update(field, itoa::Buffer::new().format(sum).as_bytes());
    store(context, hash);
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
    hash.update(field, sum.as_bytes());
    store(context, hash);
    context.bulk(sum.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringkv_base::codec::Protocol;
    use ringkv_base::ring::Slot;
    use ringkv_cluster::handler::{CurrentValue, UpdateContext};

    use crate::catalog::table;
    use crate::request::updates::call;
    use crate::testing::{NOW, TestBench, assert_replies};

    #[test]
    fn hgetdel_returns_what_it_removes() {
        assert_replies(&[
            ("HSET h a 1 b 2 c 3", ":3\r\n"),
            ("HGETDEL h FIELDS 3 a a x", "*3\r\n$1\r\n1\r\n$-1\r\n$-1\r\n"),
            ("HLEN h", ":2\r\n"),
            ("hgetdel h fields 3 b c d", "*3\r\n$1\r\n2\r\n$1\r\n3\r\n$-1\r\n"),
            ("EXISTS h", ":0\r\n"),
            ("HGETDEL h FIELDS 2 a b", "*2\r\n$-1\r\n$-1\r\n"),
        ]);
    }

    #[test]
    fn hgetdel_keeps_the_expiry_and_works_in_transactions_and_scripts() {
        let mut bench = TestBench::single_node();
        let large: String = (0..1000).flat_map(|number| [format!(" f{number}"), format!(" {number}")]).collect();
        bench.ask_pipelined(&[
            &format!("HSET h{large}"),
            "EXPIRE h 100",
            "HELLO 3",
            "MULTI",
            "HGETDEL h FIELDS 2 f1 x",
        ]);
        assert_eq!(bench.ask("EXEC"), "*1\r\n*2\r\n$1\r\n1\r\n_\r\n");
        let script = r#"EVAL "return redis.call('HGETDEL', KEYS[1], 'FIELDS', 2, 'f1', 'f2')" 1 h"#;
        assert_eq!(bench.ask_pipelined(&[script, "HLEN h", "TTL h"]), "*2\r\n_\r\n$1\r\n2\r\n:998\r\n:100\r\n");
    }

    #[test]
    fn hgetdel_has_the_events_of_hdel() {
        let mut bench = TestBench::single_node();
        bench.ask("HSET h a 1 b 2");
        let record = bench.server.replica.store.peek(Slot::of_key(b"h"), b"h", NOW).unwrap();
        for (fields, expected) in [("1 x", &[][..]), ("1 a", &["hdel"]), ("2 a b", &["hdel", "del"])] {
            let request = format!("HGETDEL h FIELDS {fields}");
            let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let (spec, current, mut out) = (table::lookup(args[0]).unwrap(), [CurrentValue::of(&record)], Vec::new());
            let mut context = UpdateContext::new(&args, &args[1..2], &current, NOW, Protocol::Resp2, &mut out);
            context.events = "KA".parse().ok();
            call(spec, spec.handler.unwrap(), &mut context).unwrap();
            let events: Vec<_> =
                context.messages.iter().map(|event| event.as_message().payload.escape_ascii().to_string()).collect();
            assert_eq!(events, expected, "{request}");
        }
    }
}
