//! Search indexes on every way into a cluster and out of it.

use super::files::import;
use super::setup::{Redis, Transfer, ask, export, run};
use crate::harness::{Cluster, Layout, RawClient, Reply, require};

const SEARCH: &str = "FT.SEARCH stock @price:[2] NOCONTENT";

fn with_index(nodes: usize) -> Cluster {
    let cluster = Cluster::start(&Layout::of(nodes));
    let commands = [
        "FT.CREATE items PREFIX 1 item: SCHEMA name TEXT",
        "FT.ALTER items SCHEMA ADD price NUMERIC",
        "FT.ALIASADD stock items",
        "HSET item:1 price 1",
        "HSET item:2 price 2",
    ];
    run(cluster.ports[0], &commands);
    cluster
}

fn second_item() -> Reply {
    Reply::Array(vec![Reply::Integer(1), Reply::bulk("item:2")])
}

#[test]
fn indexes_go_through_a_backup_into_another_cluster() {
    let (source, target, directory) = (with_index(3), Cluster::start(&Layout::of(1)), tempfile::tempdir().unwrap());
    Transfer::start(&format!("backup --to {}", directory.path().display()), source.ports[1])
        .expect(0, "1 search index");
    ask(target.ports[0], "FT.CREATE items SCHEMA other TAG");
    import(directory.path(), "", &target).expect(0, "Kept 1 search index");
    assert!(RawClient::connect(target.ports[0]).ask(&["FT.SEARCH", "stock", "*"]).is_error("stock: no such index"));
    import(directory.path(), "--replace", &target).expect(0, "and 1 search index");
    assert_eq!(ask(target.ports[0], SEARCH), second_item());
}

#[test]
fn redis_reads_an_export_that_has_indexes() {
    require!(Redis7);
    let (source, directory) = (with_index(1), tempfile::tempdir().unwrap());
    ask(source.ports[0], "ACL SETUSER scanning on >secret ~* +@all -sync");
    // A user without SYNC gets the definitions from FT.INFO, which has no aliases.
    for (options, name) in [("", "stock"), ("--max-pause 0 --user scanning --password secret", "items")] {
        let (file, target) = (export(options, source.ports[0]), Cluster::start(&Layout::of(1)));
        assert_eq!(ask(Redis::start(Some(&file)).port, "DBSIZE"), Reply::Integer(2));
        std::fs::write(directory.path().join("dump.rdb"), file).unwrap();
        import(&directory.path().join("dump.rdb"), "", &target).expect(0, "and 1 search index");
        assert_eq!(ask(target.ports[0], &SEARCH.replace("stock", name)), second_item(), "{options}");
    }
}

#[test]
fn an_export_that_follows_fails_at_its_end_if_its_target_has_no_search() {
    require!(Redis7);
    let (source, target) = (with_index(1), Redis::start(None));
    let mut export = super::follow::follow(target.port, "", &source);
    export.wait_for("Following the cluster");
    export.interrupt();
    export.expect(1, "without their search indexes");
    assert_eq!(ask(target.port, "DBSIZE"), Reply::Integer(2));
}
