//! `ringkv verify` finds each key that differs, and no other.

use std::fs;
use std::path::Path;

use super::live::follow;
use super::setup::{Redis, Transfer, ask, run};
use super::shards::masters;
use crate::harness::{Cluster, Layout, require, wait_until};

fn verify(redis: &Redis, file: &Path, port: u16) -> Transfer {
    let arguments = format!("verify --from redis://127.0.0.1:{} --differences {}", redis.port, file.display());
    Transfer::start(&arguments, port)
}

fn sorted_lines(file: &Path) -> Vec<String> {
    let mut lines: Vec<_> = fs::read_to_string(file).unwrap().lines().map(String::from).collect();
    lines.sort();
    lines
}

#[test]
fn each_planted_difference_is_found() {
    require!(Redis7);
    let redis = Redis::with_all_types();
    let cluster = Cluster::start(&Layout::of(3));
    let port = cluster.ports[0];
    let file = redis.directory.path().join("differences");
    follow(&redis, "--scan", port).expect(0, "Imported");
    // A consumer that only polls changes no data.
    run(redis.port, &["XREADGROUP GROUP idle newcomer STREAMS stream:empty >"]);
    verify(&redis, &file, port).expect(0, "are equal");
    assert!(!file.exists());

    run(redis.port, &["SET grün x", "SET kind x"]);
    run(port, &["SADD kind x", "SELECT 3", "SET extra x", "SELECT 15", "LSET list:large 5 other"]);
    run(port, &["PERSIST hash:small", "ZINCRBY zset:small 1 1", "XACK stream:small workers 8-198"]);
    verify(&redis, &file, port).expect(1, "only at the source: 1 key, such as key 'grün'");
    let expected = [
        "0\tanother expiry\thash:small",
        "0\tanother type\tkind",
        "0\tanother value\tstream:small",
        "0\tanother value\tzset:small",
        "0\tonly at the source\tgrün",
        "15\tanother value\tlist:large",
        "3\tonly in the cluster\textra",
    ];
    assert_eq!(sorted_lines(&file), expected);
}

#[test]
fn all_shards_are_compared() {
    require!(Redis7);
    let masters = masters();
    let cluster = Cluster::start(&Layout::of(1));
    let port = cluster.ports[0];
    let file = masters[0].directory.path().join("differences");
    follow(&masters[0], "--scan", port).expect(0, "Imported 300 keys");
    verify(&masters[0], &file, port).expect(0, "are equal: 300 keys");
    run(port, &["DEL {a}7", "SET {b}extra x", "SELECT 1", "SET {a}7 7"]);
    verify(&masters[0], &file, port).expect(1, "differ in 3 keys");
    let expected = ["0\tonly at the source\t{a}7", "0\tonly in the cluster\t{b}extra", "1\tonly in the cluster\t{a}7"];
    assert_eq!(sorted_lines(&file), expected);
}

#[test]
fn a_write_that_is_on_its_way_is_no_difference() {
    require!(Redis7);
    let redis = Redis::start(None);
    let cluster = Cluster::start(&Layout::of(1));
    ask(redis.port, "SET late 1");
    let mut verification = verify(&redis, &redis.directory.path().join("differences"), cluster.ports[0]);
    wait_until("the key has been compared", || {
        ask(cluster.ports[0], "INFO commandstats").text().contains("cmdstat_dump")
    });
    ask(cluster.ports[0], "SET late 1");
    verification.expect(0, "are equal: 1 key");
}
