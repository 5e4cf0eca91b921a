//! What happens to expiring fields when time passes, which the recorded cases of the conformance suite cannot show. No sweep runs here.

use ringkv_base::codec::Protocol;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Hash;
use ringkv_cluster::handler::{Change, CurrentValue, UpdateContext};
use ringkv_store::StoredRecord;

use crate::catalog::table;
use crate::request::updates::call;
use crate::testing::{NOW, TestBench};

/// A node that has carried out these requests 100 ms ago.
fn after(requests: &[&str]) -> TestBench {
    let mut bench = TestBench::single_node();
    for request in requests {
        assert!(!bench.ask(request).starts_with('-'), "{request}");
    }
    bench.now = UnixMs(NOW.0 + 100);
    bench
}

/// The hash `h` with the field `a`, which has just expired, and `b`, which never does.
fn half_expired() -> TestBench {
    after(&["HSET h a 1 b 2", "HPEXPIRE h 100 FIELDS 1 a"])
}

/// The reply without its line ends and the lengths of its strings.
fn ask(bench: &mut TestBench, request: &str) -> String {
    let reply = bench.ask(request);
    reply.lines().filter(|line| !line.starts_with('$') || *line == "$-1").collect::<Vec<_>>().join(" ")
}

fn record(bench: &TestBench) -> StoredRecord {
    bench.server.replica.store.peek(Slot::of_key(b"h"), b"h", bench.now).unwrap()
}

fn numbered_fields(count: usize) -> String {
    (0..count).flat_map(|number| [format!(" f{number}"), format!(" {number}")]).collect()
}

