//! JSON documents, in real processes: what format 6 adds.

use std::fs;

use super::processes::{ask, copy_sample, restart, run, with_directory};
use crate::harness::{Cluster, RawClient, Reply, ringkv_command};

/// What was sent to a single node to make `format-6/node-1`. Neither ever changes.
const SAMPLE_COMMANDS: &str = include_str!("format-6/commands.txt");

fn assert_filled(mut client: RawClient) {
    for (path, expected) in [
        ("small", r#"{"z":[18446744073709551615,0.1],"a":"é\n","n":3}"#),
        ("scalar", "null"),
        ("large $.items[0,1,-1].id", r#"["first",2,"last"]"#),
        (r#"large "$.names['n1','n2','n200','new']""#, "[1,200,true]"),
        ("large $.vector[-1]", "[600.5]"),
        ("medium $[-1]", "[7]"),
    ] {
        assert_eq!(ask(&mut client, &format!("JSON.GET {path}")).text(), expected, "{path}");
    }
    assert_eq!(ask(&mut client, "JSON.STRLEN large text"), Reply::Integer(10_003));
    assert_eq!(ask(&mut client, "JSON.ARRLEN large items"), Reply::Integer(301));
    assert_eq!(ask(&mut client, "EXPIRETIME small"), Reply::Integer(9_000_000_000));
    assert_eq!(ask(&mut client, "EXISTS deleted"), Reply::Integer(0));
}

#[test]
fn documents_outlast_a_restart_of_five_nodes_and_travel_with_an_export() {
    let (directory, mut layout) = with_directory(5, "");
    (layout.replication_factor, layout.write_quorum, layout.read_quorum) = (3, 2, 2);
    let mut cluster = Cluster::start(&layout);
    run(&mut cluster.node(0).client(), SAMPLE_COMMANDS);
    (0..5).for_each(|node| assert_filled(cluster.node(node).client()));
    (0..5).for_each(|node| cluster.kill(node));
    restart(&mut cluster);
    assert_filled(cluster.node(2).client());

    let address = format!("127.0.0.1:{}", cluster.ports[0]);
    let exported = ringkv_command(None).args(["export", "--addr", &address]).output().unwrap();
    assert!(String::from_utf8_lossy(&exported.stderr).contains("only with their module for JSON"), "{exported:?}");
    let file = directory.path().join("all.rdb");
    fs::write(&file, exported.stdout).unwrap();
    run(&mut cluster.node(0).client(), "FLUSHALL");
    let imported = ringkv_command(None).args(["import", "--addr", &address]).arg(file).output().unwrap();
    assert!(imported.status.success(), "{imported:?}");
    assert_filled(cluster.node(1).client());
}

#[test]
fn the_sample_of_format_6_is_loaded_whole() {
    let (directory, layout) = with_directory(1, "");
    copy_sample("format-6/node-1", directory.path());
    assert_filled(Cluster::start(&layout).node(0).client());
}
