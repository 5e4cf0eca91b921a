//! The steps of a RENAME or COPY that nodes of the previous release, 0.6.0, send during a rolling upgrade.
//!
//! This release only serves them, and the file goes when 0.6.0 is no longer supported (`peer/release.rs`).
//!
//! Each step is an update of one key that clients cannot send. RHOLD reads the source, RPLACE writes its value to the
//! destination, RTAKE deletes the source if it is unchanged, and RSETTLE gives the destination its true expiry or
//! deletes it. Until then the destination has a temporary expiry that no other value has (the argument `mark`), by
//! which the steps recognise it.

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_cluster::handler::UpdateContext;

use crate::catalog::common::{INTERNAL, VALUE, WRITE_FAST};
use crate::catalog::spec::{Argument, CommandId, CommandSpec, Events, Group, KeySpec};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// The word for no expiry.
const NEVER: &[u8] = b"-";
/// Set in the expiry of the reply to RHOLD if the value is an encoded collection. No key expires so late.
const COLLECTION_BIT: u64 = 1 << 63;
/// Precedes the expiry in RPLACE and RTAKE if the value is an encoded collection.
const COLLECTION_PREFIX: &[u8] = b"c";

/// A time in Unix milliseconds, or `-` for none.
const EXPIRY: Argument = Argument::string("expiry");
/// The temporary expiry of a value that is being renamed.
const TEMP_EXPIRY: Argument = Argument::string("mark");

/// The specifications of the steps.
pub(crate) const STEPS: &[CommandSpec] = &[
    step(CommandId::RHold, "rhold", 2, "Returns what a key holds, as a step of an update.")
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[Argument::key()])
        .handler(rhold)
        .events(Events::None),
    step(CommandId::RPlace, "rplace", -5, "Writes what is moved under its new name.")
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY, TEMP_EXPIRY, Argument::word("nx", "NX").optional()])
        .handler(rplace)
        .events(Events::Replace('g', "rename_to")),
    step(CommandId::RTake, "rtake", 4, "Deletes what was moved under its old name, if it is still there.")
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY])
        .handler(rtake)
        .events(Events::Remove('g', "rename_from")),
    step(CommandId::RSettle, "rsettle", -3, "Gives what was moved its true expiry, or deletes it.")
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[Argument::key(), TEMP_EXPIRY, EXPIRY.optional()])
        .handler(rsettle)
        .events(Events::Remove('g', "del")),
];

const fn step(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Internal, "0.1.0", "O(1)")
        .flags(INTERNAL.union(WRITE_FAST))
}

/// RHOLD key: the key's expiry in eight bytes, followed by its value.
fn rhold(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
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
fn rplace(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (value, expires_at) = parse_moved(context)?;
    let before = parse_expiry(context.args[4])?;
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
fn rtake(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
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
fn rsettle(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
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

/// Parses the value and the expiry that follow the key in RPLACE and RTAKE.
fn parse_moved(context: &mut UpdateContext<'_>) -> Result<(Value, Option<UnixMs>), CommandError> {
    let value = context.args[2];
    let expiry = context.args[3];
    if expiry.starts_with(COLLECTION_PREFIX) {
        Work::Bytes(value.len()).announce(context)?;
    }
    let value = Bytes::copy_from_slice(value);
    match expiry.strip_prefix(COLLECTION_PREFIX) {
        Some(expiry) => Ok((Value::decode_collection(value).map_err(|_| CommandError::Syntax)?, parse_expiry(expiry)?)),
        None => Ok((value.into(), parse_expiry(expiry)?)),
    }
}

fn parse_expiry(word: &[u8]) -> Result<Option<UnixMs>, CommandError> {
    if word == NEVER {
        return Ok(None);
    }
    let at = parse_i64(word).and_then(|at| u64::try_from(at).ok()).ok_or(CommandError::NotAnInteger)?;
    Ok(Some(UnixMs(at)))
}

#[cfg(test)]
mod tests {
    use ringkv_base::codec::Protocol;
    use ringkv_peer::messages::golden::forwarded_words;

    use super::*;
    use crate::request::updates::{parse_update, run};
    use crate::testing::TestBench;

    /// The reply to a step that has arrived from another node.
    async fn serve(bench: &TestBench, words: Vec<Bytes>) -> Bytes {
        let update = parse_update(words, Protocol::Resp2).unwrap();
        Bytes::copy_from_slice(run(&bench.server, update).await.bytes())
    }

    fn words(step: &'static str) -> Vec<Bytes> {
        step.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn the_golden_bytes_of_each_step_are_an_update_of_its_key() {
        for name in ["rename:read", "rename:write", "rename:delete", "rename:keep", "rename:undo"] {
            let update = parse_update(forwarded_words(name), Protocol::Resp2).unwrap();
            assert_eq!(update.keys[..], [Bytes::from("k")], "{name}");
        }
    }

    #[tokio::test]
    async fn the_steps_rename_a_key() {
        let mut bench = TestBench::single_node();
        bench.ask("SET a v");
        for (step, reply) in [
            ("RHOLD a", "$9\r\n\0\0\0\0\0\0\0\0v\r\n"),
            ("RPLACE b v 9000000000000 - NX", ":1\r\n"),
            ("RPLACE b w 9000000000001 - NX", ":0\r\n"),
            ("RTAKE a w -", ":-1\r\n"),
            ("RTAKE a v -", ":1\r\n"),
            ("RSETTLE b 9000000000001", ":0\r\n"),
            ("RSETTLE b 9000000000000 -", ":1\r\n"),
        ] {
            assert_eq!(serve(&bench, words(step)).await, reply, "{step}");
        }
        assert_eq!(bench.ask("MGET a b"), "*2\r\n$-1\r\n$1\r\nv\r\n");
        assert_eq!(bench.ask("TTL b"), ":-1\r\n");
    }

    #[test]
    fn the_steps_are_hidden_from_clients() {
        let mut bench = TestBench::single_node();
        for (step, name) in
            [("RHOLD k", "rhold"), ("RPLACE k v - -", "rplace"), ("RTAKE k v -", "rtake"), ("RSETTLE k 5", "rsettle")]
        {
            let reply = bench.ask(step);
            assert!(reply.starts_with(&format!("-NOPERM the '{name}' command is for nodes")), "{reply}");
            assert_eq!(bench.ask(&format!("COMMAND INFO {name}")), "*1\r\n$-1\r\n");
        }
    }
}
