//! Whatever an import leaves out, it names. It exits with 0 only if it has all data, or the user has accepted less.

use std::fs;
use std::path::PathBuf;

use super::files::import;
use super::live::follow;
use super::setup::{Redis, Transfer, ask, run};
use crate::harness::{Cluster, Layout, Reply, require, wait_until};

/// Checks that an import with this `warning` fails, unless it has the option that accepts missing data.
pub(super) fn expect_incomplete(start: impl Fn(&str) -> Transfer, warning: &str) {
    let mut refused = start("");
    refused.expect(1, "add --allow-incomplete");
    refused.wait_for(warning);
    start("--allow-incomplete").expect_warning(warning);
}

/// Rewrites the append-only file, and returns its base.
fn rewrite(redis: &Redis) -> PathBuf {
    ask(redis.port, "BGREWRITEAOF");
    wait_until("the rewrite ends", || ask(redis.port, "INFO persistence").text().contains("aof_rewrite_in_progress:0"));
    redis.directory.path().join("appendonlydir/appendonly.aof.2.base.rdb")
}

#[test]
fn the_base_of_an_append_only_directory_is_not_taken_for_all_of_it() {
    require!(Redis7);
    let redis = Redis::start_with(None, "--appendonly yes --appendfsync always");
    let (cluster, elsewhere) = (Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    ask(redis.port, "SET key old");
    let (snapshot, base) = (redis.save(), rewrite(&redis));
    fs::File::open(&snapshot).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    import(&base, "", &cluster).expect(0, "Imported 1 key");
    ask(redis.port, "SET key new");
    import(&base, "", &cluster).expect(1, "lacks the writes in appendonly.aof.2.incr.aof");
    let copy = elsewhere.path().join("renamed.rdb");
    fs::copy(&base, &copy).unwrap();
    expect_incomplete(|options| import(&copy, options, &cluster), "is the base of an append-only file");
    expect_incomplete(|options| import(&snapshot, options, &cluster), "incr.aof is newer than");
    import(redis.directory.path(), "--allow-incomplete", &cluster).expect_warning("and not appendonlydir");
}

#[test]
fn what_follows_a_file_is_not_passed_over() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    ask(redis.port, "SET key value");
    let (path, bytes) = (redis.save(), fs::read(redis.save()).unwrap());
    for (rest, exit_code, text) in [
        (&bytes[..], 1, "several RDB files"),
        (b"#TS:1\r\n*1\r\n$8\r\nFLUSHALL\r\n", 1, "append-only file"),
        (b"\0\0\0", 1, "the rest is not read"),
    ] {
        fs::write(&path, [&bytes, rest].concat()).unwrap();
        import(&path, "", &cluster).expect(exit_code, text);
    }
}

#[test]
fn files_with_keys_in_common_are_incomplete() {
    require!(Redis7);
    let (redis, cluster, directory) =
        (Redis::start(None), Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    for (name, command) in [("a.rdb", "SET key old"), ("b.rdb", "SET key new")] {
        ask(redis.port, command);
        fs::copy(redis.save(), directory.path().join(name)).unwrap();
    }
    expect_incomplete(|options| import(directory.path(), options, &cluster), "have keys in common, such as key 'key'");
}

#[test]
fn a_dry_run_names_all_that_cannot_be_kept_and_writes_nothing() {
    require!(Redis7);
    let redis = Redis::start(None);
    let server = "max_value_bytes = 1048576\ndatabases = 2".to_owned();
    let cluster = Cluster::start(&Layout { server, ..Layout::of(1) });
    run(redis.port, &["SET small x", "SETRANGE a 2000000 x", "SETRANGE b 2000000 x", "SELECT 2", "MSET c x d x"]);
    let (file, from) = (redis.save().display().to_string(), format!("--from redis://127.0.0.1:{}", redis.port));
    for source in [&file, &from, &format!("{from} --scan")] {
        let mut dry_run = Transfer::start(&format!("import {source} --dry-run"), cluster.ports[0]);
        dry_run.expect(1, "An import would take 1 key\n");
        for text in ["bytes): key 'a'", "bytes): key 'b'", "above 1: key 'c'", "above 1: key 'd'"] {
            dry_run.wait_for(text);
        }
    }
    assert_eq!(ask(cluster.ports[0], "DBSIZE"), Reply::Integer(0));
    Transfer::start_in(&[], &format!("import {file} --dry-run --skip-unsupported")).expect(0, "would take 5 keys");
}

#[test]
fn a_replica_without_its_master_is_imported_only_on_request() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    // Nothing listens on that port.
    run(redis.port, &["SET key value", &format!("REPLICAOF 127.0.0.1 {}", redis.second_port)]);
    let scan = |options: &str| follow(&redis, &format!("--scan {options}"), cluster.ports[0]);
    expect_incomplete(scan, "without a link to its master");
    assert_eq!(ask(cluster.ports[0], "GET key"), Reply::bulk("value"));
}

#[test]
fn an_import_that_cannot_ask_for_evictions_says_so() {
    require!(Redis7);
    let (redis, cluster) = (Redis::start(None), Cluster::start(&Layout::of(1)));
    ask(cluster.ports[0], "ACL SETUSER writer on >secret ~* +@all -info");
    import(&redis.save(), "--user writer --password secret", &cluster).expect(0, "unknown whether keys were evicted");
}

#[test]
fn data_of_modules_outside_keys_are_passed_over_with_a_note() {
    // The record of RediSearch without an index: the id of `ft_index0`, when it is loaded, the number 0, and the end.
    const MODULE_DATA: &[u8] = b"\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x02\x02\x01\x02\x00\x00";
    let (cluster, file) = (Cluster::start(&Layout::of(1)), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, [b"REDIS0011", MODULE_DATA, b"\x00\x01k\x01v", MODULE_DATA, b"\xff", &[0; 8]].concat()).unwrap();
    for options in ["--dry-run", ""] {
        import(file.path(), options, &cluster).expect(0, "such as definitions of indexes: ft_index0\n");
    }
    assert_eq!(ask(cluster.ports[0], "GET k"), Reply::bulk("v"));
}

#[test]
fn writes_to_a_source_that_cannot_be_followed_fail_the_import() {
    require!(Redis7);
    let redis = Redis::start_with(None, "--rename-command PSYNC hidden");
    let cluster = Cluster::start(&Layout::of(1));
    run(redis.port, &(0..5000).map(|number| format!("SET {number} v")).collect::<Vec<_>>());
    let mut import = follow(&redis, "", cluster.ports[0]);
    wait_until("the import ends", || {
        ask(redis.port, "INCR busy");
        import.text().contains("Imported")
    });
    import.expect(1, "has taken writes during the copy");
    ask(cluster.ports[0], "FLUSHALL");
    follow(&redis, "", cluster.ports[0]).expect(0, "Imported 5001 keys");
}
