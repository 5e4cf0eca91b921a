//! The databases above 15, in real processes: what format 5 adds.

use std::fs;

use super::processes::{ask, copy_sample, restart, run, with_directory};
use crate::harness::{Cluster, RawClient, Reply, ringkv_command};

const SETTING: &str = "databases = 256";
/// What was sent to a single node to make `format-5/node-1`. Neither ever changes.
const SAMPLE_COMMANDS: &str = include_str!("format-5/commands.txt");

fn assert_filled(mut client: RawClient) {
    let values = [(0, "zero"), (16, "sixteen"), (17, "sixteen"), (123, "moved"), (200, "script"), (255, "last")];
    for (database, value) in values {
        run(&mut client, &format!("SELECT {database}"));
        assert_eq!(ask(&mut client, "GET k").text(), value, "{database}");
    }
    for database in [20, 70, 71] {
        run(&mut client, &format!("SELECT {database}"));
        assert_eq!(ask(&mut client, "EXISTS k"), Reply::Integer(0), "{database}");
    }
}

#[test]
fn all_databases_are_kept_apart_across_nodes_a_restart_and_a_backup() {
    let (directory, layout) = with_directory(3, SETTING);
    let mut cluster = Cluster::start(&layout);
    run(&mut cluster.node(0).client(), SAMPLE_COMMANDS);
    assert_filled(cluster.node(1).client());
    (0..3).for_each(|node| cluster.kill(node));
    restart(&mut cluster);
    assert_filled(cluster.node(2).client());

    let address = format!("127.0.0.1:{}", cluster.ports[0]);
    let exported = ringkv_command(None).args(["export", "--addr", &address]).output().unwrap();
    let file = directory.path().join("all.rdb");
    fs::write(&file, exported.stdout).unwrap();
    run(&mut cluster.node(0).client(), "FLUSHALL");
    let imported = ringkv_command(None).args(["import", "--addr", &address]).arg(file).output().unwrap();
    assert!(imported.status.success(), "{imported:?}");
    assert_filled(cluster.node(1).client());
}

#[test]
fn the_sample_of_format_5_is_loaded_whole() {
    let (directory, layout) = with_directory(1, SETTING);
    copy_sample("format-5/node-1", directory.path());
    let cluster = Cluster::start(&layout);
    assert_filled(cluster.node(0).client());
    assert_eq!(cluster.node(0).info("db16").unwrap(), "keys=1,expires=0,avg_ttl=0");
}