#[test]
fn no_command_sees_an_expired_field() {
    for (request, expected) in [
        ("HGET h a", "$-1"),
        ("HMGET h a b", "*2 $-1 2"),
        ("HEXISTS h a", ":0"),
        ("HSTRLEN h a", ":0"),
        ("HLEN h", ":1"),
        ("HGETALL h", "*2 b 2"),
        ("HKEYS h", "*1 b"),
        ("HVALS h", "*1 2"),
        ("HSCAN h 0", "*2 0 *2 b 2"),
        ("HRANDFIELD h", "b"),
        ("HRANDFIELD h -3", "*3 b b b"),
        ("HRANDFIELD h 5 WITHVALUES", "*2 b 2"),
        ("HTTL h FIELDS 2 a b", "*2 :-2 :-1"),
        ("HPERSIST h FIELDS 1 a", "*1 :-2"),
        ("HEXPIRE h 10 FIELDS 1 a", "*1 :-2"),
        ("HGETEX h PERSIST FIELDS 1 a", "*1 $-1"),
        ("HGETDEL h FIELDS 1 a", "*1 $-1"),
        ("HDEL h a", ":0"),
        ("HSETEX h FXX FIELDS 1 a 5", ":0"),
        (r#"EVAL "return redis.call('HLEN', KEYS[1])" 1 h"#, ":1"),
    ] {
        let mut bench = half_expired();
        assert_eq!(ask(&mut bench, request), expected, "{request}");
        assert_eq!(ask(&mut bench, "HGET h a"), "$-1", "{request}");
    }
    let mut bench = half_expired();
    bench.ask("RPUSH l h");
    assert_eq!(ask(&mut bench, "SORT l BY nosort GET *->a GET *->b"), "*2 $-1 2");
    bench.now = UnixMs(NOW.0 + 99);
    assert_eq!(ask(&mut bench, "HGET h a"), "1");
}

#[test]
fn a_write_to_an_expired_field_makes_a_new_one() {
    for (request, expected) in [
        ("HSET h a 5", ":1"),
        ("HSETNX h a 5", ":1"),
        ("HINCRBY h a 5", ":5"),
        ("HINCRBYFLOAT h a 5", "5"),
        ("HSETEX h FNX KEEPTTL FIELDS 1 a 5", ":1"),
    ] {
        let mut bench = half_expired();
        assert_eq!(ask(&mut bench, request), expected, "{request}");
        assert_eq!([ask(&mut bench, "HGET h a"), ask(&mut bench, "HTTL h FIELDS 1 a")], ["5", "*1 :-1"], "{request}");
        assert!(!record(&bench).value().unwrap().has_field_expiries(), "{request}");
    }
}

#[test]
fn a_hash_is_gone_with_its_last_field_before_any_sweep() {
    for (request, expected) in [
        ("EXISTS h", ":0"),
        ("TYPE h", "+none"),
        ("TTL h", ":-2"),
        ("DUMP h", "$-1"),
        ("GET h", "$-1"),
        ("DEL h", ":0"),
        ("EXPIRE h 10", ":0"),
        ("RPUSH h a", ":1"),
        ("SET h v NX", "+OK"),
        ("RENAME h g", "-ERR no such key"),
    ] {
        let mut bench = after(&["HSET h a 1 b 2", "EXPIRE h 50", "HPEXPIRE h 100 FIELDS 2 a b"]);
        assert_eq!(ask(&mut bench, request), expected, "{request}");
    }
    let mut bench = after(&["HSETEX h PX 100 FIELDS 1 a 1", "EXPIRE h 50"]);
    assert_eq!([ask(&mut bench, "HSET h b 2"), ask(&mut bench, "TTL h")], [":1", ":-1"]);
    let mut bench = half_expired();
    assert_eq!([ask(&mut bench, "HDEL h b"), ask(&mut bench, "EXISTS h")], [":1", ":0"]);
}

#[test]
fn the_expiry_of_the_key_is_independent_of_those_of_its_fields() {
    let mut bench = after(&["HSETEX h PX 200 FIELDS 1 a 1"]);
    for (request, expected) in [
        ("TTL h", ":-1"),
        ("PERSIST h", ":0"),
        ("PEXPIRE h 500 NX", ":1"),
        ("PTTL h", ":500"),
        ("HPEXPIRE h 900 FIELDS 1 a", "*1 :1"),
        ("COPY h g", ":1"),
        ("RENAME g f", "+OK"),
        ("PTTL f", ":500"),
        ("HPTTL f FIELDS 1 a", "*1 :900"),
        ("PERSIST f", ":1"),
    ] {
        assert_eq!(ask(&mut bench, request), expected, "{request}");
    }
    for (ms, exist) in [(599, ":2"), (600, ":1"), (999, ":1"), (1000, ":0")] {
        bench.now = UnixMs(NOW.0 + ms);
        assert_eq!(ask(&mut bench, "EXISTS h f"), exist, "{ms}");
    }
}

#[test]
fn a_hash_that_is_changed_in_place_ends_with_its_last_field() {
    let write = format!("HSETEX h PX 200 FIELDS 1000{}", numbered_fields(1000));
    for (last, exists) in [("HSET h x 1", ":1"), ("HPERSIST h FIELDS 1 f1", ":1"), ("HDEL h x", ":0")] {
        let mut bench = after(&["HSET h x 1", &write, "HDEL h x", "HSET h x 1", "HPEXPIRE h 150 FIELDS 1 x", last]);
        bench.now = UnixMs(NOW.0 + 200);
        assert_eq!(ask(&mut bench, "EXISTS h"), exists, "{last}");
    }
}

#[test]
fn a_write_removes_a_bounded_number_of_expired_fields() {
    let mut bench = after(&["HSET h x 1", &format!("HSETEX h PX 100 FIELDS 1000{}", numbered_fields(1000))]);
    assert_eq!([ask(&mut bench, "HLEN h"), ask(&mut bench, "HRANDFIELD h")], [":1", "x"]);
    bench.ask("HSET h y 1");
    assert_eq!(Hash::open(record(&bench).value()).unwrap().at(bench.now).expired_len(), 996);
}

#[test]
fn a_dump_has_the_expiries_and_no_expired_field() {
    let mut bench = after(&["HSET h a secret b 2 c 3", "HPEXPIRE h 100 FIELDS 1 a", "HPEXPIRE h 300 FIELDS 1 b"]);
    let reply = bench.ask_bytes("DUMP h");
    let payload = &reply[reply.iter().position(|&byte| byte == b'\n').unwrap() + 1..reply.len() - 2];
    assert!(!payload.escape_ascii().to_string().contains("secret"));
    let quoted: String = payload.iter().flat_map(|byte| ["\\x".to_owned(), format!("{byte:02x}")]).collect();
    let restore = format!("RESTORE g 0 \"{quoted}\" REPLACE");
    bench.ask(&restore);
    assert_eq!(ask(&mut bench, "HPTTL g FIELDS 3 a b c"), "*3 :-2 :200 :-1");
    bench.now = UnixMs(NOW.0 + 300);
    bench.ask(&restore);
    assert_eq!(ask(&mut bench, "HGETALL g"), "*2 c 3");
}

#[test]
fn the_write_that_removes_expired_fields_tells_of_them_first() {
    let bench = half_expired();
    let record = record(&bench);
    for (request, expected) in [
        ("RHEXPIRE h 10", &["hexpired"][..]),
        ("HSET h a 5", &["hexpired", "hset"]),
        ("HDEL h b", &["hexpired", "hdel", "del"]),
        ("HDEL h a", &[]),
    ] {
        let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let (spec, current, mut out) = (table::lookup(args[0]).unwrap(), [CurrentValue::of(&record)], Vec::new());
        let mut context = UpdateContext::new(&args, &args[1..2], &current, bench.now, Protocol::Resp2, &mut out);
        context.events = "KA".parse().ok();
        call(spec, spec.handler.unwrap(), &mut context).unwrap();
        let events: Vec<_> =
            context.messages.iter().map(|it| it.as_message().payload.escape_ascii().to_string()).collect();
        assert_eq!(events, expected, "{request}");
        assert_eq!(matches!(context.changes[..], [(0, Change::Delete)]), expected.contains(&"del"), "{request}");
    }
}

#[test]
fn info_counts_each_expired_field_once_whatever_removes_it() {
    // The larger hash is changed in place.
    for fields in [3, 200] {
        let mut bench = TestBench::single_node();
        for field in 0..fields {
            bench.ask(&format!("HSET written {field} v"));
        }
        for request in ["HSET swept a v", "HPEXPIRE swept 10 FIELDS 1 a", "HPEXPIRE written 10 FIELDS 2 0 1"] {
            bench.ask(request);
        }
        bench.now.0 += 2000;
        bench.ask("HSET written new v");
        assert!(bench.ask("INFO stats").contains("expired_subkeys:2\r\nexpired_fields:2\r\n"));
        let rest = bench.server.replica.store.sweep_expired(ringkv_store::ExpiryCursor::FIRST, usize::MAX, bench.now);
        assert!(rest.is_none() && bench.ask("INFO stats").contains("expired_fields:3\r\n"));
        bench.ask("CONFIG RESETSTAT");
        assert!(bench.ask("INFO stats").contains("expired_fields:0\r\n"));
    }
}
