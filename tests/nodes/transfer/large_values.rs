//! Values that nodes send in pieces, and that the tools write in parts.

use std::fs;

use super::files::import;
use super::setup::{Redis, Transfer, ask, run};
use super::{follow, live};
use crate::harness::{Cluster, Layout, RawClient, Reply, Requirement, require};

/// The size of the elements of each value. The tools divide a value of more than 4 MiB.
const VALUE_BYTES: usize = 6 << 20;
const ELEMENT_BYTES: usize = 3000;

/// A server with one large value of each type.
fn with_large_values() -> Redis {
    let redis = Redis::start_with(None, "--rdbcompression no");
    let mut lines = Vec::new();
    for number in 1..=VALUE_BYTES / ELEMENT_BYTES {
        let element = format!("{number:x>ELEMENT_BYTES$}");
        lines.extend([
            format!("APPEND string {element}"),
            format!("RPUSH list {element}"),
            format!("SADD set {element}"),
            format!("HSET hash {number} {element}"),
            format!("ZADD zset {}.5 {element}", number % 100),
            format!("XADD stream {number}-1 field {element}"),
        ]);
    }
    run(redis.port, &lines);
    let last_lines = [
        "PEXPIREAT list 9999999999999",
        "XGROUP CREATE stream workers 0",
        "XREADGROUP GROUP workers ann COUNT 3 STREAMS stream >",
        "XDEL stream 9-1",
    ];
    run(redis.port, &last_lines);
    redis
}

fn three_nodes() -> Cluster {
    Cluster::start(&Layout { request_timeout_ms: 5000, ..Layout::of(3) })
}

/// The replies that tell what the digest of a server does not cover.
fn details(port: u16) -> Vec<Reply> {
    run(port, &["DBSIZE", "PEXPIRETIME list", "PEXPIRETIME set", "XPENDING stream workers", "XINFO GROUPS stream"])
}

#[test]
fn large_values_of_all_types_go_through_an_import_a_backup_and_a_restore() {
    require!(Redis7);
    let redis = with_large_values();
    let source = three_nodes();
    import(&redis.save(), "", &source).expect(0, "Imported 6 keys");
    assert_eq!(details(source.ports[0]), details(redis.port));

    let store = tempfile::tempdir().unwrap();
    let options = format!("--to {} --keep 1 --max-pause 2000", store.path().display());
    Transfer::start(&format!("backup {options}"), source.ports[1]).expect(0, "with 6 keys");
    let target = Cluster::start(&Layout::of(1));
    Transfer::start(&format!("restore --from {}", store.path().display()), target.ports[0]).expect(0, "with 6 keys");
    assert_eq!(details(target.ports[0]), details(redis.port));
    redis.assert_equals(target.ports[0]);
}

#[test]
fn large_values_are_in_the_files_that_a_node_sends() {
    require!(Redis7, RedisCli);
    let redis = with_large_values();
    let cluster = three_nodes();
    let port = cluster.ports[1];
    import(&redis.save(), "", &cluster).expect(0, "Imported 6 keys");

    let directory = tempfile::tempdir().unwrap();
    let mut download = Requirement::RedisCli.command();
    download.args(["-p", &port.to_string(), "--rdb", "snapshot.rdb"]).current_dir(&directory);
    assert!(download.output().unwrap().status.success());
    let own_copies = format!("backup --without-quorum --to {}", directory.path().display());
    Transfer::start(&own_copies, port).expect(0, "with 6 keys");
    for name in ["snapshot.rdb", "dump.rdb"] {
        let copy = Redis::start(Some(&fs::read(directory.path().join(name)).unwrap()));
        assert_eq!(ask(copy.port, "DEBUG DIGEST"), ask(redis.port, "DEBUG DIGEST"), "{name}");
        assert_eq!(details(copy.port), details(redis.port), "{name}");
    }
}

#[test]
fn large_values_come_from_a_running_server_and_go_to_another() {
    require!(Redis7);
    let source = with_large_values();
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let mut import = live::follow(&source, "", port);
    import.wait_for("Following the source");
    let target = Redis::start(None);
    let mut export = follow::follow(target.port, "", &cluster);
    export.wait_for("Following the cluster");
    run(source.port, &["RENAME zset renamed", "LPOP list"]);
    live::switch_over(import, &source, port);
    follow::switch_over(export);
    assert_eq!(ask(target.port, "DEBUG DIGEST"), ask(source.port, "DEBUG DIGEST"));
    assert_eq!(details(target.port), details(source.port));
}

