//! Commands in a transaction: they see one another, and reply as they do outside.

use ringkv_base::value::ValueRef;

use crate::catalog::spec::Group;
use crate::catalog::table::visible;

use super::*;
use crate::testing::{NOW, TestBench};

/// Keys and the values that they hold.
type Held<'a> = &'a [(&'a str, Option<&'static str>)];

/// The replies of these commands, the changes by key, and the keys that were missing.
fn run(held: Held<'_>, commands: &[&str]) -> (String, Vec<(String, Change)>, Vec<Bytes>) {
    let keys: Vec<&[u8]> = held.iter().map(|(key, _)| key.as_bytes()).collect();
    let current = |value: &'static str| CurrentValue {
        value: ValueRef::String(value.as_bytes()),
        ..CurrentValue::placeholder(None, Version::default())
    };
    let current: Vec<_> = held.iter().map(|(_, value)| value.map(current)).collect();
    let (mut out, mut replies) = (Vec::new(), Vec::new());
    let mut update = UpdateContext::new(&[], &keys, &current, NOW, Protocol::Resp2, &mut out);
    let mut context = TransactionContext::new(&update, None, None);
    for command in commands {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        if context.execute(&args, Protocol::Resp2, &mut replies).is_err() {
            break;
        }
    }
    context.finish(&mut update).unwrap();
    let changes = update.changes.drain(..).map(|(key, change)| (held[key].0.to_owned(), change)).collect();
    (String::from_utf8_lossy(&replies).into_owned(), changes, update.more_keys)
}

fn put(value: &'static str) -> Change {
    Change::Put { value: Bytes::from_static(value.as_bytes()).into(), expires_at: None }
}

#[test]
fn each_command_sees_the_changes_before_it_and_one_change_is_left_per_key() {
    let held = [("a", Some("1")), ("b", None), ("c", Some("x"))];
    let commands = ["INCR a", "INCR a", "GET a", "RENAME a b", "EXISTS a b c", "APPEND b 0", "MGET a b c"];
    let (replies, changes, missing) = run(&held, &commands);
    assert_eq!(replies, ":2\r\n:3\r\n$1\r\n3\r\n+OK\r\n:2\r\n:2\r\n*3\r\n$-1\r\n$2\r\n30\r\n$1\r\nx\r\n");
    assert_eq!(changes, [("a".to_owned(), Change::Delete), ("b".to_owned(), put("30"))]);
    assert!(missing.is_empty());
}

#[test]
fn an_error_leaves_the_other_commands() {
    let (replies, changes, _) = run(&[("a", Some("x"))], &["SET a y", "INCR a", "GETRANGE a 0", "APPEND a z"]);
    let not_an_integer = "-ERR value is not an integer or out of range\r\n";
    let wrong_number = "-ERR wrong number of arguments for 'getrange' command\r\n";
    assert_eq!(replies, format!("+OK\r\n{not_an_integer}{wrong_number}:2\r\n"));
    assert_eq!(changes, [("a".to_owned(), put("yz"))]);
}

#[test]
fn a_key_that_ends_as_absent_as_it_began_changes_only_if_it_has_had_a_value() {
    assert_eq!(run(&[("a", None)], &["DEL a", "SUNIONSTORE a a"]).1, []);
    let (replies, changes, _) = run(&[("a", None)], &["SET a 1", "DEL a a", "SET a 1 PXAT 1", "EXISTS a", "DEL a"]);
    assert_eq!(
        (replies.as_str(), changes),
        ("+OK\r\n:1\r\n+OK\r\n:0\r\n:0\r\n", vec![("a".to_owned(), Change::Delete)])
    );
}

#[test]
fn keys_that_were_not_given_are_requested_and_nothing_changes() {
    let (replies, changes, missing) = run(&[("a", None)], &["SET a 1", "MGET b a c b", "SET a 2"]);
    assert_eq!((replies.as_str(), changes), ("+OK\r\n", Vec::new()));
    assert_eq!(missing, ["b", "c"]);
}

#[test]
fn a_key_that_is_given_twice_has_one_working_copy() {
    let held = [("a", Some("1")), ("a", Some("1"))];
    let (replies, changes, _) = run(&held, &["INCR a", "MSET a 5 a 6", "INCR a"]);
    assert_eq!((replies.as_str(), changes), (":2\r\n+OK\r\n:7\r\n", vec![("a".to_owned(), put("7"))]));
}

