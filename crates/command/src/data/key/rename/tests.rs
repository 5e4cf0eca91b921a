//! RENAME, RENAMENX and COPY as a client sees them, within a slot and between slots.

use ringkv_base::ring::Slot;

use crate::request::context::Flow;
use crate::testing::TestBench;

// The expected replies are those of redis-server 7.0.15 with one database.

const OK: &str = "+OK\r\n";
const YES: &str = ":1\r\n";
const NO: &str = ":0\r\n";
const NIL: &str = "$-1\r\n";

/// Two keys of one slot, and two of different slots.
const PAIRS: [(&str, &str); 2] = [("{s}a", "{s}b"), ("a", "b")];

/// Sends requests and checks the replies. `<a>` and `<b>` stand for the two keys, `<far>` for a time far ahead.
async fn check(lines: &[(&str, &str)]) {
    for (a, b) in PAIRS {
        let mut bench = TestBench::single_node();
        for (request, reply) in lines {
            let request = request.replace("<a>", a).replace("<b>", b).replace("<far>", "9000000000000");
            assert_eq!(bench.ask_and_wait(&request).await, *reply, "{request}");
        }
    }
}

#[tokio::test]
async fn rename_overwrites_the_destination_with_value_and_expiry() {
    check(&[
        ("SET <a> v PXAT <far>", OK),
        ("SET <b> w", OK),
        ("RENAME <a> <b>", OK),
        ("GET <a>", NIL),
        ("GET <b>", "$1\r\nv\r\n"),
        ("PEXPIRETIME <b>", ":9000000000000\r\n"),
        ("SET <a> 5", OK),
        ("rename <a> <b>", OK),
        ("TTL <b>", ":-1\r\n"),
        ("INCR <b>", ":6\r\n"),
    ])
    .await;
}

#[tokio::test]
async fn renamenx_moves_only_to_a_name_that_is_free() {
    check(&[
        ("MSET <a> v <b> w", OK),
        ("RENAMENX <a> <b>", NO),
        ("MGET <a> <b>", "*2\r\n$1\r\nv\r\n$1\r\nw\r\n"),
        ("DEL <b>", YES),
        ("PEXPIREAT <a> <far>", YES),
        ("RENAMENX <a> <b>", YES),
        ("MGET <a> <b>", "*2\r\n$-1\r\n$1\r\nv\r\n"),
        ("PEXPIRETIME <b>", ":9000000000000\r\n"),
    ])
    .await;
}

#[tokio::test]
async fn copy_leaves_the_source_and_replaces_only_when_told() {
    check(&[
        ("SET <a> v PXAT <far>", OK),
        ("COPY <a> <b>", YES),
        ("PEXPIRETIME <b>", ":9000000000000\r\n"),
        ("SET <b> w", OK),
        ("COPY <a> <b>", NO),
        ("GET <b>", "$1\r\nw\r\n"),
        ("COPY <a> <b> replace db 0", YES),
        ("MGET <a> <b>", "*2\r\n$1\r\nv\r\n$1\r\nv\r\n"),
    ])
    .await;
}

#[tokio::test]
async fn a_missing_source_changes_nothing() {
    let missing = "-ERR no such key\r\n";
    check(&[
        ("SET <b> w", OK),
        ("RENAME <a> <b>", missing),
        ("RENAMENX <a> <b>", missing),
        ("RENAME <a> <a>", missing),
        ("RENAMENX <a> <a>", missing),
        ("COPY <a> <b>", NO),
        ("COPY <a> <b> REPLACE", NO),
        ("GET <b>", "$1\r\nw\r\n"),
    ])
    .await;
}

#[tokio::test]
async fn a_key_that_is_renamed_to_itself_stays() {
    let same = "-ERR source and destination objects are the same\r\n";
    check(&[
        ("COPY <a> <a>", same),
        ("SET <a> v PXAT <far>", OK),
        ("RENAME <a> <a>", OK),
        ("RENAMENX <a> <a>", NO),
        ("COPY <a> <a> DB 0 REPLACE", same),
        ("GET <a>", "$1\r\nv\r\n"),
        ("PEXPIRETIME <a>", ":9000000000000\r\n"),
    ])
    .await;
}

#[tokio::test]
async fn options_of_copy_are_refused_as_redis_refuses_them() {
    let (syntax, range) = ("-ERR syntax error\r\n", "-ERR DB index is out of range\r\n");
    let not_an_integer = "-ERR value is not an integer or out of range\r\n";
    check(&[
        ("SET <a> v", OK),
        ("COPY <a> <b> DB 16", range),
        ("COPY <a> <b> DB 16 FOO", range),
        ("COPY <a> <b> DB -1", range),
        ("COPY <a> <b> DB", syntax),
        ("COPY <a> <b> FOO", syntax),
        ("COPY <a> <b> DB x", not_an_integer),
        ("COPY <a> <b> DB 99999999999999999999", not_an_integer),
        (
            "COPY <a> <b> DB 99999999999",
            "-ERR value is out of range, value must between -2147483648 and 2147483647\r\n",
        ),
        ("COPY <a>", "-ERR wrong number of arguments for 'copy' command\r\n"),
        ("RENAME <a>", "-ERR wrong number of arguments for 'rename' command\r\n"),
        ("EXISTS <b>", NO),
    ])
    .await;
}

#[test]
fn keys_are_moved_in_one_update_where_the_same_nodes_keep_both() {
    let requests = ["RENAME {s}a {s}b", "RENAMENX {s}a {s}b", "COPY {s}a {s}b", "COPY a a", "RENAME a b", "COPY a b"];
    let mut single = TestBench::single_node();
    for request in requests {
        assert_eq!(single.ask_with_flow(request).1, Flow::Next, "{request}");
    }
    let replicated = TestBench::three_nodes();
    assert!(replicated.server.coordinator.have_same_replicas(["a", "b"].map(|key| Slot::of_key(key.as_bytes()))));
}