#[test]
fn streamed_replies_are_those_of_redis() {
    require!(Redis7);
    let redis = with_large_values();
    let cluster = Cluster::start(&Layout::of(1));
    import(&redis.save(), "", &cluster).expect(0, "Imported 6 keys");
    let ordered = [
        "LRANGE list 3 -4",
        "ZRANGE zset 5 -1 WITHSCORES",
        "ZREVRANGEBYSCORE zset 90 3 WITHSCORES LIMIT 7 1000",
        "ZRANGE zset 0 1500 REV",
        "XRANGE stream 5 + COUNT 1000",
        "XREVRANGE stream 2000 - COUNT 1000",
        "GET string",
        "MGET string absent list string",
        "LLEN list",
    ];
    let transaction = [&["MULTI"][..], &ordered, &["RPOP list", "LRANGE list 0 -1", "EXEC"]].concat();
    for lines in [&ordered[..], &transaction] {
        assert!(run(cluster.ports[0], lines) == run(redis.port, lines), "{}", lines[0]);
    }
    for (line, width) in [("SMEMBERS set", 1), ("HGETALL hash", 2), ("HVALS hash", 1), ("HKEYS hash", 1)] {
        let [own, expected] = [cluster.ports[0], redis.port].map(|port| {
            let Reply::Array(words) = ask(port, line) else { panic!("{line} has no array") };
            let mut entries: Vec<Vec<_>> =
                words.chunks(width).map(|entry| entry.iter().map(Reply::text).collect()).collect();
            entries.sort();
            entries
        });
        assert!(own == expected, "{line}");
    }
    for key in ["string", "list", "set", "hash", "zset", "stream"] {
        let Reply::Bulk(payload) = ask(cluster.ports[0], &format!("DUMP {key}")) else { panic!("{key} is missing") };
        let words: [&[u8]; 5] = [b"RESTORE", b"copy", b"0", &payload, b"REPLACE"];
        assert_eq!(RawClient::connect(redis.port).ask(&words), Reply::ok(), "{key}");
        run(redis.port, &[format!("PERSIST {key}")]);
        let [copy, original] = ["copy", key].map(|key| ask(redis.port, &format!("DEBUG DIGEST-VALUE {key}")));
        assert_eq!(copy, original, "{key}");
    }
}

#[test]
fn an_import_that_cannot_be_completed_leaves_no_part_of_a_value() {
    require!(Redis7);
    let redis = Redis::start_with(None, "--rdbcompression no");
    run(redis.port, &vec![format!("RPUSH list {}", "x".repeat(100_000)); 200]);
    let file = redis.save();
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    run(port, &["RPUSH list old", "CONFIG SET maxmemory 8mb"]);
    import(&file, "", &cluster).expect(0, "Imported 0 keys");
    import(&file, "--replace --retry-for 1", &cluster).expect(1, "OOM");
    assert_eq!(run(port, &["DBSIZE", "LLEN list"]), [Reply::Integer(1), Reply::Integer(1)]);
    assert_eq!(cluster.node(0).info("keys_held").as_deref(), Some("1"));

    // A user who may not ask for the cluster's release sends the value whole.
    run(port, &["CONFIG SET maxmemory 0", "ACL SETUSER limited on >secret ~* +@all -info"]);
    import(&file, "--replace --user limited --password secret", &cluster).expect(0, "Imported 1 key");
    assert_eq!(run(port, &["DBSIZE", "LLEN list"]), [Reply::Integer(1), Reply::Integer(200)]);
}

#[test]
fn a_part_may_be_sent_twice_but_not_be_left_out() {
    let cluster = three_nodes();
    let mut client = cluster.node(0).client();
    run(cluster.ports[0], &["RPUSH first a b", "RPUSH second c", "SET string d"]);
    let mut append = |source: &str, length: &str| {
        let Reply::Bulk(part) = client.ask(&["DUMP", source]) else { panic!("{source} is missing") };
        client.ask(&[&b"RESTORE"[..], b"joined", b"0", &part, b"APPEND", length.as_bytes()])
    };
    assert!(append("second", "2").is_error("ERR"));
    for (source, length) in [("first", "0"), ("first", "0"), ("second", "2"), ("first", "0"), ("second", "2")] {
        assert_eq!(append(source, length), Reply::ok());
    }
    for (source, length) in [("second", "4"), ("string", "3"), ("second", "-1")] {
        assert!(append(source, length).is_error("ERR"), "{source} {length}");
    }
    assert_eq!(ask(cluster.ports[0], "LRANGE joined 0 -1"), Reply::Array(["a", "b", "c"].map(Reply::bulk).into()));
}
