//! The expiries of hash fields on every way out of a cluster and into another. Redis 7.0 has none.

use std::fs;

use super::files::import;
use super::setup::{Redis, Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, Reply, require};

/// A cluster whose hash `h` has an expiry of its own, two fields that expire and one that does not.
fn with_expiring_fields() -> Cluster {
    let cluster = Cluster::start(&Layout::of(1));
    run(
        cluster.ports[0],
        &[
            "HSET h a 1 b 2 c 3",
            "HPEXPIREAT h 9000000000001 FIELDS 1 a",
            "HPEXPIREAT h 9000000000777 FIELDS 1 b",
            "PEXPIREAT h 9999999999999",
        ],
    );
    cluster
}

fn content(cluster: &Cluster) -> Vec<Reply> {
    run(cluster.ports[0], &["HMGET h a b c", "HPEXPIRETIME h FIELDS 3 a b c", "PEXPIRETIME h"])
}

#[test]
fn expiring_fields_go_through_a_backup_and_the_files_of_redis_8_and_valkey_9() {
    let (source, target, directory) =
        (with_expiring_fields(), Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    let (port, file) = (source.ports[0], directory.path().join("dump.rdb"));
    let assert_imported = || {
        import(&file, "", &target).expect(0, "Imported 1 key");
        assert_eq!(content(&target), content(&source));
        ask(target.ports[0], "DEL h");
    };
    Transfer::start(&format!("backup --to {}", directory.path().display()), port).expect(0, "with 1 key");
    assert_imported();
    ask(port, "ACL SETUSER scanning on >secret ~* +@all -sync");
    for (options, header) in
        [("12", "REDIS0012"), ("80", "VALKEY080"), ("80 --max-pause 0 --user scanning --password secret", "VALKEY080")]
    {
        let bytes = export(&format!("--rdb-version {options}"), port);
        assert!(bytes.starts_with(header.as_bytes()), "{options}");
        fs::write(&file, bytes).unwrap();
        assert_imported();
    }
}

#[test]
fn an_export_drops_the_expiries_of_fields_only_if_it_is_told_to() {
    require!(Redis7);
    let cluster = with_expiring_fields();
    let port = cluster.ports[0];
    Transfer::start("export", port).expect(1, "Add --rdb-version 12 for Redis 7.4 and later, 80 for Valkey 9, or 10");
    Transfer::start("export --rdb-version 10", port).expect(0, "no place for the expiries of hash fields");
    let redis = Redis::start(Some(&export("--rdb-version 10", port)));
    assert_eq!(ask(redis.port, "HMGET h a b c"), content(&cluster)[0]);
}