#[test]
fn commands_that_need_the_node_or_come_from_nodes_are_refused() {
    for command in ["DBSIZE", "INFO", "RTAKE a b -"] {
        let (reply, changes, _) = run(&[("a", None)], &[command]);
        assert!(reply.ends_with("cannot be carried out together with commands on keys\r\n"), "{command}: {reply}");
        assert!(changes.is_empty());
    }
}

/// Every command on keys, with arguments that suit it and some that do not.
#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "GET k", "STRLEN k", "SET k 5", "SET k 6 NX GET", "SETEX k 0 v", "SETEX k 9 3", "PSETEX k 9000 4", "TTL k", "PTTL k",
    "EXPIRETIME k", "PEXPIRETIME k", "PERSIST k", "PERSIST k", "EXPIRE k 5", "PEXPIRE k 5000 GT", "EXPIREAT k 1800000009",
    "PEXPIREAT k 1800000009000", "INCR k", "DECR k", "INCRBY k 5", "DECRBY k 2", "INCRBYFLOAT k 1.5", "APPEND k x",
    "SETRANGE k 1 yy", "GETRANGE k 0 -1", "SUBSTR k 0 0", "SETBIT k 1 1", "GETBIT k 1", "BITCOUNT k", "BITPOS k 1",
    "BITPOS k 2", "BITCOUNT k 1", "BITFIELD k SET u8 0 7 GET u4 0", "BITFIELD k GET u8 0", "BITFIELD_RO k GET u8 0",
    "BITFIELD_RO k SET u8 0 1", "BITOP NOT {k}n k", "MSET k 1 {k}b 2", "MSET k 1 {k}b", "MSETNX k 1 {k}c 2", "MGET k none",
    "EXISTS k k none", "TOUCH k none", "TYPE k", "TYPE none", "DUMP k", "OBJECT ENCODING k", "OBJECT FREQ k",
    "OBJECT IDLETIME k", "OBJECT REFCOUNT k", "MEMORY USAGE k", "MEMORY USAGE k SAMPLES x", "GETSET k ohmytext",
    "GETEX k", "GETEX k EX 100", "COPY k {k}d", "COPY k {k}d REPLACE", "COPY k k", "RENAME {k}d {k}e", "RENAMENX k {k}e",
    "RENAME none k", "RENAMENX {k}e {k}f", "GETDEL {k}f", "SETNX k 1", "RESTORE k 0 x", "LCS k {k}b", "LCS k k IDX LEN",
    "MSETEX 2 {k}d 1 {k}e 2 NX EX 9", "MSETEX 2 {k}d 1", "DIGEST {k}d", "DELEX {k}d IFNE 2", "DELIFEQ {k}e 2",
    "INCREX {k}f BYINT 5 UBOUND 3 SATURATE EX 9", "INCREX {k}f BYFLOAT 0.5", "INCREX k",
    "DEL k k none", "UNLINK {k}b k", "PING", "PING x", "PING x y", "ECHO x", "GET k",
];

#[tokio::test]
async fn every_command_on_keys_replies_as_it_does_outside() {
    let names: Vec<&str> = COMMANDS.iter().flat_map(|command| command.split(' ')).collect();
    let every = visible().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    for spec in every.filter(|spec| spec.keys.is_some_and(|keys| keys.are_keys()) && spec.id != CommandId::Watch) {
        let name = spec.short_name().to_ascii_uppercase();
        // These commands have no other way than their handler, which is the same code inside and outside a transaction.
        let has_one_way =
            !matches!(spec.group, Group::Generic | Group::String | Group::Bitmap) || spec.uses_unnamed_keys;
        assert!(has_one_way || names.contains(&name.as_str()), "{name} is not tried");
        assert!(is_executable(spec), "{name}");
    }
    let mut bench = TestBench::single_node();
    let mut outside = String::new();
    for command in COMMANDS {
        let reply = bench.ask_bytes_and_wait(command).await;
        outside.push_str(&String::from_utf8_lossy(&reply));
    }
    let held = ["k", "{k}b", "{k}c", "{k}d", "{k}e", "{k}f", "{k}n", "none"].map(|key| (key, None));
    assert_eq!(run(&held, COMMANDS).0, outside);
}
